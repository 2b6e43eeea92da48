//! Which clients are connected here, and the host's side of the calls between hosts and owners.

mod listing;
mod memberships;
mod origin;
mod registered;
mod slot;

pub use listing::Listing;
pub use memberships::MemberTerms;
pub use origin::{ListenerInfo, Origin};
pub use registered::{Accepted, Registered};

use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use bytestring::ByteString;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use slot::Slots;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

use tidemill_cluster_api::OwnerSide;
use tidemill_core::attach::{
    Acked, AttachGrant, AttachRequest, Attachment, ConnectionEpoch, Deliver, DeliveriesDone, Detach,
    OwnerError, OwnerNotice, Release,
};
use tidemill_core::member::Member;
use tidemill_core::packet::{Answer, ReasonCode};
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning, QueueKind};
use tidemill_core::timeouts::{CONNECTION_SETTLE, HOST_TAKEOVER};
use tidemill_metrics::{DropReason, Metrics};
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::timeout::within_running_time;

/// The least number of shards. Each partition group has the same number of them.
const SHARDS_MIN: usize = 64;

/// The connections of this broker by client id. Share it behind an `Arc`.
pub struct Registry {
    own: Member,
    partitioning: Partitioning,
    metrics: Metrics,
    hasher: RandomState,
    /// Ordered by partition group, so that a re-attach visits only the connections of its group.
    shards: Vec<Mutex<Slots>>,
    shards_per_group: usize,
    owner: OnceLock<Arc<dyn OwnerSide>>,
    /// Numbers the changes of members of shared subscriptions.
    members_version: AtomicU64,
    started_ms: u64,
    on_rollback: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// A client id whose attach is under way. Dropping it without [`Attaching::complete`] leaves no trace.
#[derive(Debug)]
pub struct Attaching {
    registry: Arc<Registry>,
    client_id: ByteString,
    partition: Partition,
    group: PartitionGroup,
    is_completed: bool,
}

/// The connection was taken over before it had begun. It closes with 0x8E.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection was taken over while attaching to its session")]
pub struct TakenOver;

impl Registry {
    #[must_use]
    pub fn new(own: Member, partitioning: Partitioning, metrics: Metrics) -> Self {
        let groups = partitioning.groups().count();
        let shards_per_group = SHARDS_MIN.div_ceil(groups);
        let shards = (0..groups * shards_per_group).map(|_| Mutex::new(Slots::default())).collect();
        Self {
            own,
            partitioning,
            metrics,
            hasher: RandomState::new(),
            shards,
            shards_per_group,
            owner: OnceLock::new(),
            members_version: AtomicU64::new(0),
            started_ms: unix_ms(),
            on_rollback: OnceLock::new(),
        }
    }

    /// Sets the owner that this host reports to. Once, before the first client.
    pub fn connect(&self, owner: Arc<dyn OwnerSide>) {
        let is_first = self.owner.set(owner).is_ok();
        debug_assert!(is_first, "a registry is connected once");
    }

    /// Announces that `client_id` is about to attach, so that deliveries and takeovers that arrive before the grant are
    /// not lost.
    #[must_use]
    pub fn begin(self: &Arc<Self>, client_id: &ByteString) -> Attaching {
        self.shard(client_id).lock().attaching.entry(client_id.clone()).or_default().count += 1;
        let partition = self.partitioning.partition_of(QueueKind::Session, client_id);
        Attaching {
            registry: Arc::clone(self),
            client_id: client_id.clone(),
            partition,
            group: self.partitioning.group_of(partition),
            is_completed: false,
        }
    }

    /// The connection of `client_id`, if it is here.
    #[must_use]
    pub fn find(&self, client_id: &str) -> Option<Arc<Registered>> {
        self.shard(client_id).lock().current(client_id)
    }

    /// Every connection, in no particular order.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Registered>> {
        connections_in(&self.shards)
    }

    /// Removes a connection that has ended, unless a newer one has taken its place.
    pub fn end(&self, registered: &Arc<Registered>) {
        self.shard(&registered.request.client_id).lock().remove(registered);
        // Only the first call sets it.
        let _ = registered.ending.closed.set(());
    }

    /// Closes the connections of throttled publishers. Completes when they have routed their remaining QoS 0 messages.
    pub async fn close_throttled(&self, reason: ReasonCode) {
        let (mut throttled, now_ms) = (self.all(), unix_ms());
        throttled.retain(|registered| registered.mailbox.throttled_by(now_ms).is_some());
        for registered in &throttled {
            registered.mailbox.close(CloseReason::Broker(reason));
        }
        for registered in &throttled {
            registered.closed().await;
        }
    }

    /// Asks every connection to end.
    pub fn close_all(&self, reason: ReasonCode) {
        for registered in self.all() {
            registered.mailbox.close(CloseReason::Broker(reason));
        }
    }

    /// The client ids in `group` whose attach is under way.
    #[must_use]
    pub fn attaching(&self, group: PartitionGroup) -> Vec<ByteString> {
        let of_shard =
            |shard: &Mutex<Slots>| -> Vec<ByteString> { shard.lock().attaching.keys().cloned().collect() };
        self.shards_of(group).iter().flat_map(of_shard).collect()
    }

    /// All attachments of this host in `group`, for its new owner.
    #[must_use]
    pub fn attachments(&self, group: PartitionGroup) -> Vec<Attachment> {
        connections_in(self.shards_of(group))
            .into_iter()
            .map(|registered| {
                let (in_flight, done) = registered.mailbox.offsets();
                Attachment {
                    request: registered.request.clone(),
                    session: registered.session,
                    first: registered.first,
                    connection: *registered.connection.lock(),
                    done,
                    in_flight,
                }
            })
            .collect()
    }

    /// Handles a new owner's answer to one re-attach. A connection that the owner refuses is closed. If it has ended in
    /// the meantime, the owner is told so again.
    pub fn reattached(
        &self,
        group: PartitionGroup,
        told: &Attachment,
        answer: Result<ConnectionEpoch, OwnerError>,
    ) {
        let client_id = &told.request.client_id;
        let current = self.find(client_id).filter(|current| current.first == told.first);
        match (current, answer) {
            (Some(registered), Ok(connection)) => {
                *registered.connection.lock() = connection;
                self.report(group, registered.acked(registered.mailbox.done_since(&told.in_flight)));
            }
            (Some(registered), Err(error)) => {
                tracing::info!(%client_id, %error, "cannot re-attach the session; closing connection");
                registered.mailbox.close(CloseReason::Broker(error.reason(Answer::Disconnect)));
            }
            (None, Ok(_)) => {
                self.tell(group, OwnerNotice::Detach(Detach::unbegun(client_id.clone(), told.first)))
            }
            (None, Err(_)) => {}
        }
    }

    /// Delivers messages to a session that is connected here, or attaching.
    pub fn deliver(&self, mut deliver: Deliver) {
        if deliver.queue.kind == QueueKind::SharedGroup {
            return self.deliver_to_member(deliver);
        }
        let others = std::mem::take(&mut deliver.others);
        self.deliver_to_session(&deliver);
        for (receiver, number) in others {
            (deliver.queue.name, deliver.queue.number) = (receiver.client_id.clone(), number);
            deliver.receiver = receiver;
            self.deliver_to_session(&deliver);
        }
    }

    fn deliver_to_session(&self, deliver: &Deliver) {
        let client_id = &deliver.receiver.client_id;
        let mut slots = self.shard(client_id).lock();
        match (slots.current(client_id), slots.attaching.get_mut(client_id)) {
            (Some(registered), attaches)
                if registered.is_meant_by(deliver, attaches.as_ref().map_or(0, |all| all.count)) =>
            {
                drop(slots);
                self.report(registered.group, self.pass_to_mailbox(&registered, deliver));
                // Its groups may go by its load.
                self.serve_member(&registered);
            }
            // A QoS 0 message is not kept for a client that has no CONNACK yet.
            (_, Some(attaches)) if !deliver.is_qos_0() => attaches.push_early(deliver.clone()),
            _ => self.metrics.count_drop(DropReason::NoConnection),
        }
    }

    /// Sends the PUBRELs of PUBRECs that the owner has stored.
    pub fn release(&self, release: Release) {
        // Only the current connection: a newer one learns it from its grant. A new owner may use its new
        // epoch before the answer to the re-attach has arrived.
        let current = self.find(&release.receiver.client_id);
        let current = current.filter(|one| *one.connection.lock() <= release.receiver.connection);
        if let Some(registered) = current {
            let mut batch = WriteBatch::begin(&self.metrics);
            let completed = registered.mailbox.release_stored(&release.packet_ids, &mut batch);
            batch.finish();
            self.report(
                registered.group,
                registered.acked(DeliveriesDone { completed, ..DeliveriesDone::default() }),
            );
        }
    }

    /// Closes the connection that a newer one replaced (0x8E). Completes when it is closed, or after 6 s.
    pub fn take_over(&self, client_id: &str, connection: ConnectionEpoch) -> BoxFuture<'static, ()> {
        let mut slots = self.shard(client_id).lock();
        if let Some(attaches) = slots.attaching.get_mut(client_id) {
            attaches.revoke(connection);
        }
        let current = slots.current(client_id).filter(|current| current.first <= connection);
        drop(slots);
        let Some(registered) = current else { return futures::future::ready(()).boxed() };
        registered.take_over(Instant::now() + CONNECTION_SETTLE);
        async move {
            if within_running_time(HOST_TAKEOVER, registered.closed()).await.is_none() {
                tracing::warn!(
                    client_id = %registered.request.client_id,
                    "connection is slow to close after a session takeover"
                );
            }
        }
        .boxed()
    }

    fn shard(&self, client_id: &str) -> &Mutex<Slots> {
        let number =
            usize::try_from(self.hasher.hash_one(client_id) >> 32).unwrap_or(0) % self.shards_per_group;
        &self.shards_of(self.partitioning.group_of_client(client_id))[number]
    }

    fn shards_of(&self, group: PartitionGroup) -> &[Mutex<Slots>] {
        self.shards.chunks(self.shards_per_group).nth(group.0.into()).unwrap_or_default()
    }

    /// Puts deliveries into the client's mailbox. Returns those that are already finished, to be reported to the owner.
    fn pass_to_mailbox(&self, registered: &Registered, deliver: &Deliver) -> Option<Acked> {
        let mut batch = WriteBatch::begin(&self.metrics);
        let done = registered.mailbox.deliver_queue(&deliver.deliveries, &mut batch);
        batch.finish_with_round();
        if done.is_none() {
            self.report_rollback(deliver.partition);
        }
        registered.acked(done?)
    }

    /// Sets the function to call when a connection receives two different messages with one offset.
    pub fn on_rollback(&self, report: impl Fn() + Send + Sync + 'static) {
        self.on_rollback.get_or_init(|| Box::new(report));
    }

    #[cold]
    fn report_rollback(&self, partition: Partition) {
        if let Some(left_out) = self.metrics.access().take_line("rollback") {
            tracing::error!(
                partition = partition.0,
                left_out,
                "message log lost delivered records; closing connections"
            );
        }
        if let Some(report) = self.on_rollback.get() {
            report();
        }
    }

    fn report(&self, group: PartitionGroup, acked: impl IntoIterator<Item = Acked>) {
        acked.into_iter().for_each(|acked| self.tell(group, OwnerNotice::Acked(acked)));
    }

    fn tell(&self, group: PartitionGroup, notice: OwnerNotice) {
        if let Some(owner) = self.owner.get() {
            owner.tell(group, notice);
        }
    }
}

fn connections_in(shards: &[Mutex<Slots>]) -> Vec<Arc<Registered>> {
    let current = |slots: &Slots| slots.connections().cloned().collect();
    shards.iter().flat_map(|shard| -> Vec<_> { current(&shard.lock()) }).collect()
}

impl Attaching {
    #[must_use]
    pub fn group(&self) -> PartitionGroup {
        self.group
    }

    /// Registers the connection that the owner has granted, and hands over deliveries that arrived before the grant.
    ///
    /// # Errors
    ///
    /// [`TakenOver`] if a takeover arrived before the grant.
    pub fn complete(
        mut self,
        mailbox: Arc<Mailbox>,
        request: AttachRequest,
        grant: &AttachGrant,
        origin: Origin,
        accepted: Accepted,
    ) -> Result<Arc<Registered>, TakenOver> {
        let registered = Arc::new(Registered {
            mailbox,
            request: AttachRequest { clean_start: false, ..request },
            partition: self.partition,
            group: self.group,
            session: grant.session,
            first: grant.connection,
            memberships: Mutex::new(None),
            connection: Mutex::new(grant.connection),
            ending: LazyLock::default(),
            origin,
            accepted,
            subscriptions: Mutex::default(),
        });
        self.is_completed = true;
        let registry = Arc::clone(&self.registry);
        let mut slots = registry.shard(&self.client_id).lock();
        let attaches = slots.attaching.get_mut(&self.client_id).expect("`begin` has counted this attach");
        if attaches.is_revoked(grant.connection) {
            slots.end_attach(&self.client_id);
            return Err(TakenOver);
        }
        registry.metrics.diagnostics().record_event(
            &self.client_id,
            registered.accepted_ms(),
            registered.connected_event(),
        );
        let early = attaches.take_early(grant.connection);
        slots.end_attach(&self.client_id);
        let former = slots.replace(Arc::clone(&registered));
        // Under the lock, so that no later delivery overtakes an early one.
        let acked: Vec<_> =
            early.iter().filter_map(|deliver| registry.pass_to_mailbox(&registered, deliver)).collect();
        drop(slots);
        registry.report(registered.group, acked);
        if let Some(former) = former {
            former.take_over(Instant::now());
        }
        Ok(registered)
    }
}

impl Drop for Attaching {
    fn drop(&mut self) {
        if self.is_completed {
            return;
        }
        self.registry.shard(&self.client_id).lock().end_attach(&self.client_id);
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Registry").field("own", &self.own).finish_non_exhaustive()
    }
}
