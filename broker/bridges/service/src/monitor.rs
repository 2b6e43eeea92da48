//! The metrics and the status of bridges.

use crate::dead_letter::streak::Streak;
use crate::kept::Origin;
use crate::task::TaskStatus;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{GaugeVec, IntCounter, IntCounterVec, Opts, Registry};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::{
    BridgeDeadLetter, BridgeError, BridgeState, BridgeStatus, BridgeTopic,
};
use tidemill_core::message::Message;
use tidemill_metrics::{Cause, Metrics};

const RECENT_DEAD_LETTERS: usize = 10;
/// A bridge logs at most one dead letter in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The metrics of all bridges.
pub(crate) struct BridgeMetrics {
    broker: Metrics,
    sent: IntCounterVec,
    dead_letters: IntCounterVec,
    not_kept: IntCounterVec,
    dropped: IntCounterVec,
    received: IntCounterVec,
    expired: IntCounterVec,
    filtered: IntCounterVec,
    unrouted: IntCounterVec,
    offset_resets: IntCounterVec,
    up: GaugeVec,
    backlog: GaugeVec,
    backlog_age: GaugeVec,
}

/// The counters and the recent errors of one bridge.
pub(crate) struct Monitor {
    pub(crate) name: String,
    pub(crate) broker: Metrics,
    pub(crate) sent: IntCounter,
    pub(crate) dead_letters: IntCounter,
    pub(crate) not_kept: IntCounter,
    pub(crate) dropped: IntCounter,
    pub(crate) received: IntCounter,
    pub(crate) expired: IntCounter,
    pub(crate) filtered: IntCounter,
    pub(crate) unrouted: IntCounter,
    pub(crate) offset_resets: IntCounter,
    outbound_streak: Streak,
    inbound_streak: Streak,
    tasks: Mutex<Vec<Weak<TaskStatus>>>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    last_error: Option<BridgeError>,
    dead_letters: VecDeque<BridgeDeadLetter>,
    logged: Option<Instant>,
}

impl BridgeMetrics {
    pub(crate) fn register(broker: &Metrics) -> prometheus::Result<Self> {
        let registry = broker.registry();
        let counter =
            |name: &str, help: &str| add(registry, IntCounterVec::new(Opts::new(name, help), &["bridge"])?);
        let gauge =
            |name: &str, help: &str| add(registry, GaugeVec::new(Opts::new(name, help), &["bridge"])?);
        Ok(Self {
            broker: broker.clone(),
            sent: counter("tidemill_bridge_sent_total", "Messages that the target acknowledged")?,
            dead_letters: counter(
                "tidemill_bridge_dead_letters_total",
                "Messages published as dead letters",
            )?,
            not_kept: counter(
                "tidemill_bridge_dead_letters_not_kept_total",
                "Dead letters that the bridge could not keep",
            )?,
            dropped: counter(
                "tidemill_bridge_dropped_total",
                "Messages that were dropped by a paused route, a full backlog or a full buffer",
            )?,
            received: counter("tidemill_bridge_received_total", "Inbound messages that were published")?,
            expired: counter(
                "tidemill_bridge_expired_total",
                "Messages that expired before they were bridged",
            )?,
            filtered: counter(
                "tidemill_bridge_filtered_total",
                "Messages for which when or each gave no result",
            )?,
            unrouted: counter("tidemill_bridge_unrouted_total", "Inbound messages without a subscriber")?,
            offset_resets: counter(
                "tidemill_bridge_offset_resets_total",
                "Positions that were outside their Kafka partition",
            )?,
            up: gauge("tidemill_bridge_up", "0 if the state of the bridge is connecting or failing")?,
            backlog: gauge("tidemill_bridge_backlog_messages", "Messages that wait to be bridged")?,
            backlog_age: gauge(
                "tidemill_bridge_backlog_age_seconds",
                "Age of the oldest message in the backlog",
            )?,
        })
    }

    pub(crate) fn monitor(&self, name: &str) -> Monitor {
        Monitor {
            name: name.to_owned(),
            broker: self.broker.clone(),
            sent: self.sent.with_label_values(&[name]),
            dead_letters: self.dead_letters.with_label_values(&[name]),
            not_kept: self.not_kept.with_label_values(&[name]),
            dropped: self.dropped.with_label_values(&[name]),
            received: self.received.with_label_values(&[name]),
            expired: self.expired.with_label_values(&[name]),
            unrouted: self.unrouted.with_label_values(&[name]),
            offset_resets: self.offset_resets.with_label_values(&[name]),
            filtered: self.filtered.with_label_values(&[name]),
            outbound_streak: Streak::new("outbound", self.sent.with_label_values(&[name])),
            inbound_streak: Streak::new("inbound", self.received.with_label_values(&[name])),
            tasks: Mutex::default(),
            history: Mutex::default(),
        }
    }

    pub(crate) fn update(&self, status: &BridgeStatus) {
        let labels = [status.name.as_str()];
        self.up.with_label_values(&labels).set((status.state <= BridgeState::Running).into());
        self.backlog.with_label_values(&labels).set(status.backlog as f64);
        self.backlog_age.with_label_values(&labels).set(status.backlog_age_ms as f64 / 1_000.0);
    }

    pub(crate) fn remove(&self, name: &str) {
        for counter in [
            &self.sent,
            &self.dead_letters,
            &self.not_kept,
            &self.dropped,
            &self.received,
            &self.expired,
            &self.filtered,
            &self.unrouted,
            &self.offset_resets,
        ] {
            drop(counter.remove_label_values(&[name]));
        }
        for gauge in [&self.up, &self.backlog, &self.backlog_age] {
            drop(gauge.remove_label_values(&[name]));
        }
    }
}

/// Adds messages that `bridge` will not deliver to the recent drops of the broker.
pub(crate) fn count_loss(broker: &Metrics, bridge: &str, cause: Cause, messages: u64) {
    if messages > 0 {
        broker.count_loss(&format!("$bridge/{bridge}"), cause, messages);
    }
}

impl Monitor {
    pub(crate) fn record_error(&self, reason: String) {
        self.history.lock().last_error = Some(BridgeError { time: now(), reason });
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.history.lock().last_error.as_ref().map(|error| error.reason.clone())
    }

    pub(crate) fn record_dead_letter(&self, message: &Message, origin: &Origin, detail: &str) {
        let streak =
            if matches!(origin, Origin::Local(_)) { &self.outbound_streak } else { &self.inbound_streak };
        streak.record(detail.to_owned(), Instant::now());
        let reason = origin.describe(detail.to_owned());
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

    /// A new plan can have a correction.
    pub(crate) fn reset_streaks(&self) {
        self.outbound_streak.reset();
        self.inbound_streak.reset();
    }

    /// Adds a task to the status, in the state `connecting`.
    pub(crate) fn task(&self, name: String) -> Arc<TaskStatus> {
        let (task, mut tasks) = (Arc::new(TaskStatus::new(name)), self.tasks.lock());
        tasks.retain(|task| task.strong_count() > 0);
        tasks.push(Arc::downgrade(&task));
        task
    }

    /// Summarizes the topics and tasks, and records their first error. `error` affects the whole bridge. The backlog of a
    /// buffer includes that of the topics.
    pub(crate) fn status(
        &self,
        topics: Vec<BridgeTopic>,
        is_buffered: bool,
        error: Option<String>,
    ) -> BridgeStatus {
        let mut tasks: Vec<_> =
            self.tasks.lock().iter().filter_map(|task| Some(task.upgrade()?.document())).collect();
        tasks.sort_by(|one, other| one.name.cmp(&other.name));
        let states = topics.iter().map(|topic| topic.state).chain(tasks.iter().map(|task| task.state));
        let mut errors = topics.iter().map(|topic| &topic.error).chain(tasks.iter().map(|task| &task.error));
        let streaks =
            [&self.outbound_streak, &self.inbound_streak].map(|streak| streak.error(Instant::now()));
        let mut reasons: Vec<_> = error.into_iter().chain(streaks.into_iter().flatten()).collect();
        let failing = (!reasons.is_empty()).then_some(BridgeState::Failing);
        let state = states.chain(failing).max().unwrap_or(BridgeState::Standby);
        reasons.extend(errors.find_map(Clone::clone));
        if !reasons.is_empty() {
            self.record_error(reasons.join(", and "));
        }
        let of_topics =
            topics.iter().filter(|_| !is_buffered).map(|topic| (topic.backlog, topic.backlog_age_ms));
        let backlogs = of_topics.chain(tasks.iter().map(|task| (task.backlog, task.backlog_age_ms)));
        let history = self.history.lock();
        BridgeStatus {
            name: self.name.clone(),
            state,
            backlog: backlogs.clone().map(|(messages, _)| messages).sum(),
            backlog_age_ms: backlogs.map(|(_, age_ms)| age_ms).max().unwrap_or(0),
            sent: self.sent.get(),
            received: self.received.get(),
            last_error: history.last_error.clone(),
            dead_letters: history.dead_letters.iter().cloned().collect(),
            blocking: Vec::new(),
            topics,
            tasks,
        }
    }
}

fn add<C: Collector + Clone + 'static>(registry: &Registry, metric: C) -> prometheus::Result<C> {
    registry.register(Box::new(metric.clone())).map(|()| metric)
}

fn now() -> String {
    format!("{:.0}", jiff::Timestamp::now())
}
