//! Reads the credentials file of an archive.

use super::{StoreError, away};
use std::path::Path;
use tidemill_contract::cloud::credentials::CredentialsError;
use tidemill_contract::streams::StreamArchive;
use tidemill_contract::{input_file, text};

const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Content(CredentialsError),
    #[error("the file is not a Google service account JSON key")]
    ServiceAccount,
}

impl FileError {
    pub(super) fn in_file_of(self, config: &StreamArchive) -> StoreError {
        let is_in_file = !matches!(self, Self::Content(CredentialsError::Environment { .. }));
        match config.credentials_file.as_ref().filter(|_| is_in_file) {
            Some(path) => away(format_args!("credentials file {}: {self}", path.display())),
            None => away(self),
        }
    }
}

pub(super) fn read(path: &Path) -> Result<String, FileError> {
    Ok(text::decode_lossy(&input_file::read(path, FILE_BYTES_MAX)?))
}
