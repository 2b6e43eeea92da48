//! The identity of this broker in its lease: the UID of its pod, or an id of its data directory.

use super::LeaseError;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::io::Write;
use std::path::Path;
use tidemill_runtime::clock::boot_time_nanos;
use tidemill_runtime::random::random_u64;

const IDENTITY_FILE: &str = "member-uid";

/// Where the broker runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// In a pod. The status of pods can prove that a broker is dead.
    Pod { uid: String },
    /// As a process without a pod. `uid` is a random id in the data directory, which one process at a time locks.
    DataDirectory { uid: String },
}

impl Location {
    /// Without a `pod_uid` this reads the id in `directory`, or creates it. The caller holds the lock of the directory.
    ///
    /// # Errors
    ///
    /// [`LeaseError::Identity`] when the id can be neither read nor written.
    pub fn find(pod_uid: Option<String>, directory: &Path) -> Result<Self, LeaseError> {
        if let Some(uid) = pod_uid.filter(|uid| !uid.is_empty()) {
            return Ok(Self::Pod { uid });
        }
        let path = directory.join(IDENTITY_FILE);
        let io = |error| LeaseError::Identity { path: path.clone(), error };
        match std::fs::read_to_string(&path) {
            Ok(uid) if !uid.trim().is_empty() => {
                return Ok(Self::DataDirectory { uid: uid.trim().to_owned() });
            }
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(io(error)),
        }
        let uid = format!("{:016x}{:016x}", random_u64(), random_u64());
        let draft = directory.join(format!("{IDENTITY_FILE}.new"));
        let mut file = std::fs::File::create(&draft).map_err(io)?;
        file.write_all(uid.as_bytes()).and_then(|()| file.sync_all()).map_err(io)?;
        std::fs::rename(&draft, &path).map_err(io)?;
        Ok(Self::DataDirectory { uid })
    }

    #[must_use]
    pub fn uid(&self) -> &str {
        match self {
            Self::Pod { uid } | Self::DataDirectory { uid } => uid,
        }
    }
}

/// When this process was started, by the wall clock. It comes from the kernel, because on a slow machine much time may
/// pass between the start and this call.
#[must_use]
pub fn process_started() -> Timestamp {
    let now = Timestamp::now();
    let Some(started) = tidemill_runtime::platform::process_start_nanos() else { return now };
    let age = SignedDuration::from_nanos_i128(i128::from(boot_time_nanos()) - i128::from(started));
    now.checked_sub(age).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_started_in_the_past() {
        assert!(process_started() <= Timestamp::now());
    }

    #[test]
    fn a_data_directory_keeps_its_identity_and_a_pod_has_its_own() {
        let directory = tempfile::TempDir::new().unwrap();

        let first = Location::find(None, directory.path()).unwrap();
        let second = Location::find(Some(String::new()), directory.path()).unwrap();
        let pod = Location::find(Some("uid-1".into()), directory.path()).unwrap();

        assert_eq!(first, second);
        assert_eq!(first.uid().len(), 32);
        assert_eq!(pod, Location::Pod { uid: "uid-1".into() });
    }
}
