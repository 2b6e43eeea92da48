//! Files that are read again when they change: certificates, users, rules and the config. What is broken never replaces what works.
//!
//! They are looked at by path, so it does not matter whether a file is rewritten, renamed, or reached through the `..data` link
//! of a mounted Secret.

pub mod pem;

use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidemill_contract::input_file;
use tidemill_contract::tls_error::readable;
use tidemill_metrics::Metrics;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_runtime::tick::sleep_aligned;
use tokio::sync::Notify;

/// The manual lists these log lines under the target `tidemill_server`.
const LOG_TARGET: &str = "tidemill_server::reload";
/// A change is read when it is the same at two looks, so that no half-written file counts.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A file that cannot be used is tried again after so many looks: the cause may be elsewhere.
const RETRY_LOOKS: u32 = 30;

/// A file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{subject}: {reason}")]
pub struct FileError {
    subject: String,
    reason: String,
}

impl FileError {
    pub fn new(subject: impl AsRef<Path>, reason: impl Display) -> Self {
        Self { subject: subject.as_ref().display().to_string(), reason: readable(reason) }
    }
}

/// # Errors
///
/// [`FileError`] if the file cannot be read.
pub fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let hint = if path.starts_with("~") { "; ~ is not expanded, so use an absolute path" } else { "" };
    let failed = |error| FileError::new(path, format_args!("cannot read the file: {error}{hint}"));
    input_file::read(path, input_file::LARGE).map_err(failed)
}

/// # Errors
///
/// [`FileError`] if the file cannot be read or is not text.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    tidemill_contract::text::decode(&read(path)?).map_err(|error| FileError::new(path, error))
}

/// Any bytes, or a text without what an editor puts around it.
///
/// # Errors
///
/// [`FileError`] if the file cannot be read, or if the secret is shorter than `bytes_min`.
pub fn read_secret(path: &Path, bytes_min: usize) -> Result<Vec<u8>, FileError> {
    let bytes = read(path)?;
    let text = tidemill_contract::text::decode(&bytes)
        .ok()
        .filter(|text| str::from_utf8(&bytes).is_ok() || is_utf16_text(text));
    let secret = text.map_or(bytes, |text| text.trim().into());
    if secret.is_empty() {
        return Err(FileError::new(path, "the secret is empty"));
    }
    if secret.len() < bytes_min {
        return Err(FileError::new(path, format_args!("the secret is shorter than {bytes_min} bytes")));
    }
    Ok(secret)
}

/// About one random key in 50,000 starts with a byte order mark and is valid UTF-16. Only a 32nd of its characters are below
/// U+0800, where the Latin, Greek, Cyrillic, Hebrew and Arabic letters are. Text with mostly other characters counts as binary.
fn is_utf16_text(decoded: &str) -> bool {
    let (low, high): (Vec<_>, Vec<_>) = decoded.chars().partition(|character| *character < '\u{800}');
    low.len() >= high.len() && !high.contains(&char::REPLACEMENT_CHARACTER)
}

/// The newest usable value of some files.
pub struct Current<T>(Arc<RwLock<Arc<T>>>);

impl<T> Current<T> {
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.read())
    }
}

impl<T> Clone for Current<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Current<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Current")
    }
}

/// All watched files of a broker.
pub struct Reloads {
    watched: Mutex<Vec<Watched>>,
    generation: AtomicU64,
    asked: Notify,
    /// Notified by [`Self::ask`], for the JWT keys that are fetched over HTTP.
    pub refetch: tokio::sync::watch::Sender<()>,
    added: Notify,
    /// By config key.
    complaints: Mutex<BTreeMap<String, String>>,
    troubles: Arc<HealthIssues>,
    metrics: Metrics,
}

/// Inode, size and time of the last change of each file.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

struct Watched {
    /// `None` for the config file.
    key: Option<String>,
    paths: Vec<PathBuf>,
    seen: Stamps,
    read: Stamps,
    /// Looks since it failed.
    failed: Option<u32>,
    reload: Box<dyn Fn() -> Result<(), FileError> + Send>,
}

impl Reloads {
    #[must_use]
    pub fn new(metrics: Metrics, troubles: Arc<HealthIssues>) -> Arc<Self> {
        let (watched, generation, asked, refetch, added, complaints) = Default::default();
        Arc::new(Self { watched, generation, asked, refetch, added, complaints, troubles, metrics })
    }

    /// Calls `load` now, and with the former value whenever one of `paths` has changed. `key` is where the config names them.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the first load fails.
    pub fn watch<T: Send + Sync + 'static>(
        &self,
        key: &str,
        paths: Vec<PathBuf>,
        load: impl Fn(Option<&T>) -> Result<T, FileError> + Send + 'static,
    ) -> Result<Current<T>, FileError> {
        let seen = stamps(&paths);
        let first = load(None).map_err(|error| FileError::new(key, error))?;
        let current = Current(Arc::new(RwLock::new(Arc::new(first))));
        let place = current.clone();
        let reload = Box::new(move || {
            let former = place.get();
            let new = Arc::new(load(Some(&former))?);
            *place.0.write() = new;
            Ok(())
        });
        if !paths.is_empty() {
            self.watched.lock().push(Watched {
                key: Some(key.to_owned()),
                paths,
                read: seen.clone(),
                seen,
                failed: None,
                reload,
            });
        }
        Ok(current)
    }

    /// Calls `reload` whenever the config file has changed. `reload` reports its own errors. The first call follows at
    /// once, because the file may have changed while the broker started.
    pub fn watch_config(&self, path: PathBuf, reload: impl Fn() -> Result<(), FileError> + Send + 'static) {
        let paths = vec![path];
        let (seen, reload) = (stamps(&paths), Box::new(reload));
        self.watched.lock().push(Watched { key: None, paths, seen, read: Vec::new(), failed: None, reload });
        self.added.notify_one();
    }

    /// Grows whenever something was read again.
    #[must_use]
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Makes all connections check their login and their permissions again.
    pub fn advance(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Has all files read at once, changed or not.
    pub fn ask(&self) {
        self.asked.notify_one();
        self.refetch.send_replace(());
    }

    /// Tells in the broker's status what is wrong with `key`, or that nothing is.
    pub fn complain(&self, key: &str, complaint: Option<String>) {
        let mut complaints = self.complaints.lock();
        match complaint {
            Some(complaint) => complaints.insert(key.to_owned(), format!("{key}: {complaint}")),
            None => complaints.remove(key),
        };
        if complaints.is_empty() {
            return self.troubles.end(Affected::Access);
        }
        let all: Vec<_> = complaints.values().map(String::as_str).collect();
        self.troubles.report(HealthIssue::new(Affected::Access, all.join("; ")));
    }

    /// Watches until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            let has_files = !self.watched.lock().is_empty();
            let is_asked = tokio::select! {
                () = self.asked.notified() => true,
                () = self.added.notified() => false,
                () = sleep_aligned(LOOK_EVERY), if has_files => false,
            };
            let reloads = Arc::clone(&self);
            if tokio::task::spawn_blocking(move || reloads.look(is_asked)).await.is_err() {
                return;
            }
        }
    }

    /// Reads what has changed, or everything if that `is_asked` for. Blocks.
    fn look(&self, is_asked: bool) {
        for watched in self.watched.lock().iter_mut() {
            let before = std::mem::replace(&mut watched.seen, stamps(&watched.paths));
            watched.failed = watched.failed.map(|looks| looks + 1);
            let is_due = watched.seen != watched.read || watched.failed >= Some(RETRY_LOOKS);
            if is_asked || is_due && watched.seen == before {
                self.reload(watched);
            }
        }
        if is_asked {
            tracing::info!(target: crate::LOG_TARGET, "checked all certificate, user, ACL and config files for changes");
        }
    }

    fn reload(&self, watched: &mut Watched) {
        watched.read.clone_from(&watched.seen);
        let outcome = (watched.reload)();
        // A reload can create its file. If that file is deleted before the next check, the stamps would be equal again.
        if stamps(&watched.paths) != watched.read {
            watched.read.clear();
        }
        watched.failed = outcome.is_err().then_some(0);
        let Some(key) = watched.key.as_deref() else { return };
        match &outcome {
            Ok(()) => {
                self.advance();
                tracing::info!(target: crate::LOG_TARGET, key, "files reloaded");
            }
            Err(error) => {
                tracing::error!(target: crate::LOG_TARGET, key, %error, "cannot load the changed files; keeping the previous version")
            }
        }
        self.metrics.access().count_reload(outcome.is_ok());
        self.complain(
            key,
            outcome.err().map(|error| format!("reload failed, so the previous files remain in use: {error}")),
        );
    }
}

impl fmt::Debug for Reloads {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Reloads")
    }
}

fn stamps(paths: &[PathBuf]) -> Stamps {
    let stamp = |file: std::fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    paths.iter().map(|path| std::fs::metadata(path).ok().map(stamp)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_utf16_secret_is_text_and_a_binary_key_is_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secret = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_secret(file.path(), 1).unwrap()
        };

        for text in ["secret", "Grüße€", "пароль"] {
            for encode in [u16::to_le_bytes, u16::to_be_bytes] {
                let saved: Vec<_> = format!("\u{feff}{text}\r\n").encode_utf16().flat_map(encode).collect();
                assert_eq!(secret(&saved), text.as_bytes());
            }
        }
        for key in [&b"\xff\xfe\x9c\x41\x07\xb3\x5e\x6d\x20\x00"[..], b"#p\xe4ss\n", b"\x00\x01 "] {
            assert_eq!(secret(key), key);
        }
    }

    #[test]
    fn a_file_that_its_reload_creates_is_created_after_each_deletion() {
        let directory = tempfile::tempdir().unwrap();
        let (path, reloads) =
            (directory.path().join("token"), Reloads::new(Metrics::new().unwrap(), Arc::default()));
        let own = path.clone();
        let create =
            move |_: Option<&()>| std::fs::write(&own, "x").map_err(|error| FileError::new(&own, error));
        create(None).unwrap();
        let _token = reloads.watch("token", vec![path.clone()], create).unwrap();

        for _ in 0..2 {
            std::fs::remove_file(&path).unwrap();

            assert!((0..2).any(|_| {
                reloads.look(false);
                path.exists()
            }));
        }
    }
}
