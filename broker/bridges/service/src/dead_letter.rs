//! Keeps rejected messages, and publishes them to `$dead/bridge/NAME`.

use crate::host::Host;
use crate::kept::{DEAD, Kept, Origin};
use crate::monitor::count_loss;
use crate::pending::Pending;
use futures::StreamExt;
use futures::future::OptionFuture;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::queue::dead_letter::TOPIC;
use tidemill_core::queue::partition::dead_letters::DEAD_LETTER_REASON;
use tidemill_core::stream::field::Field;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::random::random_u64;
use tidemill_server::metrics::Cause;
use tidemill_server::router::{KeptValues, Publisher, RouteCache, Router};
use tidemill_store::AppendError;
use tokio::sync::mpsc;

/// If more dead letters are queued, their publishers are disconnected.
pub(crate) const QUEUE_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Reason {
    Unmappable,
    Rejected,
    /// As `Rejected`, but the message is retried unless it is kept.
    Denied,
}

pub(crate) struct DeadLetter {
    pub(crate) pending: Pending,
    pub(crate) reason: Reason,
    pub(crate) detail: String,
}

/// Publishes dead letters in order. Each counts against the memory limit of its bridge until it is durable.
pub(crate) async fn publish_all(
    router: &Router,
    host: &OnceLock<Arc<Host>>,
    letters: &mut mpsc::Receiver<DeadLetter>,
) {
    let (mut cache, mut number) = (RouteCache::new(Publisher::Other), random_u64() >> 1);
    let publish = |letter: DeadLetter| {
        number += 1;
        let kept = host.get().and_then(|host| letter.keep(host, number));
        let outcome =
            letter.build().map(|message| router.publish_internal(&Arc::new(message), None, &mut cache));
        let DeadLetter { pending, detail, reason } = letter;
        async move {
            let monitor = &pending.bridge.monitor;
            monitor.record_dead_letter(&pending.message, pending.origin.describe(detail));
            match (OptionFuture::from(kept).await, reason) {
                (Some(Ok(())), _) => {}
                (None | Some(Err(AppendError::Refused { .. })), Reason::Unmappable | Reason::Rejected) => {
                    monitor.record_error("a dead letter was not kept; check keptBytes".to_owned());
                    monitor.not_kept.inc();
                }
                (None | Some(Err(_)), _) => return pending.abandon(),
            }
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
    /// Starts to store the message. `None` if there is no room.
    fn keep(
        &self,
        host: &Host,
        number: u64,
    ) -> Option<impl Future<Output = Result<(), AppendError>> + use<>> {
        let Pending { bridge, message, origin, .. } = &self.pending;
        // The MQTT client has checked the room for a denied message.
        if bridge.kept_room(host, DEAD) == 0 && !matches!(self.reason, Reason::Denied) {
            return None;
        }
        let value =
            Kept { origin: origin.clone(), detail: self.detail.clone(), message: Arc::clone(message) }
                .to_bytes();
        let (bridge, bytes) = (Arc::clone(bridge), KeptValues::size_of(&value));
        bridge.storing_bytes.fetch_add(bytes, Ordering::Relaxed);
        let key = format!("{}/{DEAD}{:011x}{number:016x}", bridge.monitor.name, unix_ms());
        let stored = host.router.store_kept(vec![(key, value)]);
        Some(async move {
            let outcome = stored.await;
            bridge.storing_bytes.fetch_sub(bytes, Ordering::Relaxed);
            outcome
        })
    }

    /// `None` if the message is a dead letter itself, which prevents loops.
    fn build(&self) -> Option<Message> {
        let tenant = self.pending.bridge.tenant.lock().clone();
        Tenant::derive(tenant.as_ref(), &self.pending.message, |message| self.build_of(message))
    }

    fn build_of(&self, message: &Message) -> Option<Message> {
        if message.topic.as_str().starts_with("$dead/") {
            return None;
        }
        let reason = match self.reason {
            Reason::Unmappable => "unmappable",
            Reason::Rejected | Reason::Denied => "rejected",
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
        if let Origin::Record(record) = &self.pending.origin {
            let numbers =
                [("dead-letter-partition", record.partition.into()), ("dead-letter-offset", record.offset)];
            properties
                .user_properties
                .extend(numbers.map(|(name, number)| (name.into(), number.to_string().into())));
            properties.user_properties.extend(record.key.clone().map(|key| ("dead-letter-key".into(), key)));
        }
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
