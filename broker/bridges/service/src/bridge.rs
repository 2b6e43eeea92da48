//! A configured bridge. A direct bridge is a sink of the router, which maps messages and applies back-pressure.

use crate::dead_letter::Reason;
use crate::kept::Origin;
use crate::outlet::{Outlet, SizedRecord};
use crate::pending::{BridgeContext, Pending, Waiter};
use crate::registry;
use crate::split::Split;
use crate::success::RouteSuccesses;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::{BlockingMessage, BridgeState, BridgeStatus};
use tidemill_contract::bridges::{self as contract, buffer_name};
use tidemill_contract::config::Kafka;
use tidemill_core::message::{Message, PublishMetadata};
use tidemill_core::packet::QoS;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;
use tidemill_mapping::{KafkaRecord, Mapping, Results, Route, Schemas, Source, Unmappable};
use tidemill_runtime::random::random_u64;
use tidemill_server::router::{Confirmation, PublishContext, Publisher, Sink};
use tidemill_store::congestion::Congestion;
use tidemill_streams::buffer_sink::{BufferSink, Condition};
use tidemill_streams::capture::Intake;
use tokio::sync::watch;

/// QoS 0 messages are dropped when a full backlog has made no progress for this time.
const STALL: Duration = Duration::from_secs(1);

/// The configured bridges by name. Its channel also notifies when a plan has changed.
pub(crate) type BridgeMap = BTreeMap<String, Arc<Bridge>>;

pub(crate) struct Bridge {
    /// The sink of the router if the bridge has a buffer.
    pub(crate) buffer: Arc<BufferSink>,
    pub(crate) context: Arc<BridgeContext>,
    /// `None` after the bridge was removed.
    pub(crate) plan: watch::Sender<Option<Arc<Plan>>>,
}

/// The compiled definition of a bridge.
pub(crate) struct Plan {
    pub(crate) definition: contract::Bridge,
    /// `None` unless the target is Kafka.
    pub(crate) connection: Option<Kafka>,
    pub(crate) is_buffered: bool,
    /// When this broker applied the definition.
    pub(crate) applied_ms: u64,
    pub(crate) mapping: Mapping,
    pub(crate) schemas: Arc<Schemas>,
    pub(crate) successes: RouteSuccesses,
    /// One for each of [`Mapping::topics`].
    pub(crate) outlets: Vec<Arc<Outlet>>,
}

impl Bridge {
    pub(crate) fn plan(&self) -> Option<Arc<Plan>> {
        self.plan.borrow().clone()
    }

    pub(crate) fn outlets(&self) -> Vec<Arc<Outlet>> {
        self.plan().map(|plan| plan.outlets.clone()).unwrap_or_default()
    }

    pub(crate) fn status(&self) -> BridgeStatus {
        let (plan, topics) = (self.plan(), self.outlets().iter().map(|outlet| outlet.status()).collect());
        let error = plan.as_deref().and_then(|plan| self.error(plan));
        let status = self.context.monitor.status(topics, plan.is_some_and(|plan| plan.is_buffered), error);
        if status.state == BridgeState::Failing {
            BridgeStatus { blocking: self.blocking(), ..status }
        } else {
            status
        }
    }

    pub(crate) fn blocking(&self) -> Vec<BlockingMessage> {
        let mut messages = self.context.blockers.list();
        if let Some(plan) = self.plan().filter(|plan| !plan.is_buffered) {
            messages.extend(plan.outlets.iter().filter_map(|outlet| outlet.blocking()));
        }
        messages.sort_by(|one, other| one.queue.cmp(&other.queue));
        messages
    }

    fn error(&self, plan: &Plan) -> Option<String> {
        if let Some(error) = registry::error(plan) {
            return Some(error);
        }
        if let Some(error) = self.context.overflow.error() {
            return Some(error);
        }
        match plan.is_buffered.then(|| self.buffer.intake())? {
            Some(Intake::Open) => None,
            Some(Intake::Full) => {
                Some("publishers wait because the buffer is full or unavailable".to_owned())
            }
            Some(Intake::Deleted) | None => Some(format!(
                "the stream catalog does not have the buffer {}; without the operator, add it to streamsFile",
                buffer_name(&plan.definition.name)
            )),
        }
    }
}

impl Plan {
    /// Whether all outbound routes are held.
    pub(crate) fn is_held(&self) -> bool {
        !self.definition.out.is_empty() && self.definition.out.iter().all(|route| route.held)
    }

    /// Removes the address unless a route for `message` reads it, and assigns a message ID if a route reads that.
    fn adapt(&self, metadata: &mut PublishMetadata, message: &Message, unique_id: Option<u128>) {
        let reads = self.mapping.metadata_use(Some(&message.topic));
        metadata.address.take_if(|_| !reads.address);
        if reads.id {
            let new_id = || Timestamp::before(message.publish_time_ms).0 | u128::from(random_u64());
            metadata.id = metadata.id.or(unique_id).or_else(|| Some(new_id()));
        }
    }
}

/// Evaluates `when` before the buffer, and counts the messages that it omits.
pub(crate) struct RouteConditions(pub(crate) Arc<Plan>, pub(crate) Arc<BridgeContext>);

impl Condition for RouteConditions {
    fn admits(&self, message: &Arc<Message>, metadata: &mut PublishMetadata) -> bool {
        let Self(plan, bridge) = self;
        plan.adapt(metadata, message, None);
        match plan.mapping.select(&Source::of(message, metadata, None)) {
            Some(index) if plan.definition.out[index].paused => bridge.monitor.dropped.inc(),
            // During a change of the routes, the router can have another filter.
            None if plan.mapping.filters().any(|(filter, _)| filter.matches(&message.topic)) => {
                bridge.monitor.filtered.inc()
            }
            Some(_) | None => return true,
        }
        false
    }
}

impl fmt::Debug for RouteConditions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.mapping.fmt(formatter)
    }
}

/// Queues the records of `message` for their Kafka topics, or publishes a dead letter.
pub(crate) fn send(
    outlets: &[Arc<Outlet>],
    bridge: &Arc<BridgeContext>,
    message: &Arc<Message>,
    metadata: PublishMetadata,
    mapped: Result<Results<KafkaRecord>, Unmappable>,
    waiter: Option<Waiter>,
) {
    let pending = |bytes, waiter| Pending::new(bridge, message, Origin::Local(metadata), bytes, waiter);
    let records = match mapped {
        Ok(Results::One(record)) => {
            let bytes = record.bytes();
            return outlets[record.topic].send(SizedRecord { record, bytes }, pending(bytes, waiter));
        }
        Ok(Results::Several(records)) => records,
        Err(cause) => return pending(0, waiter).reject(Reason::Unmappable, cause.to_string()),
    };
    bridge.monitor.filtered.inc_by(records.is_empty().into());
    let whole = pending(0, waiter);
    if let Some(detail) = rejection(outlets, &records) {
        return whole.reject(Reason::Rejected, detail);
    }
    let split = Arc::new(Split::new(whole, records.len()));
    for record in records {
        let (bytes, waiter) = (record.bytes(), Some(Waiter::Split(Arc::clone(&split))));
        let part =
            Pending::new(bridge, &record.message, Origin::Local(PublishMetadata::default()), bytes, waiter);
        outlets[record.topic].send(SizedRecord { record, bytes }, part);
    }
}

/// Why Kafka would reject one of the records.
pub(crate) fn rejection(outlets: &[Arc<Outlet>], records: &[KafkaRecord]) -> Option<String> {
    records.iter().find_map(|record| outlets[record.topic].layout()?.rejection(record, record.bytes()))
}

impl Sink for Bridge {
    fn accept(&self, message: &Arc<Message>, publish: PublishContext<'_>, confirmation: Confirmation) {
        let Some(plan) = self.plan() else { return confirmation.confirm(Ok(())) };
        let (mut success, mut metadata) = (None, publish.metadata());
        plan.adapt(&mut metadata, message, publish.unique_id);
        let mapped = match plan.mapping.map_to_kafka(&Source::of(message, &metadata, publish.unique_id)) {
            Some((index, mapped)) if !plan.definition.out[index].paused => {
                success = plan.successes.out.get(index);
                mapped
            }
            None if plan.mapping.route(&message.topic).is_some() => Ok(Results::Several(Vec::new())),
            Some(_) | None => {
                self.context.monitor.dropped.inc();
                return confirmation.confirm(Ok(()));
            }
        };

        // Owners and CONNECT packets wait for wills and dead letters, so these must not wait for the target.
        let is_internal = publish.publisher == Publisher::Other;
        let waiter = if is_internal || message.qos == QoS::AtMostOnce {
            confirmation.confirm(Ok(()));
            let patience = if is_internal { Duration::ZERO } else { STALL };
            let of_topic = mapped
                .as_deref()
                .unwrap_or_default()
                .iter()
                .map(|record| plan.outlets[record.topic].congestion());
            if of_topic.chain([&self.context.congestion]).any(|limit| limit.is_blocked_for(patience)) {
                return self.context.monitor.dropped.inc();
            }
            None
        } else {
            Some(Waiter::Publisher(confirmation))
        };
        match (success, &mapped) {
            (Some(success), Ok(records)) if !records.is_empty() => success.note(message),
            (Some(success), Err(cause)) => {
                let pending = Pending::new(&self.context, message, Origin::Local(metadata), 0, waiter);
                return pending.reject(Reason::of(success, cause), cause.to_string());
            }
            _ => {}
        }
        send(&plan.outlets, &self.context, message, metadata, mapped, waiter);
    }

    fn accepts_from(&self, publisher: Publisher) -> bool {
        publisher != self.context.publisher
    }

    fn discards(&self, topic: &TopicName) -> bool {
        self.buffer.discards(topic)
    }

    fn back_pressure(&self, topic: &TopicName, qos: QoS) -> Option<BoxFuture<'static, ()>> {
        let current = self.plan.borrow();
        let plan = current.as_ref()?;
        let of_topics = plan.outlets.iter().map(|outlet| outlet.congestion());
        if !of_topics.chain([&self.context.congestion]).any(Congestion::is_congested) {
            return None;
        }
        // The routes after one without a condition never apply.
        let mut is_open = true;
        let routes = plan.mapping.matching(topic).take_while(|route| {
            std::mem::replace(&mut is_open, plan.definition.out[route.index].when.is_some())
        });
        let must_wait = |limit: &Congestion| {
            limit.is_congested() && (qos != QoS::AtMostOnce || !limit.is_blocked_for(STALL))
        };
        let of_topic = |route: &Route, index: usize| {
            Some(plan.outlets[index].congestion())
                .filter(|limit| must_wait(limit) && route.may_select(topic, index))
        };
        let of_bridge = Some(&self.context.congestion).filter(|limit| must_wait(limit));
        let of_route =
            |route: &Route| of_bridge.or_else(|| route.topics().find_map(|index| of_topic(route, index)));
        let until_uncongested =
            routes.filter(|route| !route.is_paused).find_map(of_route)?.until_uncongested();
        // The publisher asks again, because the routes can change and the backlog can stall.
        Some(Box::pin(async move { drop(tokio::time::timeout(STALL, until_uncongested).await) }))
    }
}

impl fmt::Debug for Bridge {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Bridge").field(&self.context.monitor.name).finish()
    }
}
