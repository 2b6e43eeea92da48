//! What the clients do: they publish, change subscriptions, stop reading and reconnect at random times.

use super::profile::{Profile, RETAINED_FILTER, RETAINED_TOPICS, Role};
use super::{Client, Settings};
use crate::brokers::HUB;
use crate::history::{Change, ClientId, Ending, Options, Recorder};
use crate::requests::Requests;
use crate::routes::SHARED;
use crate::scenario::{Scenario, between, interval, pick};
use crate::workload::Topics;
use fastrand::Rng;
use futures::future::OptionFuture;
use std::time::Duration;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep, sleep_until};

const UNFINISHED_BURSTS_MAX: usize = 100;
/// The checker tries both outcomes of each change that has no response.
const UNANSWERED_CHANGES_MAX: usize = 6;
/// A connected queue holds ten times its limit, and retries can double a backlog.
const BACKLOG_FACTOR_MAX: usize = 4;
const SHORT_EXPIRIES_SECS: [Option<u32>; 5] = [Some(1), Some(3), Some(6), Some(12), None];
const MESSAGE_EXPIRIES_SECS: [Option<u32>; 6] = [Some(1), Some(3), Some(8), Some(3_600), None, None];
/// After the active time, a client can stay offline for this time. Its session must then have expired despite all faults.
const LAST_ABSENCE: Duration = Duration::from_secs(70);

#[derive(Debug, Clone, Copy)]
enum Action {
    Publish,
    Change,
    Leave,
    Pause,
}

pub(crate) struct Behavior {
    client: Client,
    profile: Profile,
    scenario: Scenario,
    recorder: Recorder,
    requests: Requests,
    /// The topics that a [`Role::Publisher`] must publish to now.
    due_topics: Option<Receiver<&'static str>>,
    random: Rng,
    /// After this time, the client only receives and repeats its publishes.
    active_until: Instant,
    broker: usize,
}

impl Behavior {
    pub(crate) fn new(
        id: ClientId,
        scenario: &Scenario,
        recorder: &Recorder,
        requests: &Requests,
        active_until: Instant,
        mut random: Rng,
    ) -> Self {
        let profile = Profile::new(id, scenario, &mut random);
        Self {
            client: Client::new(id, profile.settings, recorder.clone()),
            due_topics: (profile.role == Role::Publisher).then(|| requests.add_publisher()),
            profile,
            scenario: scenario.clone(),
            recorder: recorder.clone(),
            requests: requests.clone(),
            random,
            active_until,
            broker: 0,
        }
    }

    fn is_active(&self) -> bool {
        Instant::now() < self.active_until
    }

    pub(crate) async fn run(mut self) {
        loop {
            self.broker = self.random.usize(..self.scenario.deployment.brokers());
            if self.client.settings.ends_sessions {
                self.select_session();
            }
            if self.client.connect(if self.profile.role == Role::Remote { HUB } else { self.broker }).await {
                self.use_connection().await;
                if self.client.settings.ends_sessions && self.is_active() {
                    sleep(self.absence()).await;
                }
                if !self.scenario.absence_max.is_zero() && self.client.id % 2 == 1 && self.random.bool() {
                    let absence = self.scenario.absence_max.mul_f64(self.random.f64());
                    sleep_until(self.active_until.min(Instant::now() + absence)).await;
                }
            }
            let longest_ms = if self.is_active() && self.random.u8(..4) == 0 { 10_000 } else { 300 };
            sleep(between(&mut self.random, 1, longest_ms)).await;
        }
    }

    /// Selects the Clean Start flag and the Session Expiry Interval of the next CONNECT.
    fn select_session(&mut self) {
        let starts_clean = self.is_active() && self.random.u8(..4) == 0;
        let settings = &mut self.client.settings;
        settings.is_persistent = !starts_clean || settings.level == 5 && self.random.u8(..4) > 0;
        if settings.level == 5 {
            settings.clean_start = starts_clean;
            settings.short_expiry_secs = pick(&mut self.random, &SHORT_EXPIRIES_SECS);
        }
    }

    /// An additional time offline, which can be shorter or longer than the Session Expiry Interval.
    fn absence(&mut self) -> Duration {
        let expiry = Duration::from_secs(self.client.settings.short_expiry_secs.unwrap_or(0).into());
        let remaining = self.active_until.saturating_duration_since(Instant::now());
        match self.random.u8(..6) {
            0 if self.scenario.has_failures() && remaining < Duration::from_secs(15) => {
                remaining + LAST_ABSENCE
            }
            0 | 1 => expiry + Duration::from_secs(10).mul_f64(self.random.f64()),
            2 | 3 => expiry.mul_f64(self.random.f64()),
            _ => Duration::ZERO,
        }
    }

    async fn use_connection(&mut self) {
        if self.is_active() && self.random.f32() < self.scenario.sensor_share {
            // Like a sensor, it sends everything at once and does not wait for CONNACK.
            if let Some(topic) = self.profile.topics.last() {
                let qos = self.random.u8(..2);
                self.publish_one(topic, qos);
            }
            self.client.exchange(Instant::now()).await;
            self.client.end(Ending::Disconnect);
            return sleep(Duration::from_millis(self.random.u64(..150))).await;
        }
        while self.client.is_open() && !self.client.is_accepted() {
            self.client.exchange(Instant::now() + self.client.settings.patience).await;
        }
        while self.due_topics.as_mut().is_some_and(|topics| topics.try_recv().is_ok()) {}
        self.report_response();
        self.subscribe_at_start();
        let actions = self.mean_intervals();
        let mut times = actions.map(|(mean, _)| Instant::now() + interval(&mut self.random, mean));
        while self.client.is_open() && self.is_active() {
            let next = (0..times.len()).min_by_key(|index| times[*index]).expect("there are actions");
            self.exchange_until(times[next].min(self.active_until)).await;
            let (mean, action) = actions[next];
            if self.client.is_open() && self.is_active() {
                self.act(action).await;
            }
            times[next] = Instant::now() + interval(&mut self.random, mean);
        }
        if !self.is_active() {
            self.client.settings.ack_delay = Duration::ZERO;
        }
        self.exchange_until(Instant::now() + Duration::from_hours(1)).await;
    }

    fn mean_intervals(&self) -> [(Duration, Action); 4] {
        let Scenario { clients, bursts, burst_unit, messages_per_second, .. } = self.scenario;
        let burst = (bursts.iter().sum::<usize>() * burst_unit) as f64 / bursts.len() as f64;
        [
            (
                Duration::from_secs_f64(clients as f64 * burst / f64::from(messages_per_second)),
                Action::Publish,
            ),
            (self.scenario.change_interval, Action::Change),
            (self.scenario.connection_time, Action::Leave),
            (self.scenario.pause_interval, Action::Pause),
        ]
    }

    async fn act(&mut self, action: Action) {
        match action {
            Action::Publish => self.publish(),
            Action::Change => {
                self.announce().await;
                self.change_subscriptions();
            }
            Action::Leave if self.profile.role == Role::Publisher => {}
            Action::Leave => {
                self.announce().await;
                self.leave().await;
            }
            Action::Pause => self.pause(),
        }
    }

    /// Returns earlier if the connection ends.
    async fn exchange_until(&mut self, deadline: Instant) {
        while self.client.is_open() && Instant::now() < deadline {
            let unanswered = self.client.unanswered_changes();
            let due = OptionFuture::from(self.due_topics.as_mut().map(Receiver::recv));
            tokio::select! {
                biased;
                Some(Some(topic)) = due => {
                    let qos = pick(&mut self.random, self.profile.qos_levels);
                    self.publish_one(topic, qos);
                }
                () = self.client.exchange(deadline) => {}
            }
            if self.client.unanswered_changes() < unanswered {
                self.report_response();
            }
        }
    }

    /// Returns when the request is due.
    async fn announce(&mut self) {
        if let Role::Subscriber(topic) = self.profile.role {
            let lead = self.requests.announce(self.broker, topic, &mut self.random);
            self.exchange_until(Instant::now() + lead).await;
        }
    }

    fn report_response(&mut self) {
        if let Role::Subscriber(topic) = self.profile.role
            && self.client.is_open()
        {
            self.requests.report_response(topic, &mut self.random);
        }
    }

    /// Counts among the changes of all connections of this client.
    fn count_changes(&self, is_counted: impl Fn(&Change) -> bool) -> usize {
        let history = self.recorder.history();
        let own = history
            .changes
            .iter()
            .filter(|change| history.connections[change.connection].client == self.client.id);
        own.filter(|change| is_counted(change)).count()
    }

    /// Whether the session has a successful change of `filter`.
    fn is_confirmed(&self, filter: &str) -> bool {
        self.client.settings.is_persistent
            && self.count_changes(|change| change.filter == filter && change.is_confirmed()) > 0
    }

    fn can_change(&self) -> bool {
        !self.client.settings.is_persistent
            || self.count_changes(|change| change.response.is_none()) < UNANSWERED_CHANGES_MAX
    }

    fn subscribe_at_start(&mut self) {
        for (filter, qos) in self.profile.first_filters.clone() {
            if !self.is_confirmed(filter) && (self.can_change() || !self.is_active()) {
                self.client.change(filter, Some(Options { qos, no_local: false }));
            }
        }
        let is_due = match self.profile.role {
            // A new subscription would hide one that remains from the previous session.
            Role::Subscriber(_) if self.client.settings.ends_sessions => self.random.bool(),
            // Another change would hide the outcome of an interrupted one.
            Role::Subscriber(topic) => !self.is_confirmed(topic),
            Role::Ordinary | Role::Remote | Role::Publisher => {
                !self.client.settings.is_persistent || self.scenario.burst_unit == 1 && self.random.bool()
            }
        };
        if is_due && self.is_active() {
            self.change_subscriptions();
        }
    }

    fn publish(&mut self) {
        if self.profile.topics.is_empty() {
            return;
        }
        let Scenario { bursts, burst_unit, messages_max, .. } = self.scenario;
        let topic = pick(&mut self.random, &self.profile.topics);
        let qos = pick(&mut self.random, self.profile.qos_levels);
        for _ in 0..self.room_in(topic).min(burst_unit * pick(&mut self.random, bursts)) {
            if self.client.unfinished_publishes() < burst_unit * UNFINISHED_BURSTS_MAX
                && self.recorder.history().messages.len() < messages_max
            {
                self.publish_one(topic, qos);
            }
        }
    }

    fn publish_one(&mut self, topic: &'static str, qos: u8) {
        // The checker knows expiry only for the queues of sessions.
        let is_plain = topic != SHARED.topic && !RETAINED_TOPICS.contains(&topic);
        let can_expire = self.scenario.has_properties && self.client.settings.level == 5 && is_plain;
        let expiry_secs = can_expire.then(|| pick(&mut self.random, &MESSAGE_EXPIRIES_SECS)).flatten();
        self.client.publish(topic, qos, RETAINED_TOPICS.contains(&topic), expiry_secs);
    }

    /// The number of messages that the queue of the topic's only subscriber can still hold while it is connected.
    fn room_in(&self, topic: &str) -> usize {
        let Some(limit) = self.scenario.queue_limit.filter(|_| self.scenario.topics == Topics::Fixed) else {
            return usize::MAX;
        };
        let history = self.recorder.history();
        if !history.changes.iter().any(|change| change.filter == topic && change.is_confirmed()) {
            return 0;
        }
        let delivered = history.deliveries.iter().filter_map(|delivery| delivery.content.message());
        let newest = delivered.filter(|id| history.messages[*id].topic == topic).max();
        let later = &history.messages[newest.map_or(0, |id| id + 1)..];
        (BACKLOG_FACTOR_MAX * limit).saturating_sub(later.iter().filter(|later| later.topic == topic).count())
    }

    fn change_subscriptions(&mut self) {
        for _ in 0..pick(&mut self.random, &[1, 1, 1, 2]) {
            if self.profile.filters.is_empty() || !self.can_change() || self.client.unanswered_changes() >= 2
            {
                return;
            }
            let no_local = self.client.settings.level == 5 && self.random.f32() < self.profile.no_local_share;
            let filter = pick(&mut self.random, &self.profile.filters);
            let qos = pick(&mut self.random, self.profile.subscription_levels);
            self.client.change(filter, qos.map(|qos| Options { qos, no_local }));
        }
    }

    fn pause(&mut self) {
        if !self.profile.is_slow {
            return;
        }
        if self.random.bool() {
            self.client.pause_reading(between(&mut self.random, 100, 10_000));
        } else {
            self.client.pause_acknowledgments(between(&mut self.random, 2_000, 15_000));
        }
    }

    /// The connection often ends while the broker handles its last requests.
    async fn leave(&mut self) {
        let last = pick(&mut self.random, &[None, Some(Action::Change), Some(Action::Publish)]);
        for _ in 0..self.random.u8(1..=2) {
            match last {
                Some(Action::Change) if self.client.unanswered_changes() == 0 => self.change_subscriptions(),
                Some(Action::Publish) => self.publish(),
                Some(_) | None => break,
            }
            let wait = Duration::from_millis(pick(&mut self.random, &[0, 1, 5, 50]));
            self.exchange_until(Instant::now() + wait).await;
        }
        self.client.exchange(Instant::now()).await;
        self.client.end(pick(&mut self.random, &[Ending::Disconnect, Ending::Close, Ending::Abandon]));
    }
}

/// Connects to `broker` after all other activity, and subscribes to the retained messages.
pub(crate) async fn read_retained(id: ClientId, broker: usize, recorder: Recorder) {
    let patience = Duration::from_secs(15);
    let settings = Settings { level: 4, patience, ..Settings::default() };
    let mut client = Client::new(id, settings, recorder);
    loop {
        client.connect(broker).await;
        client.change(RETAINED_FILTER, Some(Options { qos: 1, no_local: false }));
        while client.is_open() {
            client.exchange(Instant::now() + patience).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
