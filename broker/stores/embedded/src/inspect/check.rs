//! Verifies a data directory, and reports corruption and inconsistencies.

use super::super::clean_stop;
use super::super::format::decode_partitioning;
use super::super::open::list_logs;
use super::super::segment::{index_path, segment_path};
use super::segment::{CheckProgress, SegmentContext};
use super::{InspectError, Inspection, Listing, LogFiles};
use std::path::{Path, PathBuf};
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::logs::{LogId, StreamName};

/// What a check has found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Every file, in the order of the directory.
    pub files: Vec<FileReport>,
    /// Of each partition of the cluster's log, as far as it could be read.
    pub partitions: Vec<PartitionReport>,
    pub streams: Vec<StreamReport>,
    /// The directories of logs without any segment. A broker creates a segment when it first opens a log.
    pub empty_logs: Vec<PathBuf>,
    /// Bytes of all segments.
    pub segment_bytes: u64,
    /// Records in all segments, copies left out.
    pub records: u64,
    /// Copies of records in all segments.
    pub copies: u64,
}

/// One file, or a place where one is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReport {
    /// Where it is.
    pub path: PathBuf,
    /// How it is.
    pub condition: Condition,
    /// More about it, for people.
    pub notes: Vec<String>,
}

/// How a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// As it must be.
    Whole,
    /// Created by another program.
    Foreign,
    /// Not finished, as a crash leaves it; the broker puts it right at its next start.
    Unfinished,
    /// The broker cannot put it right, or should not have to.
    Damaged,
}

/// What the log of one stream has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamReport {
    pub name: StreamName,
    pub partitions: Vec<PartitionReport>,
}

/// What a log has of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionReport {
    pub partition: Partition,
    /// Everything below was trimmed.
    pub floor: Offset,
    /// The next record gets this offset or a higher one.
    pub end: Offset,
}

impl Report {
    /// Whether a broker can start with the directory and read everything in it.
    #[must_use]
    pub fn is_fine(&self) -> bool {
        self.files.iter().all(|file| file.condition < Condition::Damaged)
    }

    pub(super) fn add(&mut self, path: &Path, condition: Condition, note: impl Into<String>) {
        self.files.push(FileReport { path: path.to_owned(), condition, notes: vec![note.into()] });
    }
}

impl Inspection {
    /// Reads every file of all logs. What is damaged is in the report.
    ///
    /// # Errors
    ///
    /// [`InspectError`] if a file cannot be read at all, or a broker was started meanwhile.
    pub fn check(&self) -> Result<Report, InspectError> {
        let mut report = Report::default();
        self.check_surroundings(&mut report);
        report.partitions = self.log(&LogId::Cluster).check(&mut report)?;
        let io = |source| InspectError::Io { path: self.directory.clone(), source };
        for id in list_logs(&self.directory).map_err(io)? {
            if let LogId::Stream(name) = &id {
                let partitions = self.log(&id).check(&mut report)?;
                report.streams.push(StreamReport { name: name.clone(), partitions });
            } else if id == LogId::Backlog {
                self.log(&id).check(&mut report)?;
            }
        }
        self.end()?;
        Ok(report)
    }

    fn check_surroundings(&self, report: &mut Report) {
        let path = self.directory.join("partitioning");
        match std::fs::read(&path).map(|bytes| decode_partitioning(&bytes)) {
            Ok(Ok(partitioning)) => {
                let (partitions, groups) = (partitioning.partition_count(), partitioning.group_count());
                report.add(&path, Condition::Whole, format!("{partitions} partitions in {groups} groups"));
            }
            Ok(Err(fault)) => report.add(&path, Condition::Damaged, fault.to_string()),
            Err(error) => report.add(&path, Condition::Damaged, error.to_string()),
        }
        let path = self.directory.join("state");
        match path.try_exists() {
            Ok(true) => report.add(&path, Condition::Whole, "present; contents not checked"),
            Ok(false) => {
                report.add(
                    &path,
                    Condition::Damaged,
                    "missing: without the state store, the broker cannot determine which records are needed",
                );
            }
            Err(error) => report.add(&path, Condition::Damaged, error.to_string()),
        }
    }
}

impl LogFiles {
    /// Reads every file of the log; answers where its partitions stand.
    fn check(&self, report: &mut Report) -> Result<Vec<PartitionReport>, InspectError> {
        let listing = self.list()?;
        report.empty_logs.extend(listing.segments.is_empty().then(|| self.directory.clone()));
        let mut progress = CheckProgress::of(&self.id);
        let stop = clean_stop::read(&self.directory);
        if let Some(stop) =
            stop.filter(|stop| listing.segments.last().is_none_or(|last| *last < stop.segment))
        {
            report.add(&self.directory, Condition::Damaged, format!("segment {} is missing", stop.segment));
        }
        for (index, number) in listing.segments.iter().enumerate() {
            if let Some(before) = progress.number.filter(|before| before + 1 < *number) {
                let missing = match (before + 1, number - 1) {
                    (first, last) if first == last => format!("segment {first} is missing"),
                    (first, last) => format!("segments {first} to {last} are missing"),
                };
                report.add(&self.directory, Condition::Damaged, missing);
            }
            let segment = self.open_segment(*number)?;
            let is_last = index + 1 == listing.segments.len();
            let stopped_at = stop.filter(|stop| stop.segment == *number).map_or(0, |stop| stop.bytes);
            let context = SegmentContext { is_last, stopped_at, has_index: listing.indexes.contains(number) };
            progress.check(&segment, context, report)?;
        }
        progress.report_missing(&self.directory, report);
        report_others(&listing, &self.directory, report);
        Ok(progress.partitions)
    }
}

fn report_others(listing: &Listing, log: &Path, report: &mut Report) {
    for number in listing.indexes.iter().filter(|number| !listing.segments.contains(number)) {
        let path = index_path(&segment_path(log, *number));
        if listing.segments.last().is_some_and(|last| last > number) {
            report.add(
                &path,
                Condition::Unfinished,
                "its segment was deleted; the index is removed at the next start",
            );
        } else {
            // The last segment, which is written, has no index.
            report.add(&path, Condition::Damaged, "its segment and the next segment are missing");
        }
    }
    for path in &listing.unfinished {
        report.add(path, Condition::Unfinished, "left by a crash; removed at the next start");
    }
    for path in &listing.foreign {
        report.add(path, Condition::Foreign, "not part of the message log; the broker ignores it");
    }
}
