//! A folder of this machine, which may be a network file system.
//!
//! The local store of the library for buckets does not do here: it hides what is left of uploads, makes folders anew below a
//! mount that is gone, and takes one more thread for each call to a mount that hangs.

use super::{LISTED_MAX, StoreError, Stored, away};
use crate::{Listed, Listing};
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Semaphore;

/// Further calls wait for one of these to end.
const THREADS_MAX: usize = 8;
const SLICE_BYTES: usize = 64 << 10;
const PAUSE_MAX: Duration = Duration::from_millis(3);

#[derive(Debug)]
pub(crate) struct Folder {
    root: PathBuf,
    /// From then on, `root` must exist.
    has_had_files: AtomicBool,
    threads: Arc<Semaphore>,
    /// The permissions of new directories, before the umask.
    mode: u32,
    /// The time between the slices of a file.
    pause: Option<Duration>,
}

impl Folder {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            has_had_files: AtomicBool::new(false),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            mode: 0o777,
            pause: None,
        }
    }

    pub(super) fn private(root: PathBuf, bytes_per_second: Option<u64>) -> Self {
        // The caller limits the rate. Each file must be complete before the next one arrives.
        let pause =
            |rate: u64| Duration::from_micros(750_000 * SLICE_BYTES as u64 / rate.max(1)).min(PAUSE_MAX);
        Self { mode: 0o700, pause: bytes_per_second.map(pause), ..Self::new(root) }
    }

    pub(super) async fn children(&self, path: &str) -> Result<Listing, StoreError> {
        let list = |folder: &Path| {
            let mut listing = Listing::default();
            for entry in fs::read_dir(folder)?.take(LISTED_MAX) {
                let entry = entry?;
                // A file can be deleted during the listing.
                match (entry.file_name().into_string(), fs::metadata(entry.path())) {
                    (Ok(name), Ok(metadata)) if metadata.is_dir() => drop(listing.directories.insert(name)),
                    (Ok(name), Ok(metadata)) => drop(listing.files.insert(name, metadata.len())),
                    (_, Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
            Ok(listing)
        };
        self.run(path, list).await
    }

    pub(super) fn expect_files(&self) {
        self.has_had_files.store(true, Ordering::Relaxed);
    }

    pub(super) async fn put(&self, path: &str, bytes: Bytes) -> Result<(), StoreError> {
        let Self { mode, pause, .. } = *self;
        self.run(path, move |path| write_durably(path, &bytes, mode, pause)).await?;
        self.expect_files();
        Ok(())
    }

    pub(super) async fn get(&self, stored: Stored, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.expect_files();
        let path = stored.path.clone();
        let read = move |path: &Path| {
            let file = File::open(path)?;
            if let Err(error) = stored.check_length(file.metadata()?.len()) {
                return Ok(Err(error));
            }
            let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(Ok(bytes.into()))
        };
        self.run(&path, read).await?
    }

    pub(super) async fn list(&self, path: &str) -> Result<Vec<Listed>, StoreError> {
        match self.run(path, list_files).await {
            Err(StoreError::Missing) => Ok(Vec::new()),
            listed => listed,
        }
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), StoreError> {
        self.run(path, |path| if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }).await
    }

    async fn run<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let thread = Arc::clone(&self.threads).acquire_owned().await.map_err(away)?;
        let (root, path) = (self.root.clone(), self.root.join(path));
        let must_exist = self.has_had_files.load(Ordering::Relaxed);
        let task = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            let check_root = || match fs::metadata(&root) {
                Err(error) if must_exist => {
                    Err(away(format_args!("{}: {error}; check that the volume is mounted", root.display())))
                }
                Ok(_) | Err(_) => Ok(()),
            };
            check_root()?;
            match work(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    check_root().and(Err(StoreError::Missing))
                }
                outcome => outcome.map_err(|error| away(format_args!("{}: {error}", root.display()))),
            }
        });
        task.await.map_err(away)?
    }
}

/// The log is trimmed after this, so the file and its name have to outlast a power cut.
fn write_durably(path: &Path, bytes: &[u8], mode: u32, pause: Option<Duration>) -> io::Result<()> {
    let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
    make_folder(folder, mode)?;
    let upload = path.with_added_extension("tmp");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(mode & 0o666).open(&upload)?;
    let written = write_slices(&mut file, bytes, pause)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&upload, path));
    if written.is_err() {
        // A full disk should not stay full until the sweep, which takes the file if this fails too.
        let _ = fs::remove_file(&upload);
    }
    written?;
    File::open(folder)?.sync_all()
}

/// The sync of a whole file would delay the syncs of an embedded log on the same disk.
fn write_slices(file: &mut File, bytes: &[u8], pause: Option<Duration>) -> io::Result<()> {
    let Some(pause) = pause else { return file.write_all(bytes) };
    for slice in bytes.chunks(SLICE_BYTES) {
        file.write_all(slice)?;
        // This starts the writeback, and frees the pages of earlier slices. The sync reports errors.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed);
        std::thread::sleep(pause);
    }
    Ok(())
}

fn make_folder(folder: &Path, mode: u32) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|folder| !folder.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(mode).create(folder)?;
    // Those of stream and cluster always: another partition may have made them and not synced them yet.
    folder.ancestors().skip(1).take(missing.max(3)).try_for_each(|parent| File::open(parent)?.sync_all())
}

fn list_files(folder: &Path) -> io::Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for entry in fs::read_dir(folder)?.take(LISTED_MAX) {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if metadata.is_file()
            && let Ok(file) = entry.file_name().into_string()
        {
            let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            listed.push(Listed { file, modified_ms: modified.as_millis().try_into().unwrap_or(u64::MAX) });
        }
    }
    Ok(listed)
}
