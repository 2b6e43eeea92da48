//! Collects the evidence. The queries run in the order in which a message moves: publish, queue, delivery.

use super::evidence::{
    Connection, DeliveryReport, DurableQueue, Event, Evidence, Place, QueueReport, Records, Subscription,
};
use super::{near_miss, timeline};
use crate::query::{Brokers, Local, Query};
use crate::queue_limits;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tidemill_core::attach::{StoredSubscription, group};
use tidemill_core::member::MemberId;
use tidemill_core::message::Message;
use tidemill_core::owner::status::SessionQuery;
use tidemill_core::packet::RetainHandling;
use tidemill_core::partition::QueueKind;
use tidemill_core::queue::limits::QueuePolicy;
use tidemill_core::queue::partition::inspect;
use tidemill_core::tenant;
use tidemill_core::topic::{SharedFilter, SubscriptionTarget, TopicName};
use tidemill_diagnostics::events::truncated;
use tidemill_diagnostics::messages::{MessageId, Publish};
use tidemill_owner::inspect::Inspection;
use tidemill_runtime::clock::unix_ms;

/// The subscriptions in one report. Matching filters are first, then near misses.
const SUBSCRIPTIONS_MAX: usize = 8;
/// The members of one shared subscription whose deliveries are read.
const MEMBERS_MAX: usize = 1_000;
/// The total size of their client IDs.
const MEMBER_BYTES_MAX: usize = 64 << 10;
/// The message log is not in the order of publish times, so a search starts this much earlier.
const SEARCH_MARGIN_MS: u64 = 60_000;

/// Reads the publishes on the topic and the state of the client.
pub(super) async fn records(brokers: &Brokers, evidence: &mut Evidence) {
    let query = ReadRecords { client: evidence.client.clone(), topic: evidence.topic.to_string() };
    evidence.brokers = ask(brokers, evidence, &query).await.into_iter().flatten().collect();
}

/// Reads the queues and the deliveries.
pub(super) async fn progress(brokers: &Brokers, evidence: &mut Evidence) {
    let (client, topic) = (evidence.client.clone(), evidence.topic.to_string());
    let since_ms = evidence.since_ms.unwrap_or(0);
    let from_ms =
        evidence.subject().map_or(since_ms, |subject| subject.time_ms()).saturating_sub(SEARCH_MARGIN_MS);
    let shared = timeline::matching_now_or_at_publish(evidence).into_iter().filter(Subscription::is_shared);
    let groups = shared.take(SUBSCRIPTIONS_MAX).map(|one| one.filter).collect();
    let query = ReadQueues { client: client.clone(), topic: topic.clone(), groups, from_ms };
    evidence.now_ms = unix_ms();
    evidence.queues = ask(brokers, evidence, &query).await.concat();

    // The backlog of a shared subscription does not apply to a client that has left it.
    if evidence.matching().next().is_none() {
        for queue in evidence.queues.iter_mut().filter(|queue| queue.group.is_some()) {
            (queue.in_memory, queue.dropped_from_memory, queue.durable) = (None, None, None);
        }
    }

    let members = evidence.queues.iter().flat_map(|queue| queue.members.clone()).collect();
    let query = ReadDeliveries { client, topic: topic.clone(), members };
    evidence.deliveries = ask(brokers, evidence, &query).await.concat();
    if evidence.subject().is_none() {
        let query = FindNearTopic { topic, since_ms };
        evidence.near_topics = ask(brokers, evidence, &query).await.into_iter().flatten().collect();
    }
}

/// Skips the brokers that missed an earlier query, so that each of them causes only one timeout.
pub(super) fn responding(brokers: &Brokers, evidence: &Evidence) -> BTreeSet<MemberId> {
    let mut members = brokers.members();
    members.retain(|member| evidence.missing.iter().all(|missing| missing.broker != member.as_str()));
    members
}

async fn ask<Q: Query>(brokers: &Brokers, evidence: &mut Evidence, query: &Q) -> Vec<Q::Answer> {
    let members = responding(brokers, evidence);
    let asking: Vec<_> = members.iter().map(|member| brokers.ask(member, query)).collect();
    let mut answers = Vec::new();
    for result in join_all(asking).await {
        match result {
            Ok(answer) => answers.push(answer),
            Err(missing) => evidence.missing.push(missing),
        }
    }
    answers
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadRecords {
    client: String,
    topic: String,
}

impl Query for ReadRecords {
    const NAME: &'static str = "explainRecords";
    type Answer = Option<Records>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let (parts, topic) = (&local.parts, TopicName::parse(self.topic).ok()?);
        let (diagnostics, broker) = (parts.metrics.diagnostics(), parts.own.id.to_string());
        let publish = diagnostics.messages.last_publish(topic.as_str());
        let rejection = diagnostics.messages.last_rejection(topic.as_str());
        let group = parts.partitioning.group_of_client(&self.client);
        let session = match &local.owner {
            Some(owner) if owner.started_groups().contains(&group) => {
                owner.show_session(&self.client).await.ok()
            }
            Some(_) | None => None,
        };
        let connection = parts.registry.find(&self.client).map(|registered| Connection {
            since_ms: registered.accepted_ms(),
            address: registered.origin.address.to_string(),
            is_blocked: registered.mailbox.is_blocked(),
            subscriptions: most_relevant(registered.list_subscriptions(), &topic),
        });
        let recorded = diagnostics.events.read(&self.client);
        let events = recorded.entries.iter().map(|entry| Event::of(entry, &broker));
        // A record that exists is the latest one, even if other records were evicted.
        let publishes_since_ms = if publish.record.is_some() { 0 } else { publish.complete_since_ms };
        let rejections_since_ms = if rejection.record.is_some() { 0 } else { rejection.complete_since_ms };
        Some(Records {
            started_ms: diagnostics.messages.started_ms(),
            publish: publish.record,
            rejection: rejection.record,
            publishes_since_ms: publishes_since_ms.max(rejections_since_ms),
            retained: parts.router.find_retained(&topic).map(|message| stored_publish(&message)),
            events: events.collect(),
            events_since_ms: recorded.complete_since_ms,
            connections_since_ms: recorded.connections_complete_since_ms,
            connection,
            is_owner: session.is_some(),
            session: session.flatten().map(|(_, subscriptions)| most_relevant(subscriptions, &topic)),
            broker,
        })
    }
}

fn most_relevant(mut subscriptions: Vec<StoredSubscription>, topic: &TopicName) -> Vec<Subscription> {
    subscriptions.sort_by_cached_key(|one| {
        let filter = one.target.filter();
        let miss = near_miss::compare(filter.as_str(), topic.as_str());
        (
            !filter.matches(topic),
            miss.is_none(),
            miss,
            one.options.no_local,
            std::cmp::Reverse(one.options.qos),
        )
    });
    let convert = |one: &StoredSubscription| {
        let (filter, skips_retained) = match &one.target {
            SubscriptionTarget::Filter(filter) => {
                (filter.as_str().to_owned(), one.options.retain_handling == RetainHandling::DoNotSend)
            }
            SubscriptionTarget::Shared(shared) => (shared.to_string(), true),
        };
        Subscription { filter, qos: one.options.qos as u8, no_local: one.options.no_local, skips_retained }
    };
    subscriptions.iter().take(SUBSCRIPTIONS_MAX).map(convert).collect()
}

/// Describes a retained or queued message. Its routing is unknown, so the routing flags exclude nothing.
fn stored_publish(message: &Message) -> Publish {
    Publish {
        id: MessageId::of(message),
        is_ambiguous: false,
        publisher: truncated(&message.publisher),
        qos: message.qos as u8,
        retain: message.retain,
        payload_bytes: u32::try_from(message.payload.len()).unwrap_or(u32::MAX),
        expiry_secs: message.properties.as_ref().and_then(|properties| properties.message_expiry_secs),
        has_receivers: true,
        is_durable: true,
        has_store_failed: false,
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadQueues {
    client: String,
    topic: String,
    groups: Vec<String>,
    from_ms: u64,
}

impl Query for ReadQueues {
    const NAME: &'static str = "explainQueues";
    type Answer = Vec<QueueReport>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let groups = self.groups.iter().filter_map(|name| SharedFilter::parse(&name.as_str().into()));
        let reading: Vec<_> =
            [None].into_iter().chain(groups.map(Some)).map(|group| self.read(local, group)).collect();
        join_all(reading).await.into_iter().flatten().collect()
    }
}

impl ReadQueues {
    async fn read(&self, local: &Local, shared: Option<SharedFilter>) -> Option<QueueReport> {
        let (parts, owner) = (&local.parts, local.owner.as_ref()?);
        let topic = TopicName::parse(self.topic.as_str()).ok()?;
        let mut report = QueueReport { broker: parts.own.id.to_string(), ..QueueReport::default() };
        let named = shared.as_ref().map_or(self.client.as_str(), |shared| shared.filter().as_str());
        let tenant = tenant::split(named).map(|(name, _)| name);
        let limits = local.admin().map(|state| queue_limits::of_tenant(&state.parts.config.borrow(), tenant));
        let (kind, name, partition) = if let Some(shared) = shared {
            let name = group::queue_of(&shared).name.to_string();
            let query = SessionQuery { prefix: name.clone(), after: None, limit: 1 };
            let groups = owner.list_groups(query).await.unwrap_or_default();
            let members = groups.iter().filter(|one| one.target == shared).flat_map(|one| &one.members);
            let others = members.map(|(id, _)| id.to_string()).filter(|id| *id != self.client);
            let within_limit = |left: &mut usize, id: String| {
                *left = left.checked_sub(id.len())?;
                Some(id)
            };
            report.members = others.take(MEMBERS_MAX).scan(MEMBER_BYTES_MAX, within_limit).collect();
            report.group = Some(truncated(&name));
            let entries = parts.metrics.diagnostics().events.read(&name).entries;
            report.drops = entries.iter().map(|entry| Event::of(entry, &report.broker)).collect();
            report.in_memory = parts.router.last_in_group_backlog(&shared, &self.topic);
            report.dropped_from_memory =
                parts.metrics.diagnostics().messages.last_group_drop(&name, &self.topic).record;
            (QueueKind::SharedGroup, name, group::partition_of(&shared, parts.partitioning))
        } else {
            (
                QueueKind::Session,
                self.client.clone(),
                parts.partitioning.partition_of(QueueKind::Session, &self.client),
            )
        };
        report.durable =
            owner.inspect(partition, kind, &name, &topic, self.from_ms).await.ok().flatten().map(|found| {
                DurableQueue { tenant_limits: limits.unwrap_or_default(), ..durable_queue(found) }
            });
        Some(report)
    }
}

fn durable_queue(Inspection { queue, last, is_complete }: Inspection) -> DurableQueue {
    let convert = |place| match place {
        inspect::Place::Waiting => Place::Waiting,
        inspect::Place::Open => Place::Open,
        inspect::Place::Outdated(reason) => Place::Outdated(reason as u8),
        inspect::Place::Dropped => Place::Dropped,
    };
    DurableQueue {
        last: last.map(|(message, place)| (stored_publish(&message), convert(place))),
        is_complete,
        waiting: queue.status.waiting.messages,
        unacknowledged: queue.status.open as u64,
        oldest_ms: queue.status.oldest_ms,
        acknowledged_ms: queue.status.acked_ms,
        last_drops: queue.last_drops.iter().map(|(reason, at_ms)| (*reason as u8, *at_ms)).collect(),
        has_dead_letters: queue.limits.policy == QueuePolicy::DeadLetter,
        ..DurableQueue::default()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadDeliveries {
    client: String,
    topic: String,
    members: Vec<String>,
}

impl Query for ReadDeliveries {
    const NAME: &'static str = "explainDeliveries";
    type Answer = Vec<DeliveryReport>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let parts = &local.parts;
        let Ok(topic) = TopicName::parse(self.topic.as_str()) else { return Vec::new() };
        let connection = parts.registry.find(&self.client);
        let acknowledged = connection.as_ref().and_then(|one| one.mailbox.last_acknowledged(&self.topic));
        let lookup = match connection {
            Some(registered) => registered.mailbox.last_delivery(&self.topic),
            None => parts.metrics.diagnostics().messages.last_delivery(&self.client, &self.topic),
        };
        let mut reports =
            vec![DeliveryReport { broker: parts.own.id.to_string(), member: None, lookup, acknowledged }];
        for member in &self.members {
            let Some(registered) = parts.registry.find(member) else { continue };
            // With a second matching subscription, a delivery does not prove that the group selected this member.
            if registered
                .list_subscriptions()
                .iter()
                .filter(|one| one.target.filter().matches(&topic))
                .count()
                == 1
            {
                let (member, lookup) =
                    (Some(truncated(member)), registered.mailbox.last_delivery(&self.topic));
                reports.push(DeliveryReport {
                    broker: parts.own.id.to_string(),
                    member,
                    lookup,
                    acknowledged: None,
                });
            }
            tokio::task::yield_now().await;
        }
        reports
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindNearTopic {
    topic: String,
    since_ms: u64,
}

impl Query for FindNearTopic {
    const NAME: &'static str = "explainNearTopic";
    type Answer = Option<String>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let metrics = local.parts.metrics.clone();
        let scan = tokio::task::spawn_blocking(move || {
            let topics = metrics.diagnostics().messages.topics();
            let recent = topics.filter(|one| !one.is_truncated && one.last_ms >= self.since_ms);
            recent.filter_map(|one| Some((near_miss::compare(&one.name, &self.topic)?, one.name))).min()
        });
        scan.await.ok()?.map(|(_, name)| name)
    }
}
