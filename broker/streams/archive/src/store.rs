//! The files of one stream, wherever they are. Paths are relative to the stream's folder.

mod client;
mod credentials;
mod folder;
mod remote;

use crate::{Listed, Listing};
use bytes::Bytes;
use folder::Folder;
use remote::Remote;
use std::ops::Range;
use std::time::Duration;
use tidemill_contract::streams::{Location, Scheme, StreamArchive};

/// A store that says nothing for so long is away. Shorter than a receive waits for an owner, so that its client learns why.
const SILENCE_MAX: Duration = Duration::from_secs(7);
/// An upload shows no progress, so it gets the time that it would need at this rate.
const UPLOAD_BYTES_PER_SEC_MIN: usize = 128 << 10;
/// A longer listing is cut off.
const LISTED_MAX: usize = 1_000_000;

#[derive(Debug)]
pub(crate) enum Store {
    Folder(Folder),
    Remote(Box<Remote>),
}

/// A file, and the length that it was written with.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) path: String,
    pub(crate) bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// Its bucket or folder is there.
    #[error("the file is missing")]
    Missing,
    #[error("the file has {found} bytes instead of {written}")]
    Length { found: u64, written: u64 },
    #[error("no response within {secs} s")]
    Silent { secs: u64 },
    /// The reason has no secrets.
    #[error("{reason}")]
    Away { reason: String },
}

impl Store {
    pub(crate) fn new(config: &StreamArchive, folder: &str) -> Self {
        let location = config.location();
        let path = format!("{}/{folder}", location.map_or("", |location| location.path));
        if let Some(Location { scheme: Scheme::File, .. }) = location {
            Self::Folder(Folder::new(format!("/{path}").into()))
        } else {
            Self::Remote(Box::new(Remote::new(config.clone(), path)))
        }
    }

    /// The location itself, with local files that only their owner can read.
    pub(crate) fn private(config: &StreamArchive, bytes_per_second: Option<u64>) -> Self {
        match config.location() {
            Some(Location { scheme: Scheme::File, path, .. }) => {
                Self::Folder(Folder::private(format!("/{path}").into(), bytes_per_second))
            }
            location => Self::Remote(Box::new(Remote::new(
                config.clone(),
                location.map_or("", |location| location.path).to_owned(),
            ))),
        }
    }

    pub(crate) async fn children(&self, path: &str) -> Result<Listing, StoreError> {
        match self {
            Self::Folder(folder) => within(SILENCE_MAX * 8, folder.children(path)).await?,
            Self::Remote(remote) => remote.children(path).await,
        }
    }

    pub(crate) fn expect_files(&self) {
        if let Self::Folder(folder) = self {
            folder.expect_files();
        }
    }

    /// The file appears whole or not at all, and is durable when this returns.
    pub(crate) async fn put(&self, path: &str, bytes: Bytes) -> Result<(), StoreError> {
        let limit = SILENCE_MAX + Duration::from_secs((bytes.len() / UPLOAD_BYTES_PER_SEC_MIN) as u64);
        match self {
            Self::Folder(folder) => within(limit, folder.put(path, bytes)).await?,
            Self::Remote(remote) => remote.put(path, bytes, limit).await,
        }
    }

    pub(crate) async fn get(&self, file: &Stored, range: Range<u64>) -> Result<Bytes, StoreError> {
        match self {
            Self::Folder(folder) => within(SILENCE_MAX, folder.get(file.clone(), range)).await?,
            Self::Remote(remote) => remote.get(file, range).await,
        }
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Vec<Listed>, StoreError> {
        match self {
            // A network file system may be asked for the time of each file.
            Self::Folder(folder) => within(SILENCE_MAX * 8, folder.list(path)).await?,
            Self::Remote(remote) => remote.list(path).await,
        }
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), StoreError> {
        match self {
            Self::Folder(folder) => within(SILENCE_MAX, folder.delete(path)).await?,
            Self::Remote(remote) => remote.delete(path).await,
        }
    }
}

impl Stored {
    fn check_length(&self, found: u64) -> Result<(), StoreError> {
        if found == self.bytes { Ok(()) } else { Err(StoreError::Length { found, written: self.bytes }) }
    }
}

fn away(reason: impl ToString) -> StoreError {
    StoreError::Away { reason: reason.to_string() }
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, StoreError> {
    tokio::time::timeout(limit, work).await.map_err(|_| StoreError::Silent { secs: limit.as_secs() })
}
