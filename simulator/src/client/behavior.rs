//! What the clients do: they publish, change subscriptions, stop reading and reconnect at random times.

use super::{Client, Settings};
use crate::brokers::HUB;
use crate::history::{Change, ClientId, Ending, Options, Recorder};
use crate::routes::{DOWNLINK, SHARED, STREAM, UPLINK};
use crate::scenario::{Scenario, between, interval, pick};
use fastrand::Rng;
use std::time::Duration;
use tokio::time::{Instant, sleep};

// Few topics and overlapping filters make conflicts frequent.
const TOPICS: [&str; 3] = ["a/1", "a/2", "b/1"];
const FILTERS: [&str; 5] = ["a/1", "a/2", "b/1", "a/#", "+/1"];
/// With large bursts, each persistent client starts with this subscription.
const BACKLOG_FILTER: &str = "a/#";
pub(crate) const RETAINED_TOPICS: [&str; 2] = ["retained/1", "retained/2"];
pub(crate) const RETAINED_FILTER: &str = "retained/#";

pub(crate) const WILL_FILTER: &str = "will/#";

const SUBSCRIPTION_LEVELS: [&[Option<u8>]; 4] = [
    &[None, Some(1)],
    &[Some(0), Some(1)],
    &[None, Some(0), Some(1), Some(2)],
    &[None, Some(1), Some(2), Some(2)],
];
const BURSTS: [usize; 8] = [1, 1, 1, 1, 2, 3, 7, 24];
const UNFINISHED_BURSTS_MAX: usize = 100;
/// The checker tries both outcomes of each change that has no response.
const UNANSWERED_CHANGES_MAX: usize = 6;
const PAUSE_INTERVAL: Duration = Duration::from_secs(15);

type Action = fn(&mut Behavior);

pub(crate) struct Behavior {
    client: Client,
    scenario: Scenario,
    recorder: Recorder,
    random: Rng,
    /// After this time, the client only receives and repeats its publishes.
    active_until: Instant,
    /// The filters that it subscribes to at QoS 1 and keeps.
    permanent_filters: Vec<&'static str>,
    is_remote: bool,
    topics: Vec<&'static str>,
    qos_levels: &'static [u8],
    /// With many subscriptions, one would hide the faults of another.
    filters: Vec<&'static str>,
    /// `None` stands for UNSUBSCRIBE.
    subscription_levels: &'static [Option<u8>],
    /// The share of its subscriptions that have the option No Local.
    no_local_share: f32,
    is_slow: bool,
}

impl Behavior {
    pub(crate) fn new(
        id: ClientId,
        scenario: &Scenario,
        recorder: &Recorder,
        active_until: Instant,
        mut random: Rng,
    ) -> Self {
        let (level, is_remote) = (pick(&mut random, &[3, 4, 4, 5, 5, 5, 5, 5]), id == scenario.clients);
        let settings = Settings {
            level,
            is_persistent: id == 0 || is_remote || random.u8(..3) > 0,
            receive_maximum: pick(&mut random, &[2, 10, 100, u16::MAX]),
            has_will: level == 5 && !is_remote && random.bool(),
            patience: Duration::from_secs(pick(&mut random, &[7, 15, 45])),
        };
        let mut is_member = || settings.is_persistent && random.u8(..3) == 0;
        let filters = [
            (id == 0, WILL_FILTER),
            (id == 0 && scenario.has_bridge, DOWNLINK.filter),
            (is_member(), SHARED.filter),
            (scenario.has_stream && (id == 0 || is_member()), STREAM.filter),
        ];
        let topics = [
            (true, SHARED.topic),
            (random.bool(), pick(&mut random, &RETAINED_TOPICS)),
            (scenario.has_stream, STREAM.topic),
            (scenario.has_bridge, UPLINK.topic),
        ];
        let selected = |choices: [(bool, &'static str); 4]| {
            choices.into_iter().filter(|(is, _)| *is).map(|(_, text)| text)
        };
        Self {
            client: Client::new(id, settings, recorder.clone()),
            scenario: scenario.clone(),
            recorder: recorder.clone(),
            active_until,
            permanent_filters: if is_remote { vec![UPLINK.filter] } else { selected(filters).collect() },
            is_remote,
            topics: if is_remote {
                vec![DOWNLINK.topic]
            } else {
                selected(topics).chain(TOPICS).chain(TOPICS).collect()
            },
            qos_levels: pick(&mut random, &[&[1][..], &[0, 1], &[0, 1, 1, 2], &[1, 2]]),
            filters: (0..pick(&mut random, &[1, 1, 2, 2, 3, 6]))
                .map(|_| pick(&mut random, &FILTERS))
                .collect(),
            subscription_levels: pick(&mut random, &SUBSCRIPTION_LEVELS),
            no_local_share: match random.u8(..32) {
                0 => 0.5,
                1..8 => 1.0,
                _ => 0.0,
            },
            is_slow: random.u8(..3) == 0,
            random,
        }
    }

    fn is_active(&self) -> bool {
        Instant::now() < self.active_until
    }

    pub(crate) async fn run(mut self) {
        loop {
            let broker = self.random.usize(..self.scenario.deployment.brokers());
            if self.client.connect(if self.is_remote { HUB } else { broker }).await {
                self.use_connection().await;
            }
            let longest_ms = if self.is_active() && self.random.u8(..4) == 0 { 10_000 } else { 300 };
            sleep(between(&mut self.random, 1, longest_ms)).await;
        }
    }

    async fn use_connection(&mut self) {
        if self.is_active() && self.random.u8(..8) == 0 {
            // Like a sensor, it sends everything at once and does not wait for CONNACK.
            self.client.publish(self.topics.last().expect("it has topics"), self.random.u8(..2), false);
            self.client.exchange(Instant::now()).await;
            return self.client.end(Ending::Disconnect);
        }
        while self.client.is_open() && !self.client.is_accepted() {
            self.client.exchange(Instant::now() + self.client.settings.patience).await;
        }
        self.subscribe_at_start();
        let clients = self.scenario.clients as f64;
        let burst = (BURSTS.iter().sum::<usize>() * self.scenario.burst_unit) as f64 / BURSTS.len() as f64;
        let burst_interval =
            Duration::from_secs_f64(clients * burst / f64::from(self.scenario.messages_per_second));
        let actions: [(Duration, Action); _] = [
            (burst_interval, Self::publish),
            (self.scenario.change_interval, Self::change_subscriptions),
            (self.scenario.connection_time, Self::leave),
            (PAUSE_INTERVAL, Self::pause),
        ];
        let mut times = actions.map(|(mean, _)| Instant::now() + interval(&mut self.random, mean));
        while self.client.is_open() {
            let next = (0..times.len()).min_by_key(|index| times[*index]).expect("there are actions");
            if Instant::now() < times[next] {
                self.client.exchange(times[next]).await;
                continue;
            }
            let (mean, act) = actions[next];
            if self.is_active() {
                act(self);
            }
            let pause =
                if self.is_active() { interval(&mut self.random, mean) } else { Duration::from_hours(1) };
            times[next] = Instant::now() + pause;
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

    fn is_confirmed(&self, filter: &str) -> bool {
        self.count_changes(|change| {
            change.filter == filter && change.response.is_some_and(|(_, code)| code < Some(0x80))
        }) > 0
    }

    fn subscribe_at_start(&mut self) {
        for filter in self.permanent_filters.clone() {
            if !self.is_confirmed(filter) {
                self.client.change(filter, Some(Options { qos: 1, no_local: false }));
            }
        }
        if self.scenario.burst_unit > 1 && self.client.settings.is_persistent {
            if !self.is_confirmed(BACKLOG_FILTER) {
                self.client.change(BACKLOG_FILTER, Some(Options { qos: 1, no_local: false }));
            }
        } else if self.is_active() && (!self.client.settings.is_persistent || self.random.bool()) {
            self.change_subscriptions();
        }
    }

    fn publish(&mut self) {
        let (topic, qos) = (pick(&mut self.random, &self.topics), pick(&mut self.random, self.qos_levels));
        let Scenario { burst_unit, messages_max, .. } = self.scenario;
        for _ in 0..burst_unit * pick(&mut self.random, &BURSTS) {
            if self.client.unfinished_publishes() < burst_unit * UNFINISHED_BURSTS_MAX
                && self.recorder.history().messages.len() < messages_max
            {
                self.client.publish(topic, qos, RETAINED_TOPICS.contains(&topic));
            }
        }
    }

    fn change_subscriptions(&mut self) {
        for _ in 0..pick(&mut self.random, &[1, 1, 1, 2]) {
            let is_limited = self.client.settings.is_persistent
                && self.count_changes(|change| change.response.is_none()) >= UNANSWERED_CHANGES_MAX;
            if is_limited || self.is_remote || self.client.unanswered_changes() >= 2 {
                return;
            }
            let no_local = self.client.settings.level == 5 && self.random.f32() < self.no_local_share;
            let (filter, qos) =
                (pick(&mut self.random, &self.filters), pick(&mut self.random, self.subscription_levels));
            self.client.change(filter, qos.map(|qos| Options { qos, no_local }));
        }
    }

    fn pause(&mut self) {
        if self.is_slow {
            self.client.pause_reading(between(&mut self.random, 100, 10_000));
        }
    }

    fn leave(&mut self) {
        if self.random.u8(..4) == 0 {
            self.change_subscriptions();
        }
        self.client.end(pick(&mut self.random, &[Ending::Disconnect, Ending::Close, Ending::Abandon]));
    }
}

/// Connects to `broker` after all other activity, and subscribes to the retained messages.
pub(crate) async fn read_retained(id: ClientId, broker: usize, recorder: Recorder) {
    let patience = Duration::from_secs(15);
    let settings = Settings { level: 4, is_persistent: false, receive_maximum: 0, has_will: false, patience };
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
