//! One connected client, as owners know it.

use super::Origin;
use super::memberships::Memberships;
use crate::mailbox::{CloseReason, Mailbox};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use tidemill_auth::access::bans::{Bans, Subject};
use tidemill_core::attach::{
    Acked, AttachRequest, ConnectionEpoch, Deliver, DeliveriesDone, QueueId, ReceiverId, SessionLifetime,
    SessionNumber, StoredSubscription,
};
use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::{Partition, PartitionGroup, QueueKind};
use tidemill_core::session::state::Subscriptions;
use tidemill_diagnostics::events::Event;
use tokio::sync::SetOnce;

/// One connected client. The connection's task holds it and ends it.
#[derive(Debug)]
pub struct Registered {
    pub mailbox: Arc<Mailbox>,
    /// As granted; `clean_start` is false, because a re-attach resumes the session.
    pub request: AttachRequest,
    pub partition: Partition,
    /// The group whose owner has the session.
    pub group: PartitionGroup,
    pub session: SessionNumber,
    /// The name that the connection was granted with; every owner knows it by that.
    pub first: ConnectionEpoch,
    /// Changes when the group gets another owner.
    pub connection: Mutex<ConnectionEpoch>,
    /// Allocated at the first use, to keep idle connections small.
    pub(super) ending: LazyLock<Box<Ending>>,
    /// Boxed to keep other connections small. Locked before the mailbox.
    pub(super) memberships: Mutex<Option<Box<Memberships>>>,
    pub origin: Origin,
    pub accepted: Accepted,
    /// Only the connection's task may take another lock while it holds this one.
    pub(super) subscriptions: Mutex<AllSubscriptions>,
}

#[derive(Debug, Default)]
pub(super) struct Ending {
    /// From this time on, a newer connection of the client can be open.
    replaced_at: Mutex<Option<Instant>>,
    pub(super) closed: SetOnce<()>,
}

/// The values of CONNECT and CONNACK that only the admin API needs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Accepted {
    /// The time after [`AttachRequest::connect_time_ms`].
    pub delay_ms: u32,
    pub keep_alive_secs: u16,
    pub clean_start: bool,
    pub session_present: bool,
}

#[derive(Debug)]
pub(super) struct AllSubscriptions {
    topics: Subscriptions,
    #[expect(clippy::box_collection, reason = "keeps connections without streams small")]
    streams: Option<Box<Vec<StoredSubscription>>>,
}

impl Default for AllSubscriptions {
    fn default() -> Self {
        // A resumed session keeps its subscriptions even if the limit was lowered.
        Self { topics: Subscriptions::new(u32::MAX), streams: None }
    }
}

impl AllSubscriptions {
    fn streams(&self) -> &[StoredSubscription] {
        self.streams.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl Registered {
    /// Closes the connection with 0x8E. Its remaining packets take effect only before `replaced_at`.
    pub fn take_over(&self, replaced_at: Instant) {
        let mut earliest = self.ending.replaced_at.lock();
        *earliest = Some(earliest.map_or(replaced_at, |earlier| earlier.min(replaced_at)));
        drop(earliest);
        self.mailbox.close(CloseReason::Broker(ReasonCode::SESSION_TAKEN_OVER));
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.ending.replaced_at.lock().is_some_and(|time| time <= Instant::now())
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.ending.closed.initialized()
    }

    pub async fn closed(&self) {
        self.ending.closed.wait().await;
    }

    /// When the connection was accepted, in Unix milliseconds.
    #[must_use]
    pub fn accepted_ms(&self) -> u64 {
        self.request.connect_time_ms.map_or(0, u64::from) + u64::from(self.accepted.delay_ms)
    }

    /// Locks the ordinary and shared subscriptions.
    pub(crate) fn subscriptions(&self) -> MappedMutexGuard<'_, Subscriptions> {
        MutexGuard::map(self.subscriptions.lock(), |all| &mut all.topics)
    }

    pub(crate) fn set_streams(&self, streams: Vec<StoredSubscription>) {
        self.subscriptions.lock().streams = Some(Box::new(streams));
    }

    #[must_use]
    pub fn subscription_count(&self) -> usize {
        let all = self.subscriptions.lock();
        all.topics.len() + all.streams().len()
    }

    /// The ordinary, shared and stream subscriptions, sorted by target.
    #[must_use]
    pub fn list_subscriptions(&self) -> Vec<StoredSubscription> {
        let all = self.subscriptions.lock();
        let (topics, mut list) = (all.topics.clone(), all.streams().to_vec());
        drop(all);
        list.extend(topics.iter().filter_map(|(filter, _)| topics.get(filter)));
        list.extend(self.memberships.lock().iter().flat_map(|groups| groups.subscriptions()));
        list.sort_by(|a, b| a.target.cmp(&b.target));
        list
    }

    /// Identifies the connection in events. A later connection of the client ID has a higher number.
    #[must_use]
    pub fn number(&self) -> u64 {
        u64::from(self.first.owner.0) << 32 | u64::from(self.first.counter)
    }

    #[must_use]
    pub fn connected_event(&self) -> Event<&str> {
        Event::Connected {
            connection: self.number(),
            address: self.origin.address,
            listener: &self.origin.entrance.name,
            user: self.request.user.as_deref(),
            is_persistent: self.request.lifetime.expiry_secs() > 0,
            clean_start: self.accepted.clean_start,
            session_present: self.accepted.session_present,
        }
    }

    /// Identifies the connection as its current owner does.
    #[must_use]
    pub fn receiver_id(&self) -> ReceiverId {
        ReceiverId { client_id: self.request.client_id.clone(), connection: *self.connection.lock() }
    }

    /// The report to the owner of the session's queue; `None` if there is nothing to report.
    #[must_use]
    pub fn acked(&self, done: DeliveriesDone) -> Option<Acked> {
        (!done.is_empty()).then(|| Acked {
            receiver: self.receiver_id(),
            queue: QueueId {
                kind: QueueKind::Session,
                name: self.request.client_id.clone(),
                number: self.session,
            },
            partition: self.partition,
            done,
        })
    }

    /// Identifies the connection to the owners of its shared subscriptions.
    pub(super) fn member_id(&self) -> ReceiverId {
        ReceiverId { client_id: self.request.client_id.clone(), connection: self.first }
    }

    /// Whether `deliver` is for this connection. A new owner of the session gives the connection a new epoch, and may
    /// deliver under it before its answer to the re-attach has arrived. Only an owner gives out higher epochs, so the
    /// epoch is taken from the delivery.
    pub(super) fn is_meant_by(&self, deliver: &Deliver, attaching: u32) -> bool {
        let is_from_owner = deliver.queue.kind == QueueKind::Session && deliver.queue.number == self.session;
        let meant = deliver.receiver.connection;
        let mut connection = self.connection.lock();
        if attaching == 0 && is_from_owner && meant > *connection {
            *connection = meant;
        }
        *connection == meant
    }

    pub(crate) fn is_banned(&self, bans: &Bans) -> bool {
        let (client_id, user) = (&self.request.client_id, self.request.user.as_deref());
        bans.find(Subject { client_id, user, address: Some(self.origin.address) }).is_some()
    }

    /// MQTT does not allow the reason code Banned (0x8A) in DISCONNECT.
    pub fn close_if_banned(&self, bans: &Bans) {
        if self.is_banned(bans) {
            self.mailbox.close(CloseReason::Broker(ReasonCode::ADMINISTRATIVE_ACTION));
        }
    }

    /// Whether the session outlives the connection.
    #[must_use]
    pub fn is_persistent(&self) -> bool {
        match self.request.lifetime {
            SessionLifetime::Clean => false,
            SessionLifetime::Persistent { .. } => true,
        }
    }
}
