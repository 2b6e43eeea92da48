//! Whole files in any location that an archive supports. Local files are private to their owner.

use crate::store::{Store, StoreError, Stored};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::streams::StreamArchive;

/// Every call has a time limit. Paths are relative to the URL.
#[derive(Debug)]
pub struct Files {
    url: String,
    store: Store,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {url}: {reason}")]
pub struct FilesError {
    action: &'static str,
    url: String,
    reason: String,
}

/// The direct children of a directory.
#[derive(Debug, Default)]
pub struct Listing {
    /// The size of each file.
    pub files: BTreeMap<String, u64>,
    pub directories: BTreeSet<String>,
}

#[expect(clippy::missing_errors_doc, reason = "each error has the file and the cause")]
impl Files {
    /// With the caller's `bytes_per_second`, the writes of a local file are spread over time.
    #[must_use]
    pub fn new(location: &StreamArchive, bytes_per_second: Option<u64>) -> Self {
        Self {
            url: location.url.trim_end_matches('/').to_owned(),
            store: Store::private(location, bytes_per_second),
        }
    }

    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.url).trim_end_matches('/').to_owned()
    }

    /// The file appears whole or not at all, and is durable when this returns.
    pub async fn put(&self, path: &str, bytes: Bytes) -> Result<(), FilesError> {
        self.store.put(path, bytes).await.map_err(|error| self.failed("write", path, &error))
    }

    /// Fails if the file has another size than `bytes`.
    pub async fn get(&self, path: &str, bytes: u64) -> Result<Bytes, FilesError> {
        let file = Stored { path: path.to_owned(), bytes };
        self.store.get(&file, 0..bytes).await.map_err(|error| self.failed("read", path, &error))
    }

    /// A missing directory is empty.
    pub async fn list(&self, path: &str) -> Result<Listing, FilesError> {
        match self.store.children(path).await {
            Err(StoreError::Missing) => Ok(Listing::default()),
            listed => listed.map_err(|error| self.failed("list", path, &error)),
        }
    }

    /// Deletes a file or an empty directory, if it exists.
    pub async fn delete(&self, path: &str) -> Result<(), FilesError> {
        match self.store.delete(path).await {
            Ok(()) | Err(StoreError::Missing) => Ok(()),
            Err(error) => Err(self.failed("delete", path, &error)),
        }
    }

    fn failed(&self, action: &'static str, path: &str, error: &StoreError) -> FilesError {
        FilesError { action, url: self.url(path), reason: error.to_string() }
    }
}
