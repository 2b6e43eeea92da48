//! Migrates a data directory of an older storage format.
//!
//! All older data stays readable, so the migration only replaces the file `partitioning`. Every release reads that file
//! first, and exits if its version is unknown.

use super::format::encode_partitioning;
use super::open::{PARTITIONING_FILE, check_partitioning};
use super::{Durability, EmbeddedStorage, OpenStorageError};
use std::sync::Arc;
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::data_directory::{DataDirectory, write_whole};

impl EmbeddedStorage {
    /// Like [`Self::open`], and applies `older` to the directory. A directory that fails to open keeps its format.
    ///
    /// # Errors
    ///
    /// [`OpenStorageError`]: the broker must not start.
    pub fn open_and_migrate(
        directory: &DataDirectory,
        partitioning: Partitioning,
        durability: Durability,
        older: OlderFormat,
    ) -> Result<Arc<Self>, OpenStorageError> {
        let stored = check_partitioning(directory.path(), partitioning)?;
        let must_migrate = older.must_migrate(stored)?;
        let storage = Self::open(directory, partitioning, durability)?;
        if must_migrate {
            let path = directory.path().join(PARTITIONING_FILE);
            write_whole(&path, &encode_partitioning(partitioning))
                .map_err(|source| OpenStorageError::Io { path, source })?;
            tidemill_runtime::format::log_migration(stored);
        } else {
            storage.kept_format.get_or_init(|| stored);
        }
        Ok(storage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::decode_partitioning_and_format;
    use tidemill_store::state::State;

    const FORMAT_2: &[u8] = b"TMPG\x02\0\x20\0\x10\0\xbf\x09\x02\xf9";

    fn older_directory() -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(PARTITIONING_FILE), FORMAT_2).unwrap();
        data
    }

    /// Returns the error, and the format of the directory afterward.
    fn open(data: &tempfile::TempDir, older: OlderFormat) -> (Option<String>, u16) {
        let (directory, partitioning) =
            (DataDirectory::lock(data.path()).unwrap(), Partitioning::new(32, 16).unwrap());
        let opened = EmbeddedStorage::open_and_migrate(&directory, partitioning, Durability::Fsync, older);
        let bytes = std::fs::read(data.path().join(PARTITIONING_FILE)).unwrap();
        let (_, format) = decode_partitioning_and_format(&bytes).unwrap();
        (
            opened
                .map(|storage| assert_eq!(storage.storage_format(), format))
                .err()
                .map(|error| error.to_string()),
            format,
        )
    }

    #[test]
    fn only_a_migration_changes_the_format() {
        let (data, reject) = (older_directory(), OlderFormat::Reject { remedy: "the remedy" });

        let (error, format) = open(&data, reject);
        assert!(error.unwrap().ends_with("format 2, and this release writes format 4; the remedy"));
        assert_eq!((format, data.path().join("state").exists()), (2, false));

        assert_eq!(open(&data, OlderFormat::Keep), (None, 2));
        assert_eq!(open(&data, OlderFormat::Migrate), (None, 4));
        assert_eq!(open(&data, reject), (None, 4));
        assert_eq!(open(&tempfile::tempdir().unwrap(), reject), (None, 4));
    }

    #[test]
    fn a_migration_that_was_killed_before_the_rename_is_repeated() {
        let complete = encode_partitioning(Partitioning::new(32, 16).unwrap());
        for length in [0, 7, complete.len()] {
            let data = older_directory();
            std::fs::write(data.path().join("partitioning.new"), &complete[..length]).unwrap();

            assert_eq!(open(&data, OlderFormat::Keep), (None, 2));
            assert_eq!(open(&data, OlderFormat::Migrate), (None, 4));
        }
    }
}
