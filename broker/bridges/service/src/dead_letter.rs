//! Publishes rejected messages to `$dead/bridge/NAME`.

use crate::monitor::count_loss;
use crate::pending::Pending;
use futures::StreamExt;
use futures::future::OptionFuture;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::queue::dead_letter::TOPIC;
use tidemill_core::queue::partition::dead_letters::DEAD_LETTER_REASON;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_server::metrics::Cause;
use tidemill_server::router::{Publisher, RouteCache, Router};
use tidemill_store::AppendError;
use tokio::sync::mpsc;

/// If more dead letters are queued, their publishers are disconnected.
pub(crate) const QUEUE_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Reason {
    Unmappable,
    Rejected,
}

pub(crate) struct DeadLetter {
    pub(crate) pending: Pending,
    pub(crate) reason: Reason,
    pub(crate) detail: String,
}

/// Publishes dead letters in order. Each counts against the memory limit of its bridge until it is durable.
pub(crate) async fn publish_all(router: &Router, letters: &mut mpsc::Receiver<DeadLetter>) {
    let mut cache = RouteCache::new(Publisher::Other);
    let publish = |letter: DeadLetter| {
        let outcome =
            letter.build().map(|message| router.publish_internal(&Arc::new(message), None, &mut cache));
        let DeadLetter { pending, detail, .. } = letter;
        async move {
            let monitor = &pending.bridge.monitor;
            monitor.record_dead_letter(&pending.message, detail);
            match OptionFuture::from(outcome).await {
                Some(Ok(Ok(()))) => monitor.dead_letters.inc(),
                None | Some(Ok(Err(AppendError::Refused { .. }))) => monitor.dropped.inc(),
                Some(Ok(Err(_)) | Err(_)) => return pending.abandon(),
            }
            let is_reliable = pending.message.qos != QoS::AtMostOnce;
            count_loss(&monitor.broker, &monitor.name, Cause::BRIDGE_REJECTED, is_reliable.into());
            pending.acknowledge_rejection();
        }
    };
    futures::stream::poll_fn(|context| letters.poll_recv(context)).for_each_concurrent(None, publish).await;
}

impl DeadLetter {
    /// `None` if the message is a dead letter itself, which prevents loops.
    fn build(&self) -> Option<Message> {
        let message = &*self.pending.message;
        if message.topic.as_str().starts_with("$dead/") {
            return None;
        }
        let reason = match self.reason {
            Reason::Unmappable => "unmappable",
            Reason::Rejected => "rejected",
        };
        let mut properties = message.properties.clone().unwrap_or_default();
        properties.message_expiry_secs = None;
        properties.user_properties.retain(|(name, _)| !name.starts_with("dead-letter-"));
        properties.user_properties.extend([
            (DEAD_LETTER_REASON.into(), reason.into()),
            ("dead-letter-detail".into(), self.detail.as_str().into()),
            (TOPIC.into(), message.topic.text().clone()),
            ("dead-letter-client-id".into(), message.publisher.clone()),
        ]);
        Some(Message {
            topic: TopicName::parse(format!("$dead/bridge/{}", self.pending.bridge.monitor.name)).ok()?,
            payload: message.payload.clone(),
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: Some(properties),
            publisher: message.publisher.clone(),
            publish_time_ms: unix_ms(),
            skips_group_queues: false,
        })
    }
}
