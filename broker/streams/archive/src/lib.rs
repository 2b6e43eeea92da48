//! The archive of streams: Parquet segments in a folder, an object store or HDFS. Which segments count is not known here.

mod files;
mod segment;
mod store;
mod writer_mark;

pub use files::{Files, FilesError, Listing};

use bytes::Bytes;
use parking_lot::Mutex;
use segment::SegmentError;
use segment::footer::Footer;
use std::collections::VecDeque;
use std::sync::Arc;
use store::{Store, StoreError, Stored};
use tidemill_contract::streams::StreamArchive;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::stream::entry::{Place, Run};
use tidemill_core::stream::segment::{Seal, Segment, SegmentName};
use tokio::task::spawn_blocking;
use xxhash_rust::xxh3::xxh3_64;

/// Footers that are kept, about 50 KB each. The oldest makes room.
const FOOTERS_MAX: usize = 32;
/// The end of a file that is fetched for its footer. A longer footer takes a second request.
const TAIL_BYTES: u64 = 32 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// Trying again can succeed.
    #[error("archive {url} is unavailable: {reason}")]
    Unavailable { url: String, reason: String },
    /// The file is missing, or not as it was written. Reading can go on at `behind`.
    #[error("segment {file} is corrupt: {reason}")]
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
pub struct Archive {
    url: String,
    /// The URL of the stream's folder.
    folder: String,
    store: Store,
    footers: Mutex<VecDeque<(Seal, Arc<Footer>)>>,
}

#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error("the broker is shutting down")]
    Stopping(#[from] tokio::task::JoinError),
}

impl Archive {
    /// Connects at the first use.
    #[must_use]
    pub fn new(config: &StreamArchive, cluster: &str, stream: &str) -> Self {
        Self {
            url: config.url.clone(),
            folder: format!("{}/{cluster}/{stream}", config.url.trim_end_matches('/')),
            store: Store::new(config, &format!("{cluster}/{stream}")),
            footers: Mutex::default(),
        }
    }

    /// Says that the state names segments. A local folder that is missing is then taken for unmounted, and is not made anew.
    pub fn expect_segments(&self) {
        self.store.expect_files();
    }

    /// Writes `runs`, which cover the offsets of `name` without a gap, in one put, and reads them back.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`]: try again under another name. A file may be left for the sweep.
    pub async fn write(
        &self,
        partition: Partition,
        name: SegmentName,
        runs: Vec<Arc<Run>>,
    ) -> Result<Seal, ArchiveError> {
        let written = self.put_and_compare(partition, name, runs).await;
        written.map_err(|fault| self.unavailable(format_args!("cannot write a segment: {fault}")))
    }

    /// The row group at `place`; the last one if none is later. The row groups cover the offsets of the segment without a gap.
    /// Its messages share their memory.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`] also if the whole bucket or folder is missing; else [`ArchiveError::Damaged`].
    pub async fn read(
        &self,
        partition: Partition,
        segment: &Segment,
        place: Place,
    ) -> Result<Run, ArchiveError> {
        let Segment { name, seal, .. } = *segment;
        let file = Stored { path: path_of(partition, name), bytes: seal.bytes };
        let of_file = |fault| self.explain(&fault, &file, name.end);
        let footer = self.footer(&file, seal).await.map_err(of_file)?;
        let Some((index, group)) = footer.find(place) else {
            return Ok(Run { offsets: name.first..name.end, entries: Vec::new() });
        };
        let behind = group.offsets.end;
        let bytes =
            self.store.get(&file, group.bytes.clone()).await.map_err(|error| of_file(error.into()))?;
        let run = spawn_blocking(move || segment::reader::read(&footer, index, bytes)).await;
        run.map_err(|error| of_file(error.into()))?
            .map_err(|error| self.explain(&error.into(), &file, behind))
    }

    /// The whole file of a segment. `has_gap` means that a loss in it was accepted, so its checksums are ignored.
    ///
    /// # Errors
    ///
    /// As [`Self::read`].
    pub async fn read_file(
        &self,
        partition: Partition,
        segment: &Segment,
        has_gap: bool,
    ) -> Result<Bytes, ArchiveError> {
        let file = Stored { path: path_of(partition, segment.name), bytes: segment.seal.bytes };
        let read = async {
            let bytes = self.store.get(&file, 0..file.bytes).await?;
            if !has_gap {
                Footer::parse(&bytes, segment.seal)?.check_groups(&bytes)?;
            }
            Ok(bytes)
        };
        read.await.map_err(|fault| self.explain(&fault, &file, segment.name.end))
    }

    /// Writes the result of [`Self::read_file`].
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn write_file(
        &self,
        partition: Partition,
        name: SegmentName,
        bytes: Bytes,
    ) -> Result<(), ArchiveError> {
        self.store.put(&path_of(partition, name), bytes).await.map_err(|error| self.unavailable(error))
    }

    /// Finds out within seconds whether the store answers, however many files it has.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn probe(&self) -> Result<(), ArchiveError> {
        // No stream has this partition.
        self.list(Partition(u16::MAX)).await.map(drop)
    }

    /// Like [`Self::probe`], for a stream that has segments.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`] also if the folder of the stream is missing.
    pub async fn check_folder(&self) -> Result<(), ArchiveError> {
        if let Store::Remote(remote) = &self.store {
            return remote.check_root().await.map_err(|error| self.unavailable(error));
        }
        self.expect_segments();
        self.probe().await
    }

    /// All files, also what is left of uploads.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn list(&self, partition: Partition) -> Result<Vec<Listed>, ArchiveError> {
        self.store.list(&path_of(partition, "")).await.map_err(|error| self.unavailable(error))
    }

    /// A file that is gone counts as deleted.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unavailable`].
    pub async fn delete(&self, partition: Partition, file: &str) -> Result<(), ArchiveError> {
        match self.store.delete(&path_of(partition, file)).await {
            Ok(()) | Err(StoreError::Missing) => Ok(()),
            Err(error) => Err(self.unavailable(error)),
        }
    }

    async fn put_and_compare(
        &self,
        partition: Partition,
        name: SegmentName,
        runs: Vec<Arc<Run>>,
    ) -> Result<Seal, Fault> {
        let write = move || {
            segment::writer::write(name.first..name.end, &runs)
                .map(|(bytes, seal)| (xxh3_64(&bytes), bytes, seal))
        };
        let (checksum, bytes, seal) = spawn_blocking(write).await??;
        let file = Stored { path: path_of(partition, name), bytes: seal.bytes };
        self.store.put(&file.path, bytes).await?;
        let copy = self.store.get(&file, 0..seal.bytes).await?;
        if spawn_blocking(move || xxh3_64(&copy)).await? != checksum {
            return Err(SegmentError::Checksum { part: "the uploaded file" }.into());
        }
        Ok(seal)
    }

    async fn footer(&self, file: &Stored, seal: Seal) -> Result<Arc<Footer>, Fault> {
        if let Some((_, footer)) = self.footers.lock().iter().find(|(known, _)| *known == seal) {
            return Ok(Arc::clone(footer));
        }
        let last = |bytes: u64| seal.bytes.saturating_sub(bytes)..seal.bytes;
        let mut tail = self.store.get(file, last(TAIL_BYTES)).await?;
        let length = Footer::length(&tail)?;
        if length > tail.len() {
            tail = self.store.get(file, last(length as u64)).await?;
        }
        let footer = Arc::new(Footer::parse(&tail, seal)?);
        let mut footers = self.footers.lock();
        footers.truncate(FOOTERS_MAX - 1);
        footers.push_front((seal, Arc::clone(&footer)));
        Ok(footer)
    }

    fn explain(&self, fault: &Fault, file: &Stored, behind: Offset) -> ArchiveError {
        match fault {
            // Another broker can read a newer format, so nobody is told to pass over it.
            Fault::Store(StoreError::Away { .. } | StoreError::Silent { .. })
            | Fault::Segment(SegmentError::Newer)
            | Fault::Stopping(_) => self.unavailable(fault),
            Fault::Store(StoreError::Missing | StoreError::Length { .. }) | Fault::Segment(_) => {
                ArchiveError::Damaged {
                    file: format!("{}/{}", self.folder, file.path),
                    reason: fault.to_string(),
                    behind,
                }
            }
        }
    }

    fn unavailable(&self, reason: impl ToString) -> ArchiveError {
        ArchiveError::Unavailable { url: self.url.clone(), reason: reason.to_string() }
    }
}

fn path_of(partition: Partition, file: impl std::fmt::Display) -> String {
    format!("partition={}/{file}", partition.0)
}

#[cfg(test)]
mod tests;
