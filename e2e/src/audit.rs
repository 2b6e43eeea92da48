//! The audited load. Correct clients publish, subscribe and reconnect while the test injects faults, and an auditor
//! checks everything that they saw. A client keeps its session state as the MQTT specification demands, so a message that
//! is lost, repeated or out of order is the broker's fault.
//!
//! A method fails when a wait exceeds its limit, or the auditor finds a violation. The error lists why the last connection
//! of each client ended.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

pub mod auditor;
mod client;
pub mod plan;
mod receiver;
mod report;
mod sender;
pub(crate) mod stream;
mod world;

pub use auditor::Verdict;
pub use plan::{Kind, Load, Plan};
pub use report::{Reconnects, Report};
pub use stream::Stream;

use crate::broker::{Broker, READY_LIMIT, get_json};
use crate::mosquitto::Endpoint;
use crate::outage::DEADLINE;
use crate::raw_client::RawClient;
use crate::wait::{until, until_ok};
use anyhow::{Context, Result, ensure};
use client::Client;
use plan::{Event, Profile};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_testkit::balance;
use tokio::task::JoinSet;
use world::{Journal, Stage, World};

/// Longer than the failover of a frozen HBase region server.
pub(crate) const LIMIT: Duration = Duration::from_secs(150);

/// A running load. Its clients stop when it is dropped.
pub struct Audit {
    world: Arc<World>,
    clients: JoinSet<()>,
}

impl Audit {
    /// Waits until all clients are connected and subscribed, and then starts to publish.
    pub async fn start(endpoints: Vec<Endpoint>, plan: impl Into<Plan>) -> Result<Self> {
        crate::usage::raise_descriptor_limit()?;
        let audit = Self::spawn(endpoints, plan.into(), Stage::Starting);
        audit.wait_for_clients("the start of the load", LIMIT, |_, client| client.has_started).await?;
        audit.begin_measurement();
        audit.begin_next_round();
        Ok(audit)
    }

    /// Like [`Self::start`], but the subscriptions race with the first messages.
    pub(crate) fn start_at_once(endpoints: Vec<Endpoint>, plan: Plan) -> Self {
        Self::spawn(endpoints, plan, Stage::Running)
    }

    fn spawn(endpoints: Vec<Endpoint>, plan: Plan, stage: Stage) -> Self {
        let world = Arc::new(World::new(endpoints, plan, stage));
        let clients = (0..world.plan.clients.len()).map(|index| Client::new(Arc::clone(&world), index).run());
        Self { clients: clients.collect(), world }
    }

    /// Starts the next round, and returns its number. It also resumes the load after [`Self::drain`].
    pub(crate) fn begin_next_round(&self) -> u32 {
        self.world.phase.send_modify(|phase| (phase.round, phase.stage) = (phase.round + 1, Stage::Running));
        self.world.phase.borrow().round
    }

    /// Discards the disconnects and pauses so far.
    pub(crate) fn begin_measurement(&self) {
        self.world.journal.lock().begin_measurement();
    }

    /// The clients leave and avoid a frozen broker, as their keep alive would make them.
    pub(crate) fn set_frozen(&self, broker: Option<usize>) {
        self.world.phase.send_modify(|phase| phase.frozen = broker);
    }

    /// Stops the clients without an audit.
    pub(crate) fn abort(&mut self) {
        self.clients.abort_all();
    }

    /// The messages that are acknowledged by now may be lost.
    pub fn forgive(&self) {
        self.world.journal.lock().auditor.forgive();
    }

    /// The number of acknowledged messages.
    pub fn acknowledged(&self) -> usize {
        self.world.journal.lock().acknowledged_by.iter().sum()
    }

    /// The number of messages that one broker has acknowledged. A publisher that is disconnected moves to the next broker.
    pub fn acknowledged_by(&self, broker: usize) -> usize {
        self.world.journal.lock().acknowledged_by[broker]
    }

    pub fn disconnects(&self) -> usize {
        self.world.journal.lock().disconnects.len()
    }

    pub(crate) fn count(&self, event: Event) -> u64 {
        self.world.counts.borrow()[event as usize]
    }

    /// The PUBACKs that subscribers had not sent when their connection closed. Each one requires a redelivery.
    pub(crate) fn withheld(&self) -> usize {
        self.world.journal.lock().withheld
    }

    /// For each sequence number of each stream, whether the message was acknowledged.
    pub(crate) fn sent(&self) -> BTreeMap<Stream, Vec<bool>> {
        self.world.journal.lock().auditor.sent().clone()
    }

    /// The longest time between two acknowledgments of one publisher in this measurement.
    pub(crate) fn longest_pause(&self) -> Duration {
        self.world.pauses(Kind::Publisher).pop().unwrap_or_default()
    }

    /// Returns as soon as `more` further events have happened.
    pub(crate) async fn wait_for_events(&self, event: Event, more: u64) {
        let goal = self.count(event) + more;
        drop(self.world.counts.subscribe().wait_for(|counts| counts[event as usize] >= goal).await);
    }

    /// Waits until `more` further messages are acknowledged.
    pub async fn wait_for_progress(&self, more: usize, limit: Duration) -> Result<()> {
        let goal = self.acknowledged() + more;
        self.wait_for("acknowledged publishes", limit, || Ok((self.acknowledged() >= goal).then_some(())))
            .await
    }

    /// Waits until every subscriber has received a new message of each of its publishers.
    pub async fn wait_for_flow(&self) -> Result<()> {
        self.wait_for_new_messages(DEADLINE, |client| client.kind() != Kind::Publisher).await
    }

    /// Waits until a new message of the publisher that started on broker `home` is acknowledged.
    pub async fn wait_for_acknowledgement(&self, home: usize) -> Result<()> {
        self.wait_for_new_messages(DEADLINE, |client| (client.home, client.kind()) == (home, Kind::Publisher))
            .await
    }

    /// Waits until a client of this kind that started on broker `home` has lost its connection.
    pub async fn wait_for_disconnect(&self, home: usize, kind: Kind) -> Result<()> {
        self.wait_for(&format!("a disconnect of the {kind:?} client of broker {home}"), DEADLINE, || {
            let Journal { disconnects, .. } = &*self.world.journal.lock();
            Ok(disconnects.iter().find(|one| (one.home, one.kind) == (home, kind)).map(drop))
        })
        .await
    }

    /// Waits for messages that are not sent yet. Each `selected` publisher needs an acknowledgment, and each `selected`
    /// subscriber a message of each of its publishers.
    pub(crate) async fn wait_for_new_messages(
        &self,
        limit: Duration,
        selected: impl Fn(&Profile) -> bool,
    ) -> Result<()> {
        let sent = self.sent();
        self.wait_for_clients("new messages", limit, |profile, client| {
            let is_new = |stream: &Stream, next: u64| next > sent.get(stream).map_or(0, Vec::len) as u64;
            let has_new = |publisher| {
                client
                    .next
                    .iter()
                    .any(|(stream, next)| stream.publisher == publisher && is_new(stream, *next))
            };
            !selected(profile) || profile.publishers().into_iter().all(has_new)
        })
        .await
    }

    /// Brings all subscribers online, and lets the publishers finish their round. Waits until all acknowledged messages
    /// have arrived. Returns false if nothing happens for `quiet` before that.
    pub(crate) async fn drain(&self, quiet: Duration) -> bool {
        self.world.phase.send_modify(|phase| phase.stage = Stage::Draining);
        let progress = || self.count(Event::Delivered) + self.count(Event::Acknowledged);
        let (mut seen, mut changed_at) = (progress(), Instant::now());
        while changed_at.elapsed() < quiet {
            if self.world.busy_publishers().is_empty() && self.world.journal.lock().auditor.missing() == 0 {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            if progress() != seen {
                (seen, changed_at) = (progress(), Instant::now());
            }
        }
        false
    }

    /// Passes the drops of all running brokers to the auditor. Call it after [`Self::drain`].
    pub(crate) async fn audit_drops(&self, broker: &Broker) -> Result<()> {
        let overview =
            until_ok("the overview", DEADLINE, || get_json(broker.admin(), "/v1/overview")).await?;
        self.world.journal.lock().auditor.record_drops(balance::drops(&overview));
        Ok(())
    }

    /// Passes the retained messages of each broker to the auditor. Call it after [`Self::drain`].
    pub(crate) async fn audit_retained(&self) -> Result<()> {
        let expected = self.world.journal.lock().auditor.retained();
        for (broker, endpoint) in self.world.endpoints.iter().enumerate() {
            let found =
                read_retained(endpoint, &expected).await.with_context(|| format!("broker {broker}"))?;
            self.world.journal.lock().auditor.record_all_retained(broker, &found);
        }
        Ok(())
    }

    /// Fails on any violation. A message that has not arrived counts as lost, so call it after [`Self::drain`].
    pub(crate) fn check(&mut self) -> Result<Verdict> {
        self.clients.try_join_next().transpose().context("a client has panicked")?;
        let verdict = self.world.verdict();
        let Verdict { violations, violations_more, .. } = &verdict;
        ensure!(violations.is_empty(), "{violations:#?} and {violations_more} more\n{}", self.last_errors());
        ensure!(verdict.due > 0, "no acknowledged message had a subscriber");
        Ok(verdict)
    }

    /// Stops publishing, and waits until every acknowledged message has arrived or none arrives for `quiet`. Fails on any
    /// violation.
    pub async fn finish(mut self, quiet: Duration) -> Result<Verdict> {
        self.drain(quiet).await;
        self.check()
    }

    /// Waits until messages flow, and then stops like [`Self::finish`]. The report lists the violations.
    pub async fn report(self) -> Result<Report> {
        self.wait_for_flow().await?;
        self.drain(DEADLINE).await;
        Ok(Report::of(&self.world))
    }

    /// Waits until every disconnected client has reconnected, and stops the clients.
    pub async fn reconnects(self, limit: Duration) -> Result<Reconnects> {
        self.wait_for("the reconnect of all clients", limit, || Ok(Reconnects::of(&self.world))).await
    }

    async fn wait_for_clients(
        &self,
        what: &str,
        limit: Duration,
        is_done: impl Fn(&Profile, &world::Observed) -> bool,
    ) -> Result<()> {
        self.wait_for(what, limit, || {
            let journal = self.world.journal.lock();
            let mut clients = self.world.plan.clients.iter().zip(&journal.clients);
            let late = clients.find(|(profile, client)| !is_done(profile, client));
            ensure!(late.is_none(), "{late:?}");
            Ok(Some(()))
        })
        .await
    }

    async fn wait_for<T>(
        &self,
        what: &str,
        limit: Duration,
        check: impl Fn() -> Result<Option<T>>,
    ) -> Result<T> {
        until(what, limit, async || check()).await.with_context(|| self.last_errors())
    }

    fn last_errors(&self) -> String {
        format!("the last errors of the clients: {:#?}", self.world.journal.lock().errors)
    }
}

/// The retained messages of the `expected` streams, or as many as arrive.
async fn read_retained(
    endpoint: &Endpoint,
    expected: &BTreeMap<Stream, u64>,
) -> Result<BTreeMap<Stream, u64>> {
    // CONNECT is refused while the client's partition group has no owner.
    let connect = async || RawClient::connect(endpoint, 5, "retained", true).await;
    let (mut reader, _) = until_ok("a connection", READY_LIMIT, connect).await?;
    ensure!(reader.subscribe("crash/#", 1).await? == 1, "SUBSCRIBE was refused");
    let mut found = BTreeMap::new();
    while found.len() < expected.len() {
        let next = reader.next_delivery().await;
        let Ok(message) = next.inspect_err(|error| println!("retained messages: {error:#}")) else { break };
        ensure!(message.retain, "a live message to {} although nobody publishes", message.topic);
        let stream = Stream::parse(&message.topic)?;
        // Publishers with lower numbers belong to an earlier load.
        if expected.keys().any(|own| own.publisher <= stream.publisher) {
            found.insert(stream, stream::sequence(&message.payload)?);
        }
    }
    Ok(found)
}
