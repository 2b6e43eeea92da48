//! What people and peers are told of streams: troubles, which streams are full, and metrics.

use super::undefined::UndefinedStreams;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidemill_contract::admin::trouble::UNDEFINED_STREAMS;
use tidemill_core::stream::key::Address;
use tidemill_metrics::Metrics;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tokio::sync::watch;

/// The status names so many; `GET /v1/streams/NAME` has all.
const TOLD_MAX: usize = 4;

/// The work that a trouble holds up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Open,
    Load,
    Fold,
    Read,
    Damage,
    Archive,
    Append,
    Trim,
    Sweep,
    Clock,
    Delete,
    Bridge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Count {
    Appended,
    NotCaptured,
    Delivered,
    Missed,
    Reads,
    DeadLetters,
    Dropped,
    ArchiveReads,
    ReadsFailed,
    SegmentsWritten,
    Swept,
}

const COUNTS: [(Count, &str, &str); 11] = [
    (Count::Appended, "appended", "Messages that this broker stored in the stream."),
    (Count::NotCaptured, "not_captured", "Messages that the stream rejected; none of them was acknowledged."),
    (Count::Delivered, "delivered", "Messages that this broker returned to readers."),
    (Count::Missed, "missed", "Responses to readers whose next messages were deleted by retention."),
    (Count::Reads, "reads", "Reads that this broker served as the owner of a stream partition."),
    (Count::DeadLetters, "dead_letters", "Messages published as dead letters."),
    (
        Count::Dropped,
        "dropped",
        "Dead letters that failed again, and records that were not written by a broker.",
    ),
    (Count::ArchiveReads, "archive_reads", "Row groups fetched from the archive."),
    (Count::ReadsFailed, "reads_failed", "Log or archive reads that found corrupt data or got no response."),
    (Count::SegmentsWritten, "segments_written", "Archive segments written and verified."),
    (Count::Swept, "swept", "Files deleted from the archive."),
];

#[derive(Debug)]
pub struct Monitor {
    pub(super) broker: Metrics,
    reasons: Mutex<BTreeMap<(Address, Work), String>>,
    pub(crate) undefined: Mutex<UndefinedStreams>,
    troubles: Arc<HealthIssues>,
    full: watch::Sender<BTreeSet<Address>>,
    counters: Vec<(Count, IntCounterVec)>,
    pub(super) consumer_gauges: Vec<IntGaugeVec>,
}

impl Monitor {
    /// # Errors
    ///
    /// A metric is registered twice.
    pub fn new(broker: &Metrics, troubles: Arc<HealthIssues>) -> Result<Self, prometheus::Error> {
        let (registry, mut counters) = (broker.registry(), Vec::new());
        for (count, name, help) in COUNTS {
            let counter = IntCounterVec::new(
                Opts::new(format!("stream_{name}_total"), help).namespace("tidemill"),
                &["stream"],
            )?;
            registry.register(Box::new(counter.clone()))?;
            counters.push((count, counter));
        }
        Ok(Self {
            broker: broker.clone(),
            reasons: Mutex::default(),
            undefined: Mutex::default(),
            troubles,
            full: watch::Sender::default(),
            consumer_gauges: super::consumer_metrics::register(registry)?,
            counters,
        })
    }

    #[must_use]
    pub fn counter(&self, stream: &str, count: Count) -> IntCounter {
        let (_, counter) =
            self.counters.iter().find(|(one, _)| *one == count).expect("each count has a counter");
        counter.with_label_values(&[stream])
    }

    /// Shows the counters of a stream from 0 on.
    pub fn show(&self, stream: &str) {
        self.counters.iter().for_each(|(_, counter)| drop(counter.with_label_values(&[stream])));
    }

    pub fn hide(&self, stream: &str) {
        self.counters.iter().for_each(|(_, counter)| drop(counter.remove_label_values(&[stream])));
    }

    /// Says why `work` fails, or that it does not.
    pub fn tell(&self, address: &Address, work: Work, reason: Option<String>) {
        let mut reasons = self.reasons.lock();
        match reason {
            Some(reason) => drop(reasons.insert((address.clone(), work), reason)),
            None if reasons.remove(&(address.clone(), work)).is_some() => {}
            None => return,
        }
        self.report(&reasons);
    }

    pub(super) fn set_undefined(&self, streams: UndefinedStreams) {
        *self.undefined.lock() = streams;
        self.report(&self.reasons.lock());
    }

    /// The partition is not served here any more.
    pub(super) fn clear(&self, address: &Address) {
        self.set_full(address, false);
        let mut reasons = self.reasons.lock();
        reasons.retain(|(of, work), _| of != address || *work == Work::Open);
        self.report(&reasons);
    }

    fn report(&self, reasons: &BTreeMap<(Address, Work), String>) {
        let told = reasons.iter().take(TOLD_MAX);
        let mut told: Vec<_> =
            told.map(|((address, _), reason)| format!("stream {}: {reason}", address.stream)).collect();
        told.dedup();
        let ids = self.undefined.lock().ids().take(TOLD_MAX).collect::<Vec<_>>().join(", ");
        told.extend(
            (!ids.is_empty())
                .then(|| format!("{UNDEFINED_STREAMS}: {ids}; see docs/recovery.md#lost-stream-definitions")),
        );
        if told.is_empty() {
            return self.troubles.end(Affected::Streams);
        }
        self.troubles.report(HealthIssue::new(Affected::Streams, told.join("; ")));
    }

    pub(super) fn trouble(&self, address: &Address) -> Option<String> {
        let reasons = self.reasons.lock();
        let mut own: Vec<_> =
            reasons.iter().filter(|((of, _), _)| of == address).map(|(_, reason)| reason.as_str()).collect();
        own.dedup();
        (!own.is_empty()).then(|| own.join("; "))
    }

    pub(super) fn set_full(&self, address: &Address, is_full: bool) {
        self.full.send_if_modified(
            |full| if is_full { full.insert(address.clone()) } else { full.remove(address) },
        );
    }

    /// The partitions of this broker that take nothing more.
    #[must_use]
    pub fn full(&self) -> watch::Receiver<BTreeSet<Address>> {
        self.full.subscribe()
    }
}
