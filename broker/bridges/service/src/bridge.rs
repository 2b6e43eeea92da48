//! A configured bridge. A direct bridge is a sink of the router, which maps messages and applies back-pressure.

use crate::dead_letter::Reason;
use crate::host::Host;
use crate::kept::Origin;
use crate::outlet::{Outlet, SizedRecord};
use crate::pending::{BridgeContext, Pending, Waiter};
use bytestring::ByteString;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeStatus;
use tidemill_contract::bridges::{self as contract, buffer_name};
use tidemill_contract::config::Kafka;
use tidemill_core::format::StorageFormat;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::topic::TopicName;
use tidemill_mapping::{KafkaRecord, Mapping, Route, Source, Unmappable};
use tidemill_server::router::{Confirmation, PublishContext, Publisher, Sink};
use tidemill_store::congestion::Congestion;
use tidemill_streams::buffer_sink::BufferSink;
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
    /// `None` for an MQTT bridge.
    pub(crate) connection: Option<Kafka>,
    pub(crate) is_buffered: bool,
    /// When this broker applied the definition.
    pub(crate) applied_ms: u64,
    pub(crate) mapping: Mapping,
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

    pub(crate) fn status(&self, host: Option<&Host>) -> BridgeStatus {
        let (plan, topics) = (self.plan(), self.outlets().iter().map(|outlet| outlet.status()).collect());
        let error = plan.as_deref().zip(host).and_then(|(plan, host)| self.error(plan, host));
        self.context.monitor.status(topics, plan.is_some_and(|plan| plan.is_buffered), error)
    }

    fn error(&self, plan: &Plan, host: &Host) -> Option<String> {
        if let Some(peer) = (host.peer_without_bridges)() {
            return Some(format!("broker {peer} does not support bridges; upgrade it"));
        }
        if (plan.is_buffered || !plan.definition.inbound.is_empty())
            && host.format.current() < StorageFormat::V2
        {
            let reasons = host.format.status().waiting_for;
            // A new cluster switches by itself. Its tasks are connecting until then.
            return (!reasons.is_empty())
                .then(|| format!("the bridge waits for storage format 2: {}", reasons.join(", ")));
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

    pub(crate) fn active_route(&self, topic: &TopicName) -> Option<&Route> {
        self.mapping.route(topic).filter(|route| !route.is_paused)
    }
}

/// Queues the record of `message` for its Kafka topic, or publishes a dead letter.
pub(crate) fn send(
    outlets: &[Arc<Outlet>],
    bridge: &Arc<BridgeContext>,
    message: &Arc<Message>,
    username: Option<&ByteString>,
    mapped: Result<KafkaRecord, Unmappable>,
    waiter: Option<Waiter>,
) {
    let bytes = mapped.as_ref().map_or(0, KafkaRecord::bytes);
    let pending = Pending::new(bridge, message, Origin::Local(username.cloned()), bytes, waiter);
    match mapped {
        Ok(record) => outlets[record.topic].send(SizedRecord { record, bytes }, pending),
        Err(cause) => pending.reject(Reason::Unmappable, cause.to_string()),
    }
}

impl Sink for Bridge {
    fn accept(&self, message: &Arc<Message>, publish: PublishContext<'_>, confirmation: Confirmation) {
        let Some(plan) = self.plan() else { return confirmation.confirm(Ok(())) };
        let Some(route) = plan.active_route(&message.topic) else {
            self.context.monitor.dropped.inc();
            return confirmation.confirm(Ok(()));
        };
        let mapped = route.map(&Source::new(message, publish.username, publish.unique_id));

        // Owners and CONNECT packets wait for wills and dead letters, so these must not wait for the target.
        let is_internal = publish.publisher == Publisher::Other;
        let waiter = if is_internal || message.qos == QoS::AtMostOnce {
            confirmation.confirm(Ok(()));
            let patience = if is_internal { Duration::ZERO } else { STALL };
            let of_topic = mapped.iter().map(|record| plan.outlets[record.topic].congestion());
            if of_topic.chain([&self.context.congestion]).any(|limit| limit.is_blocked_for(patience)) {
                return self.context.monitor.dropped.inc();
            }
            None
        } else {
            Some(Waiter::Publisher(confirmation))
        };
        send(&plan.outlets, &self.context, message, publish.username, mapped, waiter);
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
        let route = plan.active_route(topic)?;
        let must_wait = |limit: &Congestion| {
            limit.is_congested() && (qos != QoS::AtMostOnce || !limit.is_blocked_for(STALL))
        };
        let of_topic = |index: usize| {
            Some(plan.outlets[index].congestion())
                .filter(|limit| must_wait(limit) && route.may_select(topic, index))
        };
        let of_bridge = Some(&self.context.congestion).filter(|limit| must_wait(limit));
        let relieved = of_bridge.or_else(|| route.topics().find_map(of_topic))?.relieved();
        // The publisher asks again, because the routes can change and the backlog can stall.
        Some(Box::pin(async move { drop(tokio::time::timeout(STALL, relieved).await) }))
    }
}

impl fmt::Debug for Bridge {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Bridge").field(&self.context.monitor.name).finish()
    }
}
