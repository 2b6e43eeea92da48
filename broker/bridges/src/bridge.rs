//! A bridge as a sink of the router: it maps messages and applies back-pressure.

use crate::dead_letter::Reason;
use crate::outlet::{Outlet, SizedRecord};
use crate::pending::{BridgeContext, Pending};
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeStatus;
use tidemill_contract::bridges::CreateTopics;
use tidemill_contract::config::Kafka;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::topic::TopicName;
use tidemill_mapping::{Mapping, Source};
use tidemill_server::router::{Confirmation, PublishContext, Publisher, Sink};
use tidemill_store::congestion::Congestion;
use tokio::sync::watch;

/// QoS 0 messages are dropped when a full backlog has made no progress for this time.
const STALL: Duration = Duration::from_secs(1);

pub(crate) struct Bridge {
    pub(crate) context: Arc<BridgeContext>,
    /// `None` after the bridge was removed.
    pub(crate) plan: watch::Sender<Option<Arc<Plan>>>,
}

/// The compiled definition of a bridge.
pub(crate) struct Plan {
    pub(crate) connection: Kafka,
    pub(crate) create_topics: Option<CreateTopics>,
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

    pub(crate) fn status(&self) -> BridgeStatus {
        self.context.monitor.status(self.outlets().iter().map(|outlet| outlet.status()).collect())
    }
}

impl Sink for Bridge {
    fn accept(&self, message: &Arc<Message>, publish: PublishContext<'_>, confirmation: Confirmation) {
        let Some(plan) = self.plan() else { return confirmation.confirm(Ok(())) };
        let Some(route) = plan.mapping.route(&message.topic) else { return confirmation.confirm(Ok(())) };
        let mapped = route.map(&Source::new(message, publish.username, publish.unique_id));

        // Owners and CONNECT packets wait for wills and dead letters, so these must not wait for the target.
        let is_internal = publish.publisher == Publisher::Other;
        let confirmation = if is_internal || message.qos == QoS::AtMostOnce {
            confirmation.confirm(Ok(()));
            let patience = if is_internal { Duration::ZERO } else { STALL };
            let of_topic = mapped.iter().map(|record| plan.outlets[record.topic].congestion());
            if of_topic.chain([&self.context.congestion]).any(|limit| limit.is_blocked_for(patience)) {
                return self.context.monitor.dropped.inc();
            }
            None
        } else {
            Some(confirmation)
        };
        match mapped {
            Ok(record) => {
                let (bytes, outlet) = (record.bytes(), &plan.outlets[record.topic]);
                outlet.send(
                    SizedRecord { record, bytes },
                    Pending::new(&self.context, message, bytes, confirmation),
                );
            }
            Err(cause) => Pending::new(&self.context, message, 0, confirmation)
                .reject(Reason::Unmappable, cause.to_string()),
        }
    }

    fn back_pressure(&self, topic: &TopicName, qos: QoS) -> Option<BoxFuture<'static, ()>> {
        let plan = self.plan()?;
        let route = plan.mapping.route(topic)?;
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
