//! The clients and the auditor of the crash harness at a fixed rate, for tests that inject their own faults.

use super::cluster::audit_retained;
use super::plan::{Disaster, Event, Plan};
use super::world::{Stage, World};
use super::{seed, start_clients};
use crate::mosquitto::Endpoint;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

/// Longer than the failover of a frozen HBase region server.
pub(crate) const LIMIT: Duration = Duration::from_secs(150);
/// In each round, one publisher sends one message.
const ROUND: Duration = Duration::from_millis(20);
/// Each load has its own range of client numbers, so it shares no session and no topic with an earlier load.
const NUMBERS_PER_LOAD: u32 = 1_000;

pub(crate) struct SteadyLoad {
    world: Arc<World>,
    clients: JoinSet<()>,
    /// The task that starts the rounds. It is stopped during an audit.
    rounds: JoinSet<()>,
}

impl SteadyLoad {
    /// All subscriptions exist after the first [`Self::audit`].
    pub(crate) fn start(endpoints: Vec<Endpoint>) -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let disaster =
            Disaster::External { first_client: NEXT.fetch_add(NUMBERS_PER_LOAD, Ordering::Relaxed) };
        let world = Arc::new(World::new(endpoints, Plan { seed: seed()?, rounds: 0, disaster }));
        println!("TIDEMILL_CRASH_SEED={}", world.plan.seed);
        let mut load = Self { clients: start_clients(&world), world, rounds: JoinSet::new() };
        load.resume();
        Ok(load)
    }

    /// Audits all messages so far, and resumes the load. Returns the longest pause of a publisher since the last audit.
    pub(crate) async fn audit(&mut self) -> Result<Duration> {
        self.settle().await?;
        let pause = self.world.acknowledgments.lock().take_longest_pause();
        self.resume();
        self.wait_for_new_messages().await?;
        Ok(pause)
    }

    /// The last audit, which includes the retained messages.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        self.settle().await?;
        audit_retained(&self.world).await?;
        ensure!(self.world.verdict().due > 0, "no message had a subscriber");
        self.check()
    }

    /// Stops the clients without an audit.
    pub(crate) fn abort(&mut self) {
        self.clients.abort_all();
    }

    pub(crate) fn set_frozen(&self, broker: Option<usize>) {
        self.world.set_frozen(broker);
    }

    pub(crate) fn acknowledged_by(&self, broker: usize) -> u64 {
        self.world.acknowledgments.lock().by_broker.get(&broker).copied().unwrap_or(0)
    }

    pub(crate) fn delivered(&self) -> u64 {
        self.world.counts.borrow().of(Event::Delivered)
    }

    fn resume(&mut self) {
        let world = Arc::clone(&self.world);
        self.rounds.spawn(async move {
            loop {
                world.begin_next_round();
                tokio::time::sleep(ROUND).await;
            }
        });
    }

    /// Waits until each publisher has an acknowledgment of a message that it has not sent yet.
    async fn wait_for_new_messages(&self) -> Result<()> {
        let before: BTreeMap<_, _> =
            self.world.auditor.lock().sent().iter().map(|(stream, sent)| (*stream, sent.len())).collect();
        let acknowledged = until("new acknowledgments", LIMIT, || async {
            let auditor = self.world.auditor.lock();
            for publisher in self.world.plan.publishers() {
                let mut streams = auditor.sent().iter().filter(|(stream, _)| stream.publisher == publisher);
                let has_new =
                    streams.any(|(stream, sent)| sent[*before.get(stream).unwrap_or(&0)..].contains(&true));
                ensure!(has_new, "publisher {publisher} has none");
            }
            Ok(Some(()))
        });
        acknowledged.await.with_context(|| self.describe_errors())
    }

    async fn settle(&mut self) -> Result<()> {
        self.wait_for_new_messages().await?;
        self.rounds.shutdown().await;
        self.world.set_stage(Stage::Draining);
        let plan = &self.world.plan;
        let subscriptions: usize =
            plan.subscribers().map(|number| plan.subscriber(number).subscriptions.len()).sum();
        let complete = until("all subscriptions and deliveries", LIMIT, || async {
            let is_subscribed = self.world.counts.borrow().of(Event::Subscribed) >= subscriptions as u64;
            Ok((is_subscribed && self.world.is_idle() && self.world.auditor.lock().missing() == 0)
                .then_some(()))
        })
        .await;
        self.check().and(complete).with_context(|| self.describe_errors())
    }

    fn check(&mut self) -> Result<()> {
        self.clients.try_join_next().transpose().context("a client has panicked")?;
        let violations = self.world.verdict().violations;
        ensure!(violations.is_empty(), "{violations:?}");
        Ok(())
    }

    fn describe_errors(&self) -> String {
        format!("the last errors of the clients: {:#?}", self.world.last_errors())
    }
}
