//! Gauges of the consumers of a partition. The number of series does not depend on the number of consumers.

use super::served::{ServedPartition, TICK};
use bytestring::ByteString;
use prometheus::{IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_core::partition::Offset;
use tidemill_core::session::streams::SESSION_CONSUMER;
use tokio::time::{Instant, sleep};

/// The number of consumers that are inspected in each tick.
const BATCH: usize = 5_000;
const PAUSE_MS_MAX: u64 = 30_000;
/// Offline MQTT sessions must not hide a stuck worker.
const KINDS: [&str; 2] = ["named", "session"];
const GAUGES: [(&str, &str); 4] = [
    ("stream_consumers", "Consumers of the stream partition."),
    ("stream_consumer_lag_max", "The highest lag of a consumer, in messages."),
    ("stream_consumer_unfinished", "Messages that were delivered to consumers and are not finished."),
    (
        "stream_consumer_stalled_seconds",
        "The longest time for which the oldest pending message of a consumer has not changed.",
    ),
];

pub(super) fn register(registry: &Registry) -> Result<Vec<IntGaugeVec>, prometheus::Error> {
    let register = |(name, help): (&str, &str)| {
        let gauge =
            IntGaugeVec::new(Opts::new(name, help).namespace("tidemill"), &["stream", "partition", "kind"])?;
        registry.register(Box::new(gauge.clone())).map(|()| gauge)
    };
    GAUGES.into_iter().map(register).collect()
}

/// Removes the series when this broker stops serving the partition.
struct Series<'a> {
    gauges: &'a [IntGaugeVec],
    labels: [[&'a str; 3]; 2],
}

impl Drop for Series<'_> {
    fn drop(&mut self) {
        for labels in &self.labels {
            self.gauges.iter().for_each(|gauge| drop(gauge.remove_label_values(labels)));
        }
    }
}

/// For each consumer with pending messages: the offset of the oldest, and since when it is the oldest.
type Stalls = BTreeMap<ByteString, (Offset, Instant)>;

/// Runs until it is dropped.
pub(super) async fn run(served: &ServedPartition) {
    if served.is_buffer {
        return;
    }
    let partition = served.address.partition.0.to_string();
    let labels = KINDS.map(|kind| [served.name.as_str(), partition.as_str(), kind]);
    let (series, mut stalls) =
        (Series { gauges: &served.owner.monitor.consumer_gauges, labels }, Stalls::new());
    loop {
        let values = measure(served, &mut stalls).await;
        for (labels, values) in series.labels.iter().zip(values) {
            for (gauge, value) in series.gauges.iter().zip(values) {
                gauge.with_label_values(labels).set(value.try_into().unwrap_or(i64::MAX));
            }
        }
        // The pause limits the CPU usage of many idle consumers.
        let consumers: u64 = values.iter().map(|[count, ..]| count).sum();
        sleep(TICK + Duration::from_millis((3 * consumers).min(PAUSE_MS_MAX))).await;
    }
}

/// Returns the values of [`GAUGES`] for each of [`KINDS`].
async fn measure(served: &ServedPartition, stalls: &mut Stalls) -> [[u64; 4]; 2] {
    let (mut previous, mut from, mut values) = (std::mem::take(stalls), ByteString::new(), [[0; 4]; 2]);
    loop {
        let batch: Vec<_> =
            served.with(|partition| partition.consumers_from(&from).take(BATCH + 1).collect());
        let now = Instant::now();
        for consumer in batch.iter().take(BATCH) {
            let [count, lag, unfinished, stalled] =
                &mut values[usize::from(consumer.name.starts_with(SESSION_CONSUMER))];
            *count += 1;
            *lag = consumer.lag.max(*lag);
            *unfinished += consumer.unfinished;
            if consumer.lag + consumer.unfinished > 0 {
                let unchanged =
                    previous.remove(&consumer.name).filter(|(offset, _)| *offset == consumer.offset);
                let since = unchanged.map_or(now, |(_, since)| since);
                *stalled = (now - since).as_secs().max(*stalled);
                stalls.insert(consumer.name.clone(), (consumer.offset, since));
            }
        }
        let Some(next) = batch.get(BATCH) else { return values };
        from = next.name.clone();
        sleep(TICK).await;
    }
}
