//! Opens the logs of a data directory. It checks them against the config, truncates an incomplete batch, and finds the
//! next write position.

use super::clean_stop;
use super::committer::{Resume, new_salt, now_ms};
use super::disk::Disk;
use super::format::{Base, SegmentHeader, decode_partitioning_and_format, encode_partitioning};
use super::metrics::EmbeddedMetrics;
use super::offset_skips::UNSYNCED_FILE;
use super::recovery::{Scan, SegmentEnd, scan};
use super::salvage::salvage;
use super::segment::Segment;
use super::segments::Segments;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidemill_core::format::{STORAGE_FORMAT, UnusableFormat};
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_runtime::data_directory::{sync_directory, write_whole};
use tidemill_store::Bounds;
use tidemill_store::logs::{LogId, OpenLogError, StreamName};

pub(super) const PARTITIONING_FILE: &str = "partitioning";
/// Has a folder for the log of each stream.
const STREAMS_DIRECTORY: &str = "streams";

/// The data directory, or a log in it, cannot be opened. The broker must not start with it.
#[derive(Debug, thiserror::Error)]
pub enum OpenStorageError {
    /// It was created with another partitioning.
    #[error(
        "data directory {} was created with {stored_partitions} partitions in {stored_groups} groups, but \
         the configuration specifies {partitions} in {groups}; these values cannot be changed",
        directory.display()
    )]
    Partitioning {
        directory: PathBuf,
        stored_partitions: u16,
        stored_groups: u16,
        partitions: u16,
        groups: u16,
    },
    #[error(transparent)]
    Format(#[from] UnusableFormat),
    /// A file does not have the bytes it must have, or is of a newer version.
    #[error("{} is corrupt: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The system refuses a file.
    #[error("{} cannot be used", path.display())]
    Io {
        path: PathBuf,
        /// What the system says.
        #[source]
        source: io::Error,
    },
    /// The store of the state cannot be opened.
    #[error("state store in {} cannot be opened: {reason}", path.display())]
    State { path: PathBuf, reason: String },
}

impl OpenStorageError {
    /// The same for a log that is opened while others are in use.
    pub(super) fn of(self, log: LogId) -> OpenLogError {
        match self {
            Self::Io { .. } => OpenLogError::Unavailable { log, cause: self.into() },
            Self::Partitioning { .. } | Self::Format(_) | Self::Damaged { .. } | Self::State { .. } => {
                OpenLogError::Unusable { log, cause: self.into() }
            }
        }
    }
}

/// What opening found.
pub(super) struct Opened {
    pub(super) segments: Segments,
    pub(super) bounds: Vec<Bounds>,
    pub(super) resume: Resume,
}

/// Where the segments of a log are in the data directory `data`.
pub(super) fn log_directory(data: &Path, log: &LogId) -> PathBuf {
    match log {
        LogId::Cluster => data.join("log"),
        LogId::Backlog => data.join("backlog"),
        LogId::Stream(name) => data.join(STREAMS_DIRECTORY).join(name.as_str()),
    }
}

/// Makes the directory of a log in the data directory `data`, if it is missing, and its name durable.
pub(super) fn create_log_directory(data: &Path, log: &LogId) -> Result<PathBuf, OpenStorageError> {
    let directory = log_directory(data, log);
    let created = std::fs::create_dir_all(&directory).and_then(|()| {
        let mut parents = directory.ancestors().skip(1).take_while(|parent| parent.starts_with(data));
        parents.try_for_each(sync_directory)
    });
    match created {
        Ok(()) => Ok(directory),
        Err(source) => Err(OpenStorageError::Io { path: directory, source }),
    }
}

/// Removes the log of a stream, if it is there. It loses its name first, so that a crash does not leave half a log.
pub(super) fn remove_stream_directory(data: &Path, name: &StreamName) -> Result<(), OpenStorageError> {
    let streams = data.join(STREAMS_DIRECTORY);
    let (path, deleted) = (streams.join(name.as_str()), streams.join(format!("{}.deleted", name.as_str())));
    let remove = || {
        clean_stop::remove(&path)?;
        if deleted.try_exists()? {
            std::fs::remove_dir_all(&deleted)?;
        }
        if path.try_exists()? {
            std::fs::rename(&path, &deleted)?;
            sync_directory(&streams)?;
            std::fs::remove_dir_all(&deleted)?;
        }
        Ok(())
    };
    remove().map_err(|source| OpenStorageError::Io { path, source })
}

/// The logs that the data directory `data` has, that of the cluster first.
pub(super) fn list_logs(data: &Path) -> io::Result<Vec<LogId>> {
    let mut logs = Vec::new();
    for log in [LogId::Cluster, LogId::Backlog] {
        logs.extend(log_directory(data, &log).try_exists()?.then_some(log));
    }
    let streams = match std::fs::read_dir(data.join(STREAMS_DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(logs),
        streams => streams?,
    };
    for stream in streams {
        // What has another name is being deleted, or was not made by a broker.
        let path = stream?.path();
        let name = path.file_name().filter(|_| path.is_dir()).and_then(|name| name.to_str());
        logs.extend(name.and_then(|name| StreamName::parse(name).ok()).map(LogId::Stream));
    }
    logs.sort_unstable();
    Ok(logs)
}

/// Refuses a directory with records but without the state: nobody could say who still needs them.
pub(super) fn check_completeness(data: &Path) -> Result<(), OpenStorageError> {
    let io = |source| OpenStorageError::Io { path: data.to_owned(), source };
    let state = data.join("state");
    if state.try_exists().map_err(io)? {
        return Ok(());
    }
    for log in list_logs(data).map_err(io)? {
        if !list_segments(&log_directory(data, &log))?.is_empty() {
            let reason = "the state store is missing, but the message log has segments".to_owned();
            return Err(OpenStorageError::Damaged { path: state, reason });
        }
    }
    Ok(())
}

/// Compares the partitioning with the one the directory was created with; a new directory takes it. Returns the
/// storage format of the directory.
pub(super) fn check_partitioning(
    directory: &Path,
    partitioning: Partitioning,
) -> Result<u16, OpenStorageError> {
    let path = directory.join(PARTITIONING_FILE);
    let (stored, format) = match std::fs::read(&path) {
        Ok(bytes) => decode_partitioning_and_format(&bytes)
            .map_err(|fault| OpenStorageError::Damaged { path, reason: fault.to_string() })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return write_whole(&path, &encode_partitioning(partitioning))
                .map(|()| STORAGE_FORMAT)
                .map_err(|source| OpenStorageError::Io { path, source });
        }
        Err(source) => return Err(OpenStorageError::Io { path, source }),
    };
    if stored == partitioning {
        return Ok(format);
    }
    Err(OpenStorageError::Partitioning {
        directory: directory.to_owned(),
        stored_partitions: stored.partition_count(),
        stored_groups: stored.group_count(),
        partitions: partitioning.partition_count(),
        groups: partitioning.group_count(),
    })
}

/// Opens all segments in `directory`, or begins the first. Of the sealed ones only headers are read, so that it takes
/// as long as reading the last segment, however many there are.
pub(super) fn open_segments(
    directory: &Path,
    log: &LogId,
    partitioning: Partitioning,
    disk: &Arc<dyn Disk>,
    metrics: &EmbeddedMetrics,
) -> Result<Opened, OpenStorageError> {
    let partitions = usize::from(partitioning.partition_count());
    let io = |source| OpenStorageError::Io { path: directory.to_owned(), source };
    let mut list = Vec::new();
    let numbers = list_segments(directory)?;
    for number in &numbers {
        let segment = Segment::open(directory, *number, partitions, disk)?;
        if Some(number) != numbers.last() {
            restore_index(&segment, log, &**disk, metrics)?;
            segment.release();
        }
        list.push(Arc::new(segment));
    }
    let create = |number, bases| {
        let header = SegmentHeader { number, salt: new_salt(), created_ms: now_ms(), bases };
        Segment::create(directory, header, disk, metrics).map(Arc::new).map_err(io)
    };
    if list.is_empty() {
        list.push(create(1, vec![Base::default(); partitions])?);
    }
    let active = list.last().expect("there is at least one segment");
    let (mut resume, is_corrupt) = resume(active, log, &**disk)?;
    if is_corrupt {
        active.seal(metrics).map_err(io)?;
        let bases = resume.next.iter().zip(&resume.floors);
        let bases = bases.map(|(offset, floor)| Base { offset: *offset, floor: *floor, skipped: 0 });
        let next = create(active.header.number + 1, bases.collect())?;
        list.push(Arc::clone(&next));
        resume = Resume { active: next, batch: 0, ..resume };
    }
    let segments = Segments::new(list, partitions);
    let bounds = partitioning.partitions().zip(resume.next.iter().zip(&resume.floors));
    let bounds = bounds
        .map(|(partition, (end, floor))| Bounds { start: segments.start(partition, *floor), end: *end })
        .collect();
    Ok(Opened { bounds, resume, segments })
}

/// Numbers of the segments, without a gap; removes what a crash left unfinished.
fn list_segments(directory: &Path) -> Result<Vec<u64>, OpenStorageError> {
    let io = |source| OpenStorageError::Io { path: directory.to_owned(), source };
    let mut numbers = Vec::new();
    let mut indexes = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(io)? {
        let path = entry.map_err(io)?.path();
        match super::foreign::numbered(&path) {
            Some((number, "segment")) => numbers.push(number),
            Some((number, "index")) => indexes.push((number, path)),
            Some((_, "new")) => std::fs::remove_file(&path).map_err(io)?,
            _ if path.ends_with(UNSYNCED_FILE) => {}
            _ => tracing::warn!(path = %path.display(), "ignoring an unknown file in the message log"),
        }
    }
    numbers.sort_unstable();
    for (_, orphan) in indexes.iter().filter(|(number, _)| !numbers.contains(number)) {
        std::fs::remove_file(orphan).map_err(io)?;
    }
    if let Some(gap) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        let reason = format!("segment {} is missing", gap[0] + 1);
        return Err(OpenStorageError::Damaged { path: directory.to_owned(), reason });
    }
    Ok(numbers)
}

/// Makes the index of a sealed segment if a crash prevented it.
fn restore_index(
    segment: &Segment,
    log: &LogId,
    disk: &dyn Disk,
    metrics: &EmbeddedMetrics,
) -> Result<(), OpenStorageError> {
    if segment.adopt_index() {
        return Ok(());
    }
    tracing::warn!(segment = %segment.path.display(), "index is missing or corrupt; rebuilding it from the segment");
    let io = |source| OpenStorageError::Io { path: segment.path.clone(), source };
    let file = segment.file().map_err(io)?;
    let found = scan(disk, &file, &segment.header).map_err(io)?;
    let reason = match found.rest {
        SegmentEnd::Nothing => {
            segment.restore(found.bytes, found.runs);
            return segment.seal(metrics).map_err(io);
        }
        SegmentEnd::Torn | SegmentEnd::Unsynced { .. } | SegmentEnd::Damaged { .. }
            if *log != LogId::Cluster =>
        {
            segment.restore(segment.bytes(), salvage(segment, disk).map_err(io)?.0);
            return segment.seal(metrics).map_err(io);
        }
        SegmentEnd::Torn => {
            format!("at position {}: a batch is incomplete, and later segments follow", found.bytes)
        }
        SegmentEnd::Unsynced { position, fault } | SegmentEnd::Damaged { position, fault } => {
            format!("at position {position}: {fault}, and later records follow")
        }
    };
    Err(OpenStorageError::Damaged { path: segment.path.clone(), reason })
}

/// Finds the end of the active segment and cuts off an unfinished batch. True if it is corrupt and must be sealed, which
/// only the log of a stream allows.
fn resume(active: &Arc<Segment>, log: &LogId, disk: &dyn Disk) -> Result<(Resume, bool), OpenStorageError> {
    let io = |source| OpenStorageError::Io { path: active.path.clone(), source };
    let file = active.file().map_err(io)?;
    let Scan { mut runs, mut floors, batch, bytes: mut end, rest } =
        scan(disk, &file, &active.header).map_err(io)?;
    // A batch that was complete at a clean stop is not an interrupted write.
    let stop = active.path.parent().and_then(clean_stop::read);
    let was_complete = stop.is_some_and(|stop| stop.segment == active.header.number && stop.bytes > end);
    let is_corrupt = *log != LogId::Cluster
        && (matches!(rest, SegmentEnd::Damaged { .. }) || (was_complete && rest != SegmentEnd::Nothing));
    match rest {
        SegmentEnd::Nothing => {}
        SegmentEnd::Torn | SegmentEnd::Unsynced { .. } | SegmentEnd::Damaged { .. } if is_corrupt => {
            tracing::error!(segment = %active.path.display(), ?rest, "segment is corrupt; its intact records stay readable");
            (runs, floors) = salvage(active, disk).map_err(io)?;
            end = active.bytes();
        }
        SegmentEnd::Torn => {
            tracing::warn!(segment = %active.path.display(), end, "truncating an incomplete batch");
            file.set_len(end).map_err(io)?;
        }
        SegmentEnd::Unsynced { position, fault } => {
            let cut = active.bytes() - end;
            tracing::error!(
                segment = %active.path.display(), end, position, %fault, cut,
                "power failed before all records were synced; discarding the unsynced records"
            );
            file.set_len(end).map_err(io)?;
        }
        SegmentEnd::Damaged { position, fault } => {
            let reason = format!("at position {position}: {fault}, and later records follow");
            return Err(OpenStorageError::Damaged { path: active.path.clone(), reason });
        }
    }
    // A killed broker may have written batches that were never synced. The next batch says that everything before it is on
    // the disk, so that is made true first.
    disk.sync(&file).map_err(io)?;
    let next = (0..).map(Partition).zip(&active.header.bases);
    let next = next.map(|(partition, base)| runs.next(partition).unwrap_or(base.offset)).collect();
    active.restore(end, runs);
    Ok((Resume { active: Arc::clone(active), batch, next, floors }, is_corrupt))
}
