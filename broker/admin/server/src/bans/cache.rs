//! A copy of the bans in the data directory, for a start during an outage of Kafka or the database.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;
use tidemill_auth::access::bans::{Bans, StoredBan};
use tokio::task::spawn_blocking;

const LOG_TARGET: &str = "tidemill_broker::admin::bans::cache";

pub(super) const FILE_NAME: &str = "bans.json";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The minimum time between two writes.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// Returns no bans if the file is missing or unreadable.
pub(super) async fn read(path: &Path) -> Vec<StoredBan> {
    let file = path.to_owned();
    match spawn_blocking(move || read_file(&file)).await.unwrap_or_else(|error| Err(error.into())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(target: LOG_TARGET, path = %path.display(), %error, "cannot read the ban cache");
            Vec::new()
        }
        bans => bans.unwrap_or_default(),
    }
}

/// Rewrites the file after each change, until it is dropped.
pub(super) async fn maintain(bans: &Bans, path: &Path) {
    let mut changes = bans.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        if bans.version().is_none() {
            continue;
        }
        let (file, snapshot) = (path.to_owned(), bans.snapshot());
        if let Ok(Err(error)) = spawn_blocking(move || write_file(&file, &snapshot.bans)).await {
            tracing::warn!(target: LOG_TARGET, path = %path.display(), %error, "cannot write the ban cache");
        }
        tokio::time::sleep(WRITE_PAUSE).await;
    }
}

fn read_file(path: &Path) -> io::Result<Vec<StoredBan>> {
    // Opening a FIFO would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(serde_json::from_reader(io::BufReader::new(File::open(path)?.take(FILE_BYTES_MAX)))?)
}

fn write_file(path: &Path, bans: &[StoredBan]) -> io::Result<()> {
    if bans.is_empty() && !path.exists() {
        return Ok(());
    }
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(bans)?)?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
