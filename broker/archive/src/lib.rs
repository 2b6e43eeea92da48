//! The archive of streams: Parquet segments in a folder, an object store or HDFS. Which segments count is not known here.
#![allow(unused, clippy::missing_errors_doc, reason = "signatures")]

use std::sync::Arc;
use tidemill_contract::streams::StreamArchive;
use tidemill_core::partition::Partition;
use tidemill_core::stream::entry::{Place, Run};
use tidemill_core::stream::segment::{Seal, Segment, SegmentName};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// Trying again can succeed.
    #[error("archive {url} is unavailable: {reason}")]
    Unavailable { url: String, reason: String },
    /// The file is missing, or not as it was written. Reading can go on at `behind`.
    #[error("segment {file} is damaged: {reason}")]
    Damaged { file: String, reason: String, behind: u64 },
}

/// A file in the folder of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub file: String,
    pub modified_ms: u64,
}

/// `URL/<cluster>/<stream>/partition=<i>/`. Every call has a time limit, and none blocks its thread.
#[derive(Debug)]
pub struct Archive {}

impl Archive {
    /// Connects at the first use.
    #[must_use]
    pub fn new(config: &StreamArchive, cluster: &str, stream: &str) -> Self {
        Self {}
    }
    /// Writes `runs`, which cover the offsets of `name` without a gap, in one put, and reads them back.
    pub async fn write(
        &self,
        partition: Partition,
        name: SegmentName,
        runs: Vec<Arc<Run>>,
    ) -> Result<Seal, ArchiveError> {
        todo!()
    }
    /// The row group at `place`; the last one if none is later. The row groups cover the offsets of the segment without a gap.
    pub async fn read(
        &self,
        partition: Partition,
        segment: &Segment,
        place: Place,
    ) -> Result<Run, ArchiveError> {
        todo!()
    }
    /// All files, also what is left of uploads. Fails if the store cannot be reached.
    pub async fn list(&self, partition: Partition) -> Result<Vec<Listed>, ArchiveError> {
        todo!()
    }
    /// A file that is gone counts as deleted.
    pub async fn delete(&self, partition: Partition, file: &str) -> Result<(), ArchiveError> {
        todo!()
    }
}
