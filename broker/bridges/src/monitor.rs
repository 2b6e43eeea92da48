//! The metrics and the status of bridges.

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{GaugeVec, IntCounter, IntCounterVec, Opts, Registry};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::{
    BridgeDeadLetter, BridgeError, BridgeState, BridgeStatus, BridgeTopic,
};
use tidemill_core::message::Message;

const RECENT_DEAD_LETTERS: usize = 10;
/// A bridge logs at most one dead letter in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The metrics of all bridges.
pub(crate) struct BridgeMetrics {
    sent: IntCounterVec,
    dead_letters: IntCounterVec,
    dropped: IntCounterVec,
    up: GaugeVec,
    backlog: GaugeVec,
    backlog_age: GaugeVec,
}

/// The counters and the recent errors of one bridge.
pub(crate) struct Monitor {
    pub(crate) name: String,
    pub(crate) sent: IntCounter,
    pub(crate) dead_letters: IntCounter,
    pub(crate) dropped: IntCounter,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    last_error: Option<BridgeError>,
    dead_letters: VecDeque<BridgeDeadLetter>,
    logged: Option<Instant>,
}

impl BridgeMetrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter =
            |name: &str, help: &str| add(registry, IntCounterVec::new(Opts::new(name, help), &["bridge"])?);
        let gauge =
            |name: &str, help: &str| add(registry, GaugeVec::new(Opts::new(name, help), &["bridge"])?);
        Ok(Self {
            sent: counter("tidemill_bridge_sent_total", "Messages that the target acknowledged")?,
            dead_letters: counter(
                "tidemill_bridge_dead_letters_total",
                "Messages published as dead letters",
            )?,
            dropped: counter(
                "tidemill_bridge_dropped_total",
                "QoS 0 messages, wills and dead letters that were dropped",
            )?,
            up: gauge("tidemill_bridge_up", "1 if the state of the bridge is running")?,
            backlog: gauge(
                "tidemill_bridge_backlog_messages",
                "Messages that the target has not acknowledged",
            )?,
            backlog_age: gauge(
                "tidemill_bridge_backlog_age_seconds",
                "Age of the oldest message in the backlog",
            )?,
        })
    }

    pub(crate) fn monitor(&self, name: &str) -> Monitor {
        Monitor {
            name: name.to_owned(),
            sent: self.sent.with_label_values(&[name]),
            dead_letters: self.dead_letters.with_label_values(&[name]),
            dropped: self.dropped.with_label_values(&[name]),
            history: Mutex::default(),
        }
    }

    pub(crate) fn update(&self, status: &BridgeStatus) {
        let labels = [status.name.as_str()];
        self.up.with_label_values(&labels).set((status.state == BridgeState::Running).into());
        self.backlog.with_label_values(&labels).set(status.backlog as f64);
        self.backlog_age.with_label_values(&labels).set(status.backlog_age_ms as f64 / 1_000.0);
    }

    pub(crate) fn remove(&self, name: &str) {
        for counter in [&self.sent, &self.dead_letters, &self.dropped] {
            drop(counter.remove_label_values(&[name]));
        }
        for gauge in [&self.up, &self.backlog, &self.backlog_age] {
            drop(gauge.remove_label_values(&[name]));
        }
    }
}

impl Monitor {
    pub(crate) fn record_error(&self, reason: String) {
        self.history.lock().last_error = Some(BridgeError { time: now(), reason });
    }

    pub(crate) fn record_dead_letter(&self, message: &Message, reason: String) {
        let mut history = self.history.lock();
        if history.logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
            history.logged = Some(Instant::now());
            tracing::warn!(bridge = self.name, reason, "bridge rejected a message; see GET /v1/bridges");
        }
        if history.dead_letters.len() == RECENT_DEAD_LETTERS {
            history.dead_letters.pop_front();
        }
        let (topic, client_id) = (message.topic.as_str().to_owned(), message.publisher.to_string());
        history.dead_letters.push_back(BridgeDeadLetter { time: now(), topic, client_id, reason });
    }

    /// Summarizes `topics`, and records their first error.
    pub(crate) fn status(&self, topics: Vec<BridgeTopic>) -> BridgeStatus {
        if let Some(error) = topics.iter().find_map(|topic| topic.error.clone()) {
            self.record_error(error);
        }
        let history = self.history.lock();
        BridgeStatus {
            name: self.name.clone(),
            state: topics.iter().map(|topic| topic.state).max().unwrap_or(BridgeState::Connecting),
            backlog: topics.iter().map(|topic| topic.backlog).sum(),
            backlog_age_ms: topics.iter().map(|topic| topic.backlog_age_ms).max().unwrap_or(0),
            last_error: history.last_error.clone(),
            dead_letters: history.dead_letters.iter().cloned().collect(),
            topics,
        }
    }
}

fn add<C: Collector + Clone + 'static>(registry: &Registry, metric: C) -> prometheus::Result<C> {
    registry.register(Box::new(metric.clone())).map(|()| metric)
}

fn now() -> String {
    format!("{:.0}", jiff::Timestamp::now())
}
