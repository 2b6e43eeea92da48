//! The facts that brokers report about one client and one topic. The serialized types are part of the peer protocol.

use serde::{Deserialize, Serialize};
use tidemill_contract::config::TenantQueue;
use tidemill_core::topic::{SubscriptionTarget, TopicName};
use tidemill_diagnostics::documents::events::{ClientEvent, EventKind};
use tidemill_diagnostics::documents::{MissingBroker, time};
use tidemill_diagnostics::events::Entry;
use tidemill_diagnostics::messages::{Delivery, Lookup, MessageId, Publish, Rejection};

/// A younger message can be between two brokers, or between a broker and the message log.
const TRANSIT_MS: u64 = 2_000;

/// The input of the decision.
#[derive(Debug)]
pub(super) struct Evidence {
    pub(super) client: String,
    pub(super) topic: TopicName,
    pub(super) since_ms: Option<u64>,
    pub(super) now_ms: u64,
    pub(super) brokers: Vec<Records>,
    pub(super) queues: Vec<QueueReport>,
    pub(super) deliveries: Vec<DeliveryReport>,
    /// Published topics that resemble `topic`. They are searched only if there is no message.
    pub(super) near_topics: Vec<String>,
    pub(super) missing: Vec<MissingBroker>,
    pub(super) departure: Option<(String, u64)>,
}

/// The records of one broker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Records {
    pub(super) broker: String,
    pub(super) started_ms: u64,
    pub(super) publish: Option<Publish>,
    pub(super) rejection: Option<Rejection>,
    /// No publish or rejection since this time was evicted.
    pub(super) publishes_since_ms: u64,
    pub(super) retained: Option<Publish>,
    pub(super) events: Vec<Event>,
    pub(super) events_since_ms: u64,
    pub(super) connections_since_ms: u64,
    pub(super) connection: Option<Connection>,
    /// This broker serves the partition of the client ID, so `session` is authoritative.
    pub(super) is_owner: bool,
    /// The subscriptions of the persistent session.
    pub(super) session: Option<Vec<Subscription>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    pub(super) details: ClientEvent,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Connection {
    pub(super) since_ms: u64,
    pub(super) address: String,
    /// The socket accepts no data.
    pub(super) is_blocked: bool,
    pub(super) subscriptions: Vec<Subscription>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) filter: String,
    pub(super) qos: u8,
    pub(super) no_local: bool,
    /// It is shared, or has Retain Handling 2.
    pub(super) skips_retained: bool,
}

/// The queue of the client's session or of one of its shared subscriptions, as one broker knows it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct QueueReport {
    pub(super) broker: String,
    /// The shared subscription. `None` for the session.
    pub(super) group: Option<String>,
    pub(super) members: Vec<String>,
    pub(super) in_memory: Option<MessageId>,
    pub(super) dropped_from_memory: Option<Delivery>,
    pub(super) durable: Option<DurableQueue>,
    /// The events of the shared subscription.
    pub(super) drops: Vec<Event>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DurableQueue {
    pub(super) last: Option<(Publish, Place)>,
    /// The search reached the end of the queue.
    pub(super) is_complete: bool,
    pub(super) waiting: u64,
    pub(super) unacknowledged: u64,
    pub(super) oldest_ms: Option<u64>,
    pub(super) acknowledged_ms: Option<u64>,
    /// The stored number of each drop reason that occurred, and an upper bound of the time of its last drop.
    pub(super) last_drops: Vec<(u8, u64)>,
    pub(super) has_dead_letters: bool,
    pub(super) tenant_limits: TenantQueue,
}

/// The serialized form of [`tidemill_core::queue::partition::inspect::Place`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    Waiting,
    Open,
    Outdated(u8),
    Dropped,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DeliveryReport {
    pub(super) broker: String,
    /// Another member of a shared subscription. `None` for the client.
    pub(super) member: Option<String>,
    pub(super) lookup: Lookup<Delivery>,
    /// The last delivery that the connected client acknowledged. `None` for another member.
    pub(super) acknowledged: Option<Delivery>,
}

/// The message to explain.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) broker: &'a str,
    pub(super) publish: &'a Publish,
}

impl Subject<'_> {
    pub(super) fn time_ms(self) -> u64 {
        self.publish.id.publish_time_ms
    }
}

impl Event {
    pub(super) fn of(entry: &Entry, broker: &str) -> Self {
        Self { first_ms: entry.first_ms, last_ms: entry.last_ms, details: entry.document(broker) }
    }

    pub(super) fn is(&self, kind: EventKind) -> bool {
        self.details.kind == kind
    }

    pub(super) fn is_close(&self) -> bool {
        self.is(EventKind::Closed) || self.is(EventKind::TakenOver)
    }

    /// Whether a connection or a session starts or ends.
    pub(super) fn is_lifecycle(&self) -> bool {
        self.is(EventKind::Connected) || self.is_close() || self.is(EventKind::SessionExpired)
    }

    pub(super) fn starts_session(&self) -> bool {
        self.details.session_present == Some(false)
    }

    pub(super) fn changes_subscription(&self) -> bool {
        self.is(EventKind::Subscribed) || self.is(EventKind::Unsubscribed)
    }

    pub(super) fn denies(&self, action: &str) -> bool {
        self.details.action.as_deref() == Some(action)
    }

    pub(super) fn filter(&self) -> &str {
        self.details.topic.as_deref().unwrap_or_default()
    }

    pub(super) fn address(&self) -> &str {
        self.details.address.as_deref().unwrap_or("an unknown address")
    }
}

impl Subscription {
    pub(super) fn is_shared(&self) -> bool {
        SubscriptionTarget::is_shared_text(&self.filter)
    }
}

impl Evidence {
    pub(super) fn new(client: String, topic: TopicName, since_ms: Option<u64>, now_ms: u64) -> Self {
        let (brokers, queues, deliveries, near_topics, missing, departure) = Default::default();
        Self { client, topic, since_ms, now_ms, brokers, queues, deliveries, near_topics, missing, departure }
    }

    /// The last accepted message. Of equal times, the record of the publisher's broker has priority.
    pub(super) fn subject(&self) -> Option<Subject<'_>> {
        let retained = self.brokers.iter().filter_map(|one| Some((&one.broker, one.retained.as_ref()?)));
        let queued =
            self.queues.iter().filter_map(|one| Some((&one.broker, &one.durable.as_ref()?.last.as_ref()?.0)));
        let recorded = self.brokers.iter().filter_map(|one| Some((&one.broker, one.publish.as_ref()?)));
        let all = retained.chain(queued).chain(recorded).map(|(broker, publish)| Subject { broker, publish });
        all.max_by_key(|subject| subject.time_ms()).filter(|subject| self.is_in_range(subject.time_ms()))
    }

    pub(super) fn rejection(&self) -> Option<&Rejection> {
        let all = self.brokers.iter().filter_map(|one| one.rejection.as_ref());
        all.max_by_key(|rejection| rejection.time_ms).filter(|rejection| self.is_in_range(rejection.time_ms))
    }

    /// The last delivery to the client, with its broker.
    pub(super) fn delivery(&self) -> Option<(&str, Delivery)> {
        let own = self.deliveries.iter().filter(|report| report.member.is_none());
        let own = own.filter_map(|report| Some((report.broker.as_str(), report.lookup.record?)));
        own.clone()
            .filter(|(_, one)| !own.clone().any(|(_, known)| one.is_unfinished_replay_of(&known)))
            .max_by_key(|(_, delivery)| (delivery.id.publish_time_ms, delivery.time_ms))
    }

    pub(super) fn acknowledged(&self) -> Option<Delivery> {
        self.deliveries
            .iter()
            .filter_map(|report| report.acknowledged)
            .max_by_key(|one| one.id.publish_time_ms)
    }

    pub(super) fn is_in_range(&self, time_ms: u64) -> bool {
        time_ms >= self.since_ms.unwrap_or(0)
    }

    pub(super) fn is_retained(&self, subject: Subject<'_>) -> bool {
        self.brokers.iter().filter_map(|one| one.retained.as_ref()).any(|one| one.id == subject.publish.id)
    }

    pub(super) fn may_be_in_transit(&self, subject: Subject<'_>) -> bool {
        self.now_ms.saturating_sub(subject.time_ms()) < TRANSIT_MS
    }

    pub(super) fn connection(&self) -> Option<(&Records, &Connection)> {
        let all = self.brokers.iter().filter_map(|one| Some((one, one.connection.as_ref()?)));
        all.max_by_key(|(_, connection)| connection.since_ms)
    }

    pub(super) fn has_owner(&self) -> bool {
        self.brokers.iter().any(|one| one.is_owner)
    }

    /// The most relevant current subscriptions. `None` without a connection or a persistent session.
    pub(super) fn subscriptions(&self) -> Option<&[Subscription]> {
        let live = self.connection().map(|(_, connection)| connection.subscriptions.as_slice());
        live.or_else(|| self.brokers.iter().find_map(|one| one.session.as_deref()))
    }

    pub(super) fn matching(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions().into_iter().flatten().filter(|one| self.matches(&one.filter))
    }

    pub(super) fn matches(&self, filter: &str) -> bool {
        SubscriptionTarget::parse(&filter.into()).is_ok_and(|target| target.filter().matches(&self.topic))
    }

    /// The events of all brokers, oldest first.
    pub(super) fn events(&self) -> Vec<&Event> {
        let mut events: Vec<_> = self.brokers.iter().flat_map(|one| &one.events).collect();
        events.sort_by_key(|event| event.first_ms);
        events
    }

    /// The time since which the responding brokers have all records of one kind.
    pub(super) fn complete_since(&self, since: impl Fn(&Records) -> u64) -> u64 {
        let times = self.brokers.iter().map(|one| one.started_ms.max(since(one)));
        times.chain(self.departure.as_ref().map(|(_, at_ms)| *at_ms)).max().unwrap_or(self.now_ms)
    }

    /// The reasons why records of `kind` from `from_ms` on can be missing. `key` is the config key of their memory.
    pub(super) fn gaps(
        &self,
        from_ms: u64,
        kind: &str,
        key: &str,
        since: impl Fn(&Records) -> u64,
    ) -> Vec<String> {
        let mut gaps: Vec<_> =
            self.missing.iter().map(|one| format!("Broker {} {}.", one.broker, one.reason)).collect();
        if let Some((broker, at_ms)) = self.departure.as_ref().filter(|(_, at_ms)| *at_ms > from_ms) {
            gaps.push(format!("Broker {broker} left the cluster at {}. Its records are lost.", time(*at_ms)));
        }
        for one in &self.brokers {
            let (broker, since_ms) = (&one.broker, since(one));
            if since_ms > from_ms.max(one.started_ms) {
                gaps.push(format!(
                    "Broker {broker} has evicted {kind} from before {} ({key}).",
                    time(since_ms)
                ));
            } else if one.started_ms > from_ms {
                gaps.push(format!(
                    "Broker {broker} started at {} and has no earlier records.",
                    time(one.started_ms)
                ));
            }
        }
        gaps
    }

    pub(super) fn publish_gaps(&self, from_ms: u64) -> Vec<String> {
        self.gaps(from_ms, "publish records", "diagnostics.messageBytes", |one| one.publishes_since_ms)
    }

    pub(super) fn delivery_gaps(&self, from_ms: u64) -> Vec<String> {
        self.gaps(from_ms, "delivery records", "diagnostics.messageBytes", |one| {
            let reports = self.deliveries.iter().filter(|report| report.broker == one.broker);
            let absent = reports
                .filter(|report| report.lookup.record.is_none_or(|one| one.id.publish_time_ms < from_ms));
            absent.map(|report| report.lookup.complete_since_ms).max().unwrap_or(0)
        })
    }
}
