//! What this broker counts, in the names that `/metrics` shows. Cheap to clone.

mod access;
mod drops;
mod latency;
mod reason_label;
mod totals;

pub use access::{AccessMetrics, ClientInfo, shortened};
pub use reason_label::reason_label;
pub use tidemill_diagnostics::drops::Cause;
pub use tidemill_diagnostics::incidents::IncidentKind;
pub use tidemill_diagnostics::messages::DropReason;
pub use totals::{SessionTotals, Totals};

use latency::Latency;
use prometheus::{Encoder as _, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidemill_contract::config::Config;
use tidemill_diagnostics::Diagnostics;
use tidemill_runtime::clock::unix_ms;

/// The manual lists these log lines under the target `tidemill_server`.
const LOG_TARGET: &str = "tidemill_server::metrics::access";

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosedBy {
    Client,
    /// The socket failed or was closed.
    Network,
    /// The broker ended it.
    Broker,
}

/// All instruments and the registry they are in.
#[derive(Debug, Clone)]
pub struct Metrics(Arc<Instruments>);

#[derive(Debug)]
struct Instruments {
    registry: Registry,
    connections: IntGauge,
    /// Most connections at the same time.
    connections_peak: AtomicU64,
    connections_opened: IntCounter,

    connections_closed: [IntCounter; 3],
    received: [IntCounter; 3],
    received_bytes: IntCounter,
    sent: [IntCounter; 3],
    sent_bytes: IntCounter,
    packets_received: IntCounter,
    packets_sent: IntCounter,
    bytes_received: IntCounter,
    bytes_sent: IntCounter,
    drops: [IntCounter; DropReason::ALL.len()],
    acknowledged_drops: IntCounterVec,
    publish_seconds: Latency,
    delivery_seconds: Latency,
    appends: IntCounter,
    appends_failed: IntCounter,
    append_seconds: Latency,
    forwards: IntCounter,
    forwarded_in: IntCounter,
    subscriptions: IntGauge,
    unknown_acks: IntCounter,
    retained: IntGauge,
    retained_bytes: IntGauge,
    retained_damaged: IntGauge,
    retained_no_room: IntGauge,
    retained_stores: IntCounter,
    redistributed: IntCounter,
    access: AccessMetrics,
    diagnostics: Diagnostics,
}

impl Metrics {
    /// Registers every instrument.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] if a name is taken twice: a fault of this module.
    pub fn new() -> Result<Self, prometheus::Error> {
        Self::with_diagnostics(Diagnostics::new(&Config::default()))
    }

    /// The records of clients and messages.
    #[inline]
    #[must_use]
    pub fn diagnostics(&self) -> &Diagnostics {
        &self.0.diagnostics
    }

    /// Registers every instrument, and keeps `diagnostics` for all parts that count.
    ///
    /// # Errors
    ///
    /// As [`Self::new`].
    pub fn with_diagnostics(diagnostics: Diagnostics) -> Result<Self, prometheus::Error> {
        diagnostics.messages.start(unix_ms());
        let registry = Registry::new();
        let by_qos = |name: &str, help: &str| -> Result<[IntCounter; 3], prometheus::Error> {
            let counters = counter_vec(&registry, name, help, "qos")?;
            Ok(["0", "1", "2"].map(|qos| counters.with_label_values(&[qos])))
        };
        let closed = counter_vec(&registry, "connections_closed_total", "Connections closed", "by")?;
        let help = "Messages dropped before delivery to a subscriber";
        let drops = counter_vec(&registry, "messages_dropped_total", help, "reason")?;
        let instruments = Instruments {
            connections: gauge(&registry, "connections", "Connected clients")?,
            connections_peak: AtomicU64::new(0),
            access: AccessMetrics::register(&registry)?,
            connections_opened: counter(&registry, "connections_opened_total", "Connections accepted")?,

            connections_closed: ["client", "network", "broker"].map(|by| closed.with_label_values(&[by])),
            received: by_qos("messages_received_total", "PUBLISH packets received from clients")?,
            received_bytes: counter(&registry, "received_payload_bytes_total", "Payload bytes received")?,
            sent: by_qos("messages_sent_total", "PUBLISH packets sent to clients")?,
            sent_bytes: counter(&registry, "sent_payload_bytes_total", "Payload bytes sent")?,
            packets_received: counter(&registry, "packets_received_total", "MQTT packets received")?,
            packets_sent: counter(&registry, "packets_sent_total", "MQTT packets sent")?,
            bytes_received: counter(&registry, "bytes_received_total", "Bytes read from clients")?,
            bytes_sent: counter(&registry, "bytes_sent_total", "Bytes written to clients")?,
            drops: DropReason::ALL.map(|reason| drops.with_label_values(&[reason.label()])),
            acknowledged_drops: drops::register(&registry)?,
            publish_seconds: histogram(
                &registry,
                "publish_acknowledge_seconds",
                "Time from a QoS 1 or 2 PUBLISH to its acknowledgement",
            )?,
            delivery_seconds: histogram(&registry, "delivery_seconds", "Time from a PUBLISH to a delivery")?,
            appends: counter(&registry, "log_appends_total", "Records submitted to the message log")?,
            appends_failed: counter(&registry, "log_appends_failed_total", "Failed message log appends")?,
            append_seconds: histogram(&registry, "log_append_seconds", "Time from an append to its commit")?,
            forwards: counter(&registry, "peer_forwards_total", "Messages forwarded to peers")?,
            forwarded_in: counter(&registry, "peer_forwards_received_total", "Messages received from peers")?,
            subscriptions: gauge(&registry, "live_subscriptions", "Subscriptions served from memory")?,
            unknown_acks: counter(
                &registry,
                "unknown_acknowledgements_total",
                "Acknowledgements with an unknown packet identifier",
            )?,
            retained: gauge(&registry, "retained_messages", "Retained messages")?,
            retained_bytes: gauge(&registry, "retained_bytes", "Memory used by retained messages")?,
            retained_damaged: gauge(
                &registry,
                "retained_damaged",
                "Stored retained messages that were found corrupt at startup",
            )?,
            retained_no_room: gauge(
                &registry,
                "retained_not_loaded",
                "Stored retained messages that did not fit in limits.retainedBytes at startup",
            )?,
            retained_stores: counter(
                &registry,
                "retained_stores_total",
                "Retained messages submitted to the store",
            )?,
            redistributed: counter(
                &registry,
                "shared_redistributed_total",
                "Shared subscription messages redistributed from disconnected group members",
            )?,
            diagnostics,
            registry,
        };
        Ok(Self(Arc::new(instruments)))
    }

    /// The registry, for other parts of the broker to add to.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.0.registry
    }

    /// The text that `/metrics` answers, with the process's own figures.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] if an instrument is inconsistent.
    pub fn render(&self) -> Result<Vec<u8>, prometheus::Error> {
        let mut text = Vec::new();
        let mut families = self.0.registry.gather();
        families.extend(prometheus::gather());
        TextEncoder::new().encode(&families, &mut text)?;
        Ok(text)
    }

    pub fn connection_opened(&self) {
        self.0.connections.inc();
        self.0.connections_peak.fetch_max(self.connections(), Ordering::Relaxed);
        self.0.connections_opened.inc();
    }

    #[must_use]
    #[inline]
    pub fn access(&self) -> &AccessMetrics {
        &self.0.access
    }

    pub fn connection_closed(&self, by: ClosedBy) {
        self.0.connections.dec();
        self.0.connections_closed[by as usize].inc();
    }

    #[must_use]
    pub fn drops(&self, reason: DropReason) -> u64 {
        self.0.drops[reason as usize].get()
    }

    #[must_use]
    pub fn connections(&self) -> u64 {
        u64::try_from(self.0.connections.get()).unwrap_or(0)
    }

    #[inline]
    pub fn add_received(&self, by_qos: [u64; 3], bytes: u64) {
        add(&self.0.received, by_qos, &self.0.received_bytes, bytes);
    }

    #[inline]
    pub fn add_sent(&self, by_qos: [u64; 3], bytes: u64) {
        add(&self.0.sent, by_qos, &self.0.sent_bytes, bytes);
    }

    /// Counts messages that did not reach a receiver.
    pub fn count_drops(&self, reason: DropReason, count: usize) {
        self.0.drops[reason as usize].inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Counts messages that other members get because a member of their shared subscription was lost.
    pub fn count_redistributed(&self, count: usize) {
        self.0.redistributed.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    #[inline]
    pub fn add_read(&self, packets: u64, bytes: usize) {
        self.0.packets_received.inc_by(packets);
        self.0.bytes_received.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    #[inline]
    pub fn add_written(&self, packets: u64, bytes: usize) {
        self.0.packets_sent.inc_by(packets);
        self.0.bytes_sent.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    /// Counts a message that did not reach a receiver.
    pub fn count_drop(&self, reason: DropReason) {
        self.count_drops(reason, 1);
    }

    #[inline]
    pub fn observe_publishes(&self, micros: u64, count: u64) {
        self.0.publish_seconds.observe(micros, count);
    }

    #[inline]
    pub fn observe_deliveries(&self, micros: u64, count: u64) {
        self.0.delivery_seconds.observe(micros, count);
    }

    /// Counts a record that was handed to the log.
    #[inline]
    pub fn count_append(&self) {
        self.0.appends.inc();
    }

    #[inline]
    pub fn observe_append(&self, is_committed: bool, micros: u64) {
        if is_committed {
            self.0.append_seconds.observe(micros, 1);
        } else {
            self.0.appends_failed.inc();
        }
    }

    /// Counts a message that was forwarded to a peer.
    #[inline]
    pub fn count_forward(&self) {
        self.0.forwards.inc();
    }

    /// Counts a message that a peer forwarded to this broker.
    #[inline]
    pub fn count_forwarded_in(&self) {
        self.0.forwarded_in.inc();
    }

    #[inline]
    pub fn count_burst_forwarded(&self, messages: usize) {
        self.0.forwards.inc_by(messages as u64);
    }

    #[inline]
    pub fn count_burst_forwarded_in(&self, messages: usize) {
        self.0.forwarded_in.inc_by(messages as u64);
    }

    /// Adds to the number of live subscriptions; `change` is negative when some end.
    pub fn add_subscriptions(&self, change: i64) {
        self.0.subscriptions.add(change);
    }

    /// Sets how many stored messages are not served since the start: damaged ones, and those without room.
    pub fn set_retained_left(&self, damaged: u64, no_room: u64) {
        self.0.retained_damaged.set(i64::try_from(damaged).unwrap_or(i64::MAX));
        self.0.retained_no_room.set(i64::try_from(no_room).unwrap_or(i64::MAX));
    }

    /// Counts a retained message, or its deletion, that was handed to the store.
    pub fn count_retained_store(&self) {
        self.0.retained_stores.inc();
    }

    pub fn set_retained(&self, messages: usize, bytes: usize) {
        self.0.retained.set(i64::try_from(messages).unwrap_or(i64::MAX));
        self.0.retained_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Counts an acknowledgement for a packet id that is not in use.
    pub fn count_unknown_ack(&self) {
        self.0.unknown_acks.inc();
    }
}

#[inline]
fn add(counters: &[IntCounter; 3], by_qos: [u64; 3], byte_counter: &IntCounter, bytes: u64) {
    for (counter, count) in counters.iter().zip(by_qos) {
        if count > 0 {
            counter.inc_by(count);
        }
    }
    if bytes > 0 {
        byte_counter.inc_by(bytes);
    }
}

fn full_name(name: &str) -> String {
    format!("tidemill_{name}")
}

fn counter(registry: &Registry, name: &str, help: &str) -> Result<IntCounter, prometheus::Error> {
    let counter = IntCounter::new(full_name(name), help)?;
    registry.register(Box::new(counter.clone()))?;
    Ok(counter)
}

fn counter_vec(
    registry: &Registry,
    name: &str,
    help: &str,
    label: &str,
) -> Result<IntCounterVec, prometheus::Error> {
    let counters = IntCounterVec::new(Opts::new(full_name(name), help), &[label])?;
    registry.register(Box::new(counters.clone()))?;
    Ok(counters)
}

fn gauge(registry: &Registry, name: &str, help: &str) -> Result<IntGauge, prometheus::Error> {
    let gauge = IntGauge::new(full_name(name), help)?;
    registry.register(Box::new(gauge.clone()))?;
    Ok(gauge)
}

fn histogram(registry: &Registry, name: &str, help: &str) -> Result<Latency, prometheus::Error> {
    let histogram = Latency::new(full_name(name), help)?;
    registry.register(Box::new(histogram.clone()))?;
    Ok(histogram)
}
