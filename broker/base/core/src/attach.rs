//! The messages between hosts and owners: attach, detach, subscribe, deliver and acknowledge. Within one broker, they
//! are passed in memory. Between brokers, they are sent as frames.

pub mod call;
pub mod group;

use crate::member::{Member, OwnerEpoch};
use crate::message::Message;
use crate::packet::{Answer, PacketId, QoS, ReasonCode, SubscriptionOptions, Version, Will};
use crate::partition::{Offset, Partition, QueueKind};
use crate::session::in_flight::{InFlight, IncomingPublish};
use crate::topic::{SubscriptionTarget, TopicFilter};
use bytestring::ByteString;
use group::{GroupLeave, GroupMember, HostMembers};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Numbers the sessions of a client id in increasing order: `owner epoch << 32 | counter`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionNumber(pub u64);

impl SessionNumber {
    /// The `counter`-th session number that the owner of `epoch` gives.
    #[must_use]
    pub fn new(epoch: OwnerEpoch, counter: u32) -> Self {
        Self(u64::from(epoch.0) << 32 | u64::from(counter))
    }
}

/// Identifies one connection among all that a client id has had; the highest wins. The owner assigns it at attach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectionEpoch {
    pub owner: OwnerEpoch,
    /// Counts the connections that this owner has granted.
    pub counter: u32,
}

/// Identifies one link between an owner and a host. The frames of one link arrive in order, until it breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkNumber(pub u64);

impl LinkNumber {
    /// The owner and the host are the same broker.
    pub const LOCAL: Self = Self(0);
}

/// One queue per persistent session, durable shared group or stream consumer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId {
    pub kind: QueueKind,
    /// Client id or group name.
    pub name: ByteString,
    /// Distinguishes this session from earlier ones of the same name.
    pub number: SessionNumber,
}

/// One connection of a client, for example a receiver of a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReceiverId {
    /// Never empty.
    pub client_id: ByteString,
    pub connection: ConnectionEpoch,
}

/// Whether a session outlives its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionLifetime {
    /// Ends with the connection; has no queue.
    Clean,
    /// Outlives it by `expiry_secs`, or forever if that is `u32::MAX`; has a queue.
    Persistent { expiry_secs: u32 },
}

impl SessionLifetime {
    #[must_use]
    pub fn expiry_secs(self) -> u32 {
        match self {
            Self::Clean => 0,
            Self::Persistent { expiry_secs } => expiry_secs,
        }
    }
}

/// Asks the owner of a client id to let a connection in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Never empty.
    #[serde(deserialize_with = "crate::serialization::client_id")]
    pub client_id: ByteString,
    pub host: Member,
    pub version: Version,
    pub clean_start: bool,
    pub lifetime: SessionLifetime,
    /// The client's receive maximum, which bounds the QoS > 0 deliveries in flight.
    pub window: u16,
    /// The authenticated user, to whom the session belongs.
    pub user: Option<ByteString>,
    /// By the host's clock, and the same in each retry. It becomes the creation time of a new session.
    pub connect_time_ms: Option<std::num::NonZeroU64>,
    /// The owner publishes it.
    pub will: Option<Box<Will>>,
    /// Set if the connection has client events.
    #[serde(default, with = "crate::serialization::optional_arc")]
    pub identity: Option<Arc<ClientIdentity>>,
}

/// What client events say about a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientIdentity {
    pub username: Option<ByteString>,
    pub address: ByteString,
}

/// The owner has let the connection in. Every older connection of the client id is closed, or its host is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachGrant {
    pub session: SessionNumber,
    pub connection: ConnectionEpoch,
    /// Whether the owner had the session. Its routes are in place.
    pub session_present: bool,
    /// Subscriptions of a resumed session: plain ones in filter order, then shared ones.
    pub subscriptions: Vec<StoredSubscription>,
    /// The subscriptions to streams of a session that this one replaces. The host deletes their consumers.
    pub discarded: Vec<StoredSubscription>,
    /// What a resumed session has in flight, as far as the owner knows. Other open deliveries are sent as new ones,
    /// with packet ids from 1.
    pub in_flight: Option<Box<InFlight>>,
    /// The owner has not loaded the state, so the host must report this [`CleanStart`] to later owners.
    pub is_unstored: bool,
    /// The resumed session is empty and not older than the CONNECT. After a retry, an earlier attempt has created it.
    pub may_be_new: bool,
}

/// A clean start whose deletion of the previous session may not be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanStart {
    pub client_id: ByteString,
    pub user: Option<ByteString>,
    /// A session with a later connection is not affected.
    pub connection: ConnectionEpoch,
}

/// A subscription as the owner stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSubscription {
    /// A shared subscription is stored with the session, but its messages come from the group.
    pub target: SubscriptionTarget,
    pub options: SubscriptionOptions,
    /// 5.0 subscription identifier.
    pub identifier: Option<u32>,
}

/// Why the owner did not fulfil a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OwnerError {
    /// Nobody owns the group at the moment, or its owner, log or state is unavailable. Answer 0x88 (3.x: 3).
    #[error("the session owner for this client ID is unavailable")]
    Unavailable,
    /// The session belongs to another user. Answer 0x87 (3.x: 5).
    #[error("the session belongs to another user")]
    NotAuthorized,
    /// A newer connection has replaced this one, which must be closed with 0x8E.
    #[error("the connection was taken over")]
    TakenOver,
    /// A limit is reached. Answer 0x97.
    #[error("quota exceeded")]
    QuotaExceeded,
}

impl OwnerError {
    /// The reason code by which `answer` tells a client of it.
    #[must_use]
    pub fn reason(self, answer: Answer) -> ReasonCode {
        match (self, answer) {
            (Self::NotAuthorized, _) => ReasonCode::NOT_AUTHORIZED,
            (Self::QuotaExceeded, _) => ReasonCode::QUOTA_EXCEEDED,
            (Self::Unavailable, Answer::ConnAck) => ReasonCode::SERVER_UNAVAILABLE,
            (Self::TakenOver, Answer::ConnAck) => ReasonCode::SERVER_BUSY,
            (Self::TakenOver, Answer::Disconnect) => ReasonCode::SESSION_TAKEN_OVER,
            (Self::Unavailable, Answer::Publish | Answer::SubAck | Answer::Disconnect)
            | (Self::TakenOver, Answer::Publish | Answer::SubAck) => ReasonCode::UNSPECIFIED_ERROR,
        }
    }
}

/// A connection as its host knows it, reported to a new owner of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// As at attach, except that `clean_start` is false.
    pub request: AttachRequest,
    pub session: SessionNumber,
    /// As it was granted. Hosts name a connection so, whoever the owner is.
    pub first: ConnectionEpoch,
    /// As assigned by the former owner.
    pub connection: ConnectionEpoch,
    /// Offsets that the client has finished, if the report to the former owner may not be durable.
    pub done: Vec<Offset>,
    /// Offsets in flight at the client, which must not be delivered again.
    pub in_flight: Vec<Offset>,
}

/// All connections that a host has in a group, reported to the owner of the group. A connection that is missing here
/// and was granted up to `granted` has ended, even if its [`Detach`] was lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostAttachments {
    pub attached: Vec<Attachment>,
    /// Client ids whose attach was under way before `attached` was listed, or whose end is still being reported.
    pub attaching: Vec<ByteString>,
    /// The highest connection epoch of the group that the host had been granted before it listed `attaching`; `None` if
    /// it knows of none.
    pub granted: Option<ConnectionEpoch>,
    pub members: HostMembers,
    pub clean_starts: Vec<CleanStart>,
    /// The closed connections whose will is due, each with the session expiry of its DISCONNECT.
    pub due_wills: Vec<(ReceiverId, Option<u32>)>,
}

/// Reports that a connection has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detach {
    pub client_id: ByteString,
    /// The owner ignores the report if it knows a newer connection.
    pub connection: ConnectionEpoch,
    /// The session expiry of a 5.0 DISCONNECT, if it changes that of CONNECT; 0 whenever the session ends with the connection.
    pub session_expiry_secs: Option<u32>,
    /// What a persistent session has in flight. `None` if the connection never began: what was granted to it still
    /// holds.
    pub in_flight: Option<Box<InFlight>>,
    pub will: WillOutcome,
    /// The client sent no DISCONNECT, so it may reconnect soon.
    pub is_interrupted: bool,
    /// Set if the connection has client events.
    pub reason: Option<ByteString>,
}

impl Detach {
    /// The end of a connection that was granted but never began.
    #[must_use]
    pub fn unbegun(client_id: ByteString, connection: ConnectionEpoch) -> Self {
        Self {
            client_id,
            connection,
            session_expiry_secs: None,
            in_flight: None,
            will: WillOutcome::Over,
            is_interrupted: true,
            reason: None,
        }
    }
}

/// What happens to the will of a connection that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum WillOutcome {
    /// The connection has none.
    Absent,
    /// It is not to be published.
    #[default]
    Over,
    /// It is to be published after its delay.
    Due,
    /// The broker closed the connection for a reason of its own, or died: the will waits longer, and any CONNECT of the
    /// client cancels it.
    DueUnlessBack,
}

/// Asks to add subscriptions to a persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribeRequest {
    pub client_id: ByteString,
    pub connection: ConnectionEpoch,
    pub subscriptions: Vec<StoredSubscription>,
}

/// Asks to end subscriptions of a persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsubscribeRequest {
    pub client_id: ByteString,
    pub connection: ConnectionEpoch,
    pub targets: Vec<SubscriptionTarget>,
}

/// One reason code for each entry of the request, in order. What SUBACK or UNSUBACK depends on is committed and routed,
/// so it may be sent at once.
pub type SubscriptionReasons = Vec<ReasonCode>;

/// A message of a queue on its way to the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// Position of the record, which the host names to acknowledge it.
    pub offset: Offset,
    /// The lower of the publish QoS and the highest QoS of the matching subscriptions; always above 0.
    pub qos: QoS,
    /// The retain flag of the PUBLISH.
    pub retain: bool,
    /// The client may have seen the message before. The PUBLISH has the DUP flag only if its packet id is known.
    pub redelivery: bool,
    /// Identifiers of all matching subscriptions.
    pub identifiers: Vec<u32>,
    /// The packet id that the owner has stored for this delivery; present exactly at QoS 2.
    pub packet_id: Option<PacketId>,
    pub message: Arc<Message>,
}

/// Deliveries from one queue to one of its receivers, in offset order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliver {
    /// The host drops deliveries for a connection that was replaced.
    pub receiver: ReceiverId,
    pub queue: QueueId,
    pub partition: Partition,
    /// At least one, in order.
    pub deliveries: Vec<Delivery>,
    /// Further sessions at the same host that get the same deliveries. Only at QoS 0.
    pub others: Vec<(ReceiverId, SessionNumber)>,
}

impl Deliver {
    /// Deliveries at QoS 0 have frames of their own.
    #[must_use]
    pub fn is_qos_0(&self) -> bool {
        self.deliveries.first().is_some_and(|first| first.qos == QoS::AtMostOnce)
    }
}

/// Reports what a client has finished. Reports are batched, and sent in the order of the acknowledgements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acked {
    pub receiver: ReceiverId,
    pub queue: QueueId,
    pub partition: Partition,
    pub done: DeliveriesDone,
}

/// The client's progress with the deliveries from its queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeliveriesDone {
    /// Offsets that the client no longer needs and that have no QoS 2 exchange left.
    pub finished: Vec<Offset>,
    /// Offsets whose PUBREC has arrived. PUBREL is sent once the owner has stored that: see [`Release`].
    pub received: Vec<Offset>,
    /// Packet ids whose PUBCOMP has arrived.
    pub completed: Vec<PacketId>,
    /// QoS 1 subscriptions that have received all the retained messages that they asked for.
    pub retained: Vec<TopicFilter>,
    /// For a group that goes by the load: what the client has in flight from elsewhere.
    pub other_load: Option<u16>,
}

impl DeliveriesDone {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self { finished, received, completed, retained, other_load } = self;
        finished.is_empty()
            && received.is_empty()
            && completed.is_empty()
            && retained.is_empty()
            && other_load.is_none()
    }
}

/// Tells the host that PUBRECs are stored, so that it may send their PUBRELs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The host ignores a release for a connection that was replaced.
    pub receiver: ReceiverId,
    /// In the order of the PUBRECs.
    pub packet_ids: Vec<PacketId>,
}

/// Asks to store the progress of a persistent session's QoS 2 exchanges. It is durable when the owner answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExactlyOnceRequest {
    pub client_id: ByteString,
    pub connection: ConnectionEpoch,
    /// Publishes to store before they are appended to the log: the unique id of each by its packet id.
    pub begin: BTreeMap<PacketId, u128>,
    /// Publishes of former connections that the client repeats: the id of the new attempt of each. The request is
    /// unavailable until the owner knows what became of the former attempts.
    pub again: BTreeMap<PacketId, u128>,
    /// Publishes of which all records are in the log.
    pub settled: Vec<PacketId>,
    /// Packet ids whose PUBREL has arrived. PUBCOMP is sent after the answer.
    pub releases: Vec<PacketId>,
    /// Packet IDs that the host has assigned to QoS 2 deliveries from memory. PUBLISH is sent after the answer.
    pub deliveries: Vec<PacketId>,
}

/// A request from a host to the owner of a client id. It is answered once, with an [`OwnerReply`] or an [`OwnerError`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerRequest {
    Attach(Box<AttachRequest>),
    Subscribe(SubscribeRequest),
    Unsubscribe(UnsubscribeRequest),
    /// Sent for each QoS 2 message, so it has its own encoding.
    #[serde(skip)]
    ExactlyOnce(ExactlyOnceRequest),
    /// Adds a member to a shared subscription. Answered when its queue is stored and routed.
    Join(Box<GroupMember>),
    /// Repeats ends of connections. Answered when they are stored.
    Ends(Vec<Detach>),
    /// Reports all connections that a host has in the group, after a change of owner or on a new link.
    Reattach {
        host: Member,
        attachments: HostAttachments,
    },
}

impl OwnerRequest {
    /// Whether the answer may wait until all members have confirmed new routes.
    #[must_use]
    pub fn waits_for_routes(&self) -> bool {
        matches!(self, Self::Subscribe(_) | Self::Unsubscribe(_) | Self::Join(_))
    }
}

/// The answer to an [`OwnerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerReply {
    Attached(Box<AttachGrant>),
    /// Answers [`OwnerRequest::Subscribe`] and [`OwnerRequest::Unsubscribe`]: the change is durable and routed
    /// everywhere.
    Subscriptions(SubscriptionReasons),
    /// Answers [`OwnerRequest::ExactlyOnce`], [`OwnerRequest::Join`] and [`OwnerRequest::Ends`]: it is durable.
    Stored,
    /// The same, with what is stored of the publishes that are repeated.
    Repeats(BTreeMap<PacketId, IncomingPublish>),

    /// Answers [`OwnerRequest::Reattach`] with the new connection epoch of each attachment, in order.
    Reattached(Vec<Result<ConnectionEpoch, OwnerError>>),
}

/// A report from a host to the owner of a partition group. It is not answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerNotice {
    /// Sent for each delivery, so it has its own encoding.
    #[serde(skip)]
    Acked(Acked),
    Detach(Detach),
    /// Adds or changes a member of a shared subscription.
    Member(Box<GroupMember>),
    Leave(GroupLeave),
}
