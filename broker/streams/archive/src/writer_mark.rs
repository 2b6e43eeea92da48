//! Marks which installation uses a partition of an archive, so that a copy of its data deletes no segment.
//!
//! A mark is the file `_writers/PARTITION/INSTALLATION-TIME`. Query engines skip paths that start with an underscore.

use crate::{Archive, ArchiveError, Listed};
use bytes::Bytes;
use tidemill_core::partition::Partition;

/// An older mark belongs to an installation that has stopped.
const VALID_MS: u64 = 30 * 60_000;
const RENEW_AFTER_MS: u64 = 5 * 60_000;

impl Archive {
    /// Returns the URL of another installation's valid mark. Otherwise, it renews the mark of `own`.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn claim(
        &self,
        partition: Partition,
        own: u64,
        now_ms: u64,
    ) -> Result<Option<String>, ArchiveError> {
        let (marks, prefix) = (self.marks(partition).await?, format!("{own:016x}-"));
        let age_ms = |mark: &Listed| now_ms.saturating_sub(mark.modified_ms);
        if let Some(other) =
            marks.iter().find(|mark| !mark.file.starts_with(&prefix) && age_ms(mark) < VALID_MS)
        {
            return Ok(Some(format!("{}/{}", self.folder, path_of(partition, &other.file))));
        }
        // A full archive rejects the new mark, and must still allow deletions.
        if marks.iter().all(|mark| age_ms(mark) >= RENEW_AFTER_MS)
            && self
                .store
                .put(&path_of(partition, &format!("{prefix}{now_ms}")), Bytes::from("1\n"))
                .await
                .is_ok()
        {
            self.delete_marks(partition, marks).await;
        }
        Ok(None)
    }

    /// Deletes the marks of a deleted stream.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn release(&self, partition: Partition) -> Result<(), ArchiveError> {
        self.delete_marks(partition, self.marks(partition).await?).await;
        Ok(())
    }

    async fn marks(&self, partition: Partition) -> Result<Vec<Listed>, ArchiveError> {
        self.store.list(&path_of(partition, "")).await.map_err(|error| self.unavailable(error))
    }

    /// A mark that remains expires.
    async fn delete_marks(&self, partition: Partition, marks: Vec<Listed>) {
        for mark in marks {
            drop(self.store.delete(&path_of(partition, &mark.file)).await);
        }
    }
}

fn path_of(partition: Partition, file: &str) -> String {
    format!("_writers/{}/{file}", partition.0)
}
