//! Handles records that are corrupt or were not written by a broker. If other programs can write to the log, such a
//! record must not block the delivery of later records.

use super::partition_run::PartitionRun;
use crate::parts::OwnerParts;
use bytes::Bytes;
use std::fmt;
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::partition::Offset;
use tidemill_core::record::is_of_newer_release;
use tidemill_core::state::key::StateKey;
use tidemill_store::state::StateEntry;
use tokio::time::Instant;
use tracing::error;

/// The minimum time between two log messages for one partition. Another program can write thousands of such records.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of a record that are shown: less than stands before the message in a record of ours, so nobody's payload.
const SHOWN_BYTES: usize = 16;

/// The first bytes of a record.
#[derive(Clone, Copy)]
pub(super) struct RecordPrefix {
    bytes: [u8; SHOWN_BYTES],
    length: usize,
}

impl RecordPrefix {
    pub(super) fn of(record: &Bytes) -> Self {
        let mut bytes = [0; SHOWN_BYTES];
        let length = record.len().min(SHOWN_BYTES);
        bytes[..length].copy_from_slice(&record[..length]);
        Self { bytes, length }
    }
}

impl fmt::Display for RecordPrefix {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes[..self.length].escape_ascii().fmt(formatter)
    }
}

/// Takes out what other programs have written to the state, counts it, and names the first one.
pub(super) fn pass_foreign(entries: &mut Vec<StateEntry>, parts: &OwnerParts) {
    let Some(first) = entries.iter().find(|entry| StateKey::is_foreign(&entry.key)) else { return };
    let (partition, begins_with) = (first.partition.0, RecordPrefix::of(&first.key));
    let all = entries.len();
    entries.retain(|entry| !StateKey::is_foreign(&entry.key));
    let count = all - entries.len();
    parts.metrics.records_unreadable.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    error!(
        partition,
        %begins_with,
        count,
        "skipping state records that no broker wrote: another program writes to the state topic"
    );
}

/// Which of them were named.
#[derive(Default)]
pub(super) struct Unreadable {
    named_at: Option<Instant>,
    unnamed: u64,
}

impl PartitionRun {
    /// Whether the queues go on behind a record that cannot be read. A record of a newer release waits for a broker that
    /// can read it.
    pub(super) fn may_skip(&self, offset: Offset, error: &FormatError, parts: &OwnerParts) -> bool {
        offset < self.may_be_damaged_below
            || parts.log.capabilities().foreign_records && !is_of_newer_release(error)
    }

    /// Counts and names a record that the queues pass over.
    pub(super) fn report_unreadable(
        &mut self,
        offset: Offset,
        reason: &dyn std::fmt::Display,
        prefix: Option<RecordPrefix>,
        parts: &OwnerParts,
    ) {
        parts.metrics.records_unreadable.inc();
        if self.unreadable.named_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            self.unreadable.unnamed += 1;
            return;
        }
        self.unreadable.named_at = Some(Instant::now());
        error!(
            partition = self.partition.0,
            offset,
            %reason,
            begins_with = prefix.map(tracing::field::display),
            unnamed = std::mem::take(&mut self.unreadable.unnamed),
            "skipping an unreadable record: it is corrupt, or another program writes to the message log"
        );
    }
}
