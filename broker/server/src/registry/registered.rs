//! One connected client, as owners know it.

use super::memberships::Memberships;
use crate::mailbox::Mailbox;
use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_core::attach::{
    Acked, AttachRequest, ConnectionEpoch, Deliver, DeliveriesDone, QueueId, ReceiverId, SessionLifetime,
    SessionNumber,
};
use tidemill_core::partition::{Partition, PartitionGroup, QueueKind};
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
    /// Set when the connection is closed.
    pub closed: SetOnce<()>,
    /// Boxed to keep other connections small. Locked before the mailbox.
    pub(super) memberships: Mutex<Option<Box<Memberships>>>,
}

impl Registered {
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

    /// Whether the session outlives the connection.
    #[must_use]
    pub fn is_persistent(&self) -> bool {
        match self.request.lifetime {
            SessionLifetime::Clean => false,
            SessionLifetime::Persistent { .. } => true,
        }
    }
}
