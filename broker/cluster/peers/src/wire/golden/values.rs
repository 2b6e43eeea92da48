//! Sample values of hosts and owners.

use crate::wire::call::{OwnerResult, Refusal};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_core::attach::group::{GroupLeave, GroupMember, HostMembers};
use tidemill_core::attach::*;
use tidemill_core::member::{Incarnation, Member, MemberId, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::packet::{
    PacketId, PublishProperties, QoS, ReasonCode, RetainHandling, SubscriptionOptions, Version, Will,
};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::record::{Origin, Record};
use tidemill_core::retained::Position;
use tidemill_core::session::delivery::{OutgoingDelivery, Source};
use tidemill_core::session::in_flight::*;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::topic::{SharedFilter, SubscriptionTarget, TopicFilter, TopicName};

const CONNECTION: ConnectionEpoch = ConnectionEpoch { owner: OwnerEpoch(3), counter: 9 };
const SESSION: SessionNumber = SessionNumber(2 << 32 | 1);

pub(super) fn member() -> Member {
    Member { id: MemberId::new("b-0"), incarnation: Incarnation(0x0102_0304_0506_0708) }
}

pub(super) fn filter(text: &str) -> TopicFilter {
    TopicFilter::parse(text).unwrap()
}

fn id(number: u16) -> PacketId {
    PacketId::new(number).unwrap()
}

pub(super) fn receiver() -> ReceiverId {
    ReceiverId { client_id: "c".into(), connection: CONNECTION }
}

fn queue() -> QueueId {
    QueueId { kind: QueueKind::Session, name: "c".into(), number: SESSION }
}

fn properties() -> Option<Box<PublishProperties>> {
    Some(Box::new(PublishProperties {
        payload_is_utf8: Some(true),
        message_expiry_secs: Some(60),
        content_type: Some("t".into()),
        response_topic: Some("r".into()),
        correlation_data: Some(Bytes::from_static(&[1])),
        subscription_identifiers: vec![],
        user_properties: vec![("k".into(), "v".into())],
    }))
}

pub(super) fn record() -> Record {
    let message = Arc::new(Message {
        topic: TopicName::parse("a/b").unwrap(),
        payload: Bytes::from_static(b"x"),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: properties(),
        publisher: "p".into(),
        publish_time_ms: 1,
        skips_group_queues: false,
    });
    Record {
        mark: false,
        origin: Origin { member: member(), producer: 1, sequence: 2 },
        unique_id: None,
        message,
    }
}

fn attach_request() -> AttachRequest {
    AttachRequest {
        client_id: "c".into(),
        host: member(),
        version: Version::V5,
        clean_start: true,
        lifetime: SessionLifetime::Persistent { expiry_secs: 300 },
        window: 10,
        user: Some("u".into()),
        connect_time_ms: std::num::NonZero::new(5),
        will: Some(Box::new(Will {
            topic: TopicName::parse("w").unwrap(),
            payload: Bytes::from_static(b"p"),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_secs: 5,
            author: None,
            properties: properties(),
        })),
        identity: Some(Arc::new(ClientIdentity { username: Some("n".into()), address: "a".into() })),
    }
}

fn subscription() -> StoredSubscription {
    let (qos, retain_handling) = (QoS::AtLeastOnce, RetainHandling::DoNotSend);
    let options = SubscriptionOptions { qos, no_local: true, retain_as_published: true, retain_handling };
    StoredSubscription { target: SubscriptionTarget::Filter(filter("a/+")), options, identifier: Some(7) }
}

fn group_member() -> GroupMember {
    GroupMember {
        target: SharedFilter::parse(&"$share/g/a".into()).unwrap(),
        receiver: receiver(),
        host: member(),
        version: 7,
        window: 20,
        strategy: Strategy::HashTopic,
        keeps_secs: Some(30),
        in_flight: vec![5],
        done: vec![4],
    }
}

fn in_flight() -> Option<Box<InFlight>> {
    let live = |sent_as| OutgoingDelivery {
        message: record().message,
        qos: QoS::AtLeastOnce,
        retain: true,
        identifiers: Some([7].into()),
        source: Source::Live,
        sent_as,
        is_repeated: sent_as.is_some(),
    };
    let outgoing = OutgoingInFlight {
        next_id: id(301),
        queue: vec![SentFromQueue { offset: 500, packet_id: id(300), qos: QoS::ExactlyOnce }],
        live: vec![live(Some(id(2))), live(None)],
        released: vec![id(4), id(3)],
    };
    let settled =
        IncomingPublish { stage: PublishStage::Settled, ..IncomingPublish::new(0x0102 << 64 | 7, 300) };
    let stages =
        [RetainedFrom::Sent, RetainedFrom::Position(Position::from_text("b/1")), RetainedFrom::Start];
    let retained = stages.map(|from| RetainedDue { filter: filter("b/+"), from }).into();
    Some(Box::new(InFlight {
        received: vec![id(1), id(300)],
        incoming: [(id(300), settled)].into(),
        outgoing,
        retained,
    }))
}

pub(super) fn owner_requests() -> Vec<OwnerRequest> {
    let (client_id, connection) = (|| "c".into(), CONNECTION);
    let request = AttachRequest { clean_start: false, will: None, identity: None, ..attach_request() };
    let first = ConnectionEpoch { counter: 1, ..connection };
    let attachment =
        Attachment { request, session: SESSION, connection, first, done: vec![4, 300], in_flight: vec![5] };
    let attachments = HostAttachments {
        due_wills: vec![(receiver(), Some(0))],
        attached: vec![attachment],
        attaching: vec!["d".into()],
        granted: Some(connection),
        members: HostMembers { listed: vec![group_member()], version: 9 },
        clean_starts: [Some("u".into()), None]
            .map(|user| CleanStart { client_id: client_id(), user, connection })
            .into(),
    };
    let exactly_once = ExactlyOnceRequest {
        client_id: client_id(),
        connection,
        begin: [(id(300), 0x0102 << 64 | 7)].into(),
        again: [(id(1), 8)].into(),
        settled: vec![id(2)],
        releases: vec![id(3)],
        deliveries: vec![id(4)],
    };
    let targets = vec![subscription().target, SubscriptionTarget::Shared(group_member().target)];
    vec![
        attach_request().into(),
        SubscribeRequest { client_id: client_id(), connection, subscriptions: vec![subscription()] }.into(),
        UnsubscribeRequest { client_id: client_id(), connection, targets }.into(),
        exactly_once.into(),
        OwnerRequest::Reattach { host: member(), attachments },
        group_member().into(),
        OwnerRequest::Ends(vec![Detach::unbegun(client_id(), connection)]),
    ]
}

pub(super) fn owner_results() -> Vec<OwnerResult> {
    let grant = AttachGrant {
        session: SESSION,
        connection: CONNECTION,
        session_present: true,
        subscriptions: vec![subscription()],
        discarded: Vec::new(),
        in_flight: None,
        is_unstored: false,
        may_be_new: false,
    };
    let resumed =
        AttachGrant { in_flight: in_flight(), may_be_new: true, is_unstored: true, ..grant.clone() };
    let repeat =
        IncomingPublish::new(7, 0).searched(Found { partitions: 5, is_retained: true }).again(8, 300);
    vec![
        Ok(OwnerReply::Attached(Box::new(grant))),
        Ok(OwnerReply::Attached(Box::new(resumed))),
        Ok(OwnerReply::Subscriptions(vec![ReasonCode(1), ReasonCode(0x80)])),
        Ok(OwnerReply::Stored),
        Ok(OwnerReply::Repeats([(id(1), repeat)].into())),
        Ok(OwnerReply::Reattached(vec![Ok(CONNECTION), Err(OwnerError::TakenOver)])),
        Err(Refusal::NotOwner),
        Err(Refusal::Owner(OwnerError::QuotaExceeded)),
    ]
}

pub(super) fn notices() -> Vec<OwnerNotice> {
    let acked = |done| Acked { receiver: receiver(), queue: queue(), partition: Partition(6), done };
    let (finished, received, completed) = (vec![500, 502], vec![501], vec![id(0x8000)]);
    let all =
        DeliveriesDone { finished, received, completed, retained: vec![filter("r/#")], other_load: Some(3) };
    let over = Detach { session_expiry_secs: Some(0), ..Detach::unbegun("c".into(), CONNECTION) };
    let (will, reason) = (WillOutcome::DueUnlessBack, Some("r".into()));
    let GroupMember { target, receiver, version, .. } = group_member();
    vec![
        OwnerNotice::Acked(acked(DeliveriesDone { finished: vec![500], ..DeliveriesDone::default() })),
        OwnerNotice::Acked(acked(all)),
        OwnerNotice::Detach(over.clone()),
        OwnerNotice::Detach(Detach { in_flight: in_flight(), will, reason, ..over }),
        OwnerNotice::Member(Box::new(group_member())),
        OwnerNotice::Leave(GroupLeave { target, receiver, version, keeps_secs: 30, is_interrupted: true }),
    ]
}

pub(super) fn deliver() -> Deliver {
    let delivery = |qos, packet_id| Delivery {
        offset: 500,
        qos,
        retain: true,
        redelivery: true,
        identifiers: vec![7],
        packet_id,
        message: record().message,
    };
    let deliveries = vec![delivery(QoS::AtLeastOnce, None), delivery(QoS::ExactlyOnce, Some(id(0x8001)))];
    let others = vec![(receiver(), queue().number)];
    Deliver { receiver: receiver(), queue: queue(), partition: Partition(6), deliveries, others }
}

pub(super) fn release() -> Release {
    Release { receiver: receiver(), packet_ids: vec![id(0x8001), id(0x8000)] }
}
