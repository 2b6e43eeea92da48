//! The section `backup`.

use super::{ConfigError, conflict};
use crate::span::ConfigDuration;
use crate::streams::StreamArchive;
use crate::units;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The location and the schedule of online backups.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Backup {
    /// A directory path, or the URL of any location that an archive supports.
    pub url: String,
    /// As for an archive.
    pub endpoint: Option<String>,
    /// As for an archive.
    pub region: Option<String>,
    /// As for an archive.
    pub credentials_file: Option<PathBuf>,
    /// The interval between backups. Without it, only a request starts one.
    pub every: Option<ConfigDuration>,
    /// The number of backups to keep.
    pub keep: Option<u16>,
    /// The rate at which a backup reads the store.
    #[serde(deserialize_with = "units::bytes")]
    pub bytes_per_second: Option<u64>,
}

impl Backup {
    /// The default of `keep`.
    pub const KEEP: u16 = 14;
    /// The default of `bytesPerSecond`.
    pub const BYTES_PER_SECOND: u64 = 16 << 20;

    /// The location, in which a directory path has become a `file://` URL.
    #[must_use]
    pub fn location(&self) -> StreamArchive {
        let Self { mut url, endpoint, region, credentials_file, .. } = self.clone();
        if self.is_path()
            && let Ok(path) = std::path::absolute(&url)
        {
            url = format!("file://{}", path.display());
        }
        StreamArchive { url, endpoint, region, credentials_file }
    }

    /// A mistyped URL such as `s3:/bucket` is not a path.
    fn is_path(&self) -> bool {
        !self.url.split('/').next().unwrap_or_default().ends_with(':')
    }

    /// Checks the location. `prefix` precedes the key in the message.
    ///
    /// # Errors
    ///
    /// The first invalid key.
    pub fn check_location(&self, prefix: &str) -> Result<(), ConfigError> {
        if self.url.is_empty() || self.url.starts_with('~') {
            return Err(conflict(format!("{prefix}url"), "must be a URL, or a directory path without ~"));
        }
        // The rules for the characters of a URL do not apply to a path.
        let url = if self.is_path() { "file:///directory".to_owned() } else { self.url.clone() };
        StreamArchive { url, ..self.location() }.check_as(prefix)
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.every.is_some_and(|every| every.ms() < 1_000) {
            return Err(conflict("backup.every", "must be at least 1s"));
        }
        if self.keep.is_some_and(|keep| !(1..=1_000).contains(&keep)) {
            return Err(conflict("backup.keep", "must be 1 to 1000"));
        }
        if self.bytes_per_second.is_some_and(|rate| rate < 1 << 20) {
            return Err(conflict("backup.bytesPerSecond", "must be at least 1048576"));
        }
        self.check_location("backup.")
    }
}
