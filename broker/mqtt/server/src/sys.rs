//! `$SYS`: the figures of this broker, under the topics that users of mosquitto know, and in a cluster also those of each
//! broker and their sums. Every broker publishes them to its own clients only; nothing of it is stored or forwarded.

mod cluster;
pub mod figures;
mod load;

use crate::router::Router;
use cluster::ClusterFigures;
use figures::{Figures, Payloads};
use futures::future::BoxFuture;
use load::Loads;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::config::Config;
use tidemill_core::member::MemberId;
use tidemill_core::topic::TopicName;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};

/// The way to the figures of the other brokers.
pub trait PeerFigures: Send + Sync + 'static {
    /// Offers `own` to the peers, and returns what each member offers, this one included; `None` for one that does not
    /// answer. Has its own time limit.
    fn exchange(&self, own: Figures) -> BoxFuture<'_, BTreeMap<MemberId, Option<Figures>>>;
}

/// Publishes the figures.
pub struct SysPublisher {
    router: Arc<Router>,
    peers: Option<Arc<dyn PeerFigures>>,
    started: Instant,
    last: Option<Instant>,
    loads: Loads,
}

impl SysPublisher {
    #[must_use]
    pub fn new(router: Arc<Router>, peers: Option<Arc<dyn PeerFigures>>) -> Self {
        Self { router, peers, started: Instant::now(), last: None, loads: Loads::default() }
    }

    /// Publishes at once and then every `mqtt.sysIntervalSecs`, until it is dropped. An interval of 0 clears the topics.
    pub async fn run(mut self, mut config: watch::Receiver<Arc<Config>>) {
        let (mut of_broker, mut of_cluster) = (Payloads::new(), Payloads::new());
        let mut cluster = ClusterFigures::default();
        let mut secs = config.borrow_and_update().mqtt.sys_interval_secs;
        let mut every = ticks(secs);
        loop {
            tokio::select! {
                _ = every.tick(), if secs > 0 => {
                    let own = self.measure();
                    self.publish_changes(&mut of_broker, own.payloads("$SYS/broker"));
                    if let Some(peers) = &self.peers {
                        cluster.handle_answers(peers.exchange(own).await);
                        self.publish_changes(&mut of_cluster, cluster.payloads());
                    }
                }
                changed = config.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let wanted = config.borrow_and_update().mqtt.sys_interval_secs;
                    if wanted != secs {
                        (secs, every) = (wanted, ticks(wanted));
                    }
                    if secs == 0 {
                        self.publish_changes(&mut of_broker, Payloads::new());
                        self.publish_changes(&mut of_cluster, Payloads::new());
                    }
                }
            }
        }
    }

    fn measure(&mut self) -> Figures {
        let now = Instant::now();
        let totals = self.router.metrics().totals();
        let elapsed = self.last.replace(now).map(|last| now.duration_since(last));
        self.loads.handle_totals(&totals, elapsed);
        Figures::new(&totals, &self.loads, now.duration_since(self.started).as_secs())
    }

    /// Publishes what differs from `retained`, and clears the topics that `current` does not have.
    fn publish_changes(&self, retained: &mut Payloads, current: Payloads) {
        let gone = retained.keys().filter(|topic| !current.contains_key(*topic));
        gone.for_each(|topic| self.publish(topic, ""));
        let changed = current.iter().filter(|(topic, payload)| retained.get(*topic) != Some(payload));
        changed.for_each(|(topic, payload)| self.publish(topic, payload));
        *retained = current;
    }

    fn publish(&self, topic: &str, payload: &str) {
        match TopicName::parse(topic.to_owned()) {
            Ok(topic) => self.router.publish_own(topic, payload.to_owned().into()),
            Err(error) => tracing::debug!(topic, %error, "skipping a $SYS value with an invalid topic"),
        }
    }
}

fn ticks(secs: u32) -> Interval {
    let mut every = tokio::time::interval(Duration::from_secs(secs.max(1).into()));
    every.set_missed_tick_behavior(MissedTickBehavior::Skip);
    every
}
