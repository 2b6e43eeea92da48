//! Keeps rejected messages, and publishes them to `$dead/bridge/NAME`.

pub(crate) mod overflow;
pub(crate) mod streak;

use crate::host::Host;
use crate::kept::{DEAD, Kept, Origin};
use crate::monitor::count_loss;
use crate::pending::Pending;
use crate::set_aside::NOT_STORED;
use crate::success::Success;
use futures::StreamExt;
use futures::future::OptionFuture;
use overflow::Outcome;
use parking_lot::Mutex;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::queue::dead_letter::TOPIC;
use tidemill_core::queue::partition::dead_letters::DEAD_LETTER_REASON;
use tidemill_core::stream::field::Field;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicName;
use tidemill_mapping::Unmappable;
use tidemill_metrics::Cause;
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::random::random_u64;
use tidemill_server::router::{KeptValues, Publisher, RouteCache, Router};
use tidemill_store::AppendError;
use tokio::sync::mpsc;

/// If more dead letters are queued, their publishers are disconnected.
pub(crate) const QUEUE_MAX: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(crate) enum Reason {
    Unmappable,
    /// As `Unmappable`, but the message is retried unless it is kept or the route has worked.
    UnmappableBy(Arc<Success>),
    Rejected,
    /// As `Rejected`, but the message is retried unless it is kept.
    Denied,
}

pub(crate) struct DeadLetter {
    pub(crate) pending: Pending,
    reason: Reason,
    detail: String,
    plan_number: u64,
}

impl Reason {
    /// For an error of the direct or inbound route that has `success`.
    pub(crate) fn of(success: &Arc<Success>, cause: &Unmappable) -> Self {
        if matches!(cause, Unmappable::Loop) {
            Self::Unmappable
        } else {
            Self::UnmappableBy(Arc::clone(success))
        }
    }
}

/// Publishes dead letters in order. Each counts against the memory limit of its bridge until it is durable.
pub(crate) async fn publish_all(
    router: &Router,
    host: &OnceLock<Arc<Host>>,
    letters: &mut mpsc::Receiver<DeadLetter>,
) {
    let (cache, mut number) = (Mutex::new(RouteCache::new(Publisher::Other)), random_u64() >> 1);
    let publish = |letter: DeadLetter| {
        number += 1;
        letter.publish(router, host.get().map(Arc::as_ref), &cache, number)
    };
    futures::stream::poll_fn(|context| letters.poll_recv(context)).for_each_concurrent(None, publish).await;
}

impl DeadLetter {
    pub(crate) fn new(pending: Pending, reason: Reason, detail: String) -> Self {
        Self { plan_number: pending.bridge.overflow.plan_number(), pending, reason, detail }
    }

    async fn publish(self, router: &Router, host: Option<&Host>, cache: &Mutex<RouteCache>, number: u64) {
        let mut reply = None;
        let kept = match host {
            Some(host) => match self.decide(host, None).await {
                Outcome::Keep => Some(self.keep(host, number)),
                Outcome::SetAside(request) => {
                    reply = Some(request);
                    Some(self.keep(host, number))
                }
                Outcome::Discard => None,
                Outcome::Retry => return self.pending.abandon(),
            },
            None => None,
        };
        let outcome =
            self.build().map(|message| router.publish_internal(&Arc::new(message), None, &mut cache.lock()));
        let Pending { bridge, message, origin, .. } = &self.pending;
        let monitor = &bridge.monitor;
        monitor.record_dead_letter(message, origin, &self.detail);
        let kept = OptionFuture::from(kept).await;
        let must_be_kept = reply.is_some() || matches!(self.reason, Reason::Denied);
        if let Some(reply) = reply {
            // The request may have timed out.
            let _ = reply.send(if matches!(kept, Some(Ok(()))) { Ok(()) } else { Err(NOT_STORED) });
        }
        match kept {
            Some(Ok(())) => {}
            None | Some(Err(_)) if must_be_kept => return self.pending.abandon(),
            None => self.count_discarded("check keptBytes"),
            Some(Err(refusal @ AppendError::Refused { .. })) => {
                if let Some(host) = host
                    && matches!(self.decide(host, Some(&refusal)).await, Outcome::Retry)
                {
                    return self.pending.abandon();
                }
                self.count_discarded(&refusal.to_string());
            }
            Some(Err(_)) => return self.pending.abandon(),
        }
        match OptionFuture::from(outcome).await {
            Some(Ok(Ok(()))) => monitor.dead_letters.inc(),
            None | Some(Ok(Err(AppendError::Refused { .. }))) => monitor.dropped.inc(),
            Some(Ok(Err(_)) | Err(_)) => return self.pending.abandon(),
        }
        let is_reliable = message.qos != QoS::AtMostOnce;
        count_loss(&monitor.broker, &monitor.name, Cause::BRIDGE_REJECTED, is_reliable.into());
        self.pending.acknowledge_rejection();
    }

    fn count_discarded(&self, cause: &str) {
        let monitor = &self.pending.bridge.monitor;
        monitor.record_error(format!("a dead letter was not kept; {cause}"));
        monitor.not_kept.inc();
    }

    /// Starts to store the message.
    fn keep(&self, host: &Host, number: u64) -> impl Future<Output = Result<(), AppendError>> + use<> {
        let Pending { bridge, message, origin, .. } = &self.pending;
        let value =
            Kept { origin: origin.clone(), detail: self.detail.clone(), message: Arc::clone(message) }
                .to_bytes();
        let (bridge, bytes) = (Arc::clone(bridge), KeptValues::size_of(&value));
        bridge.storing_bytes.fetch_add(bytes, Ordering::Relaxed);
        let key = format!("{}/{DEAD}{:011x}{number:016x}", bridge.monitor.name, unix_ms());
        let stored = host.router.store_kept(vec![(key, value)]);
        async move {
            let outcome = stored.await;
            bridge.storing_bytes.fetch_sub(bytes, Ordering::Relaxed);
            outcome
        }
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
            Reason::Unmappable | Reason::UnmappableBy(_) => "unmappable",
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
