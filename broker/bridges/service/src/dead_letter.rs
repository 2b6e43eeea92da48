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
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tidemill_cluster_api::{DeadLetterError, DeadLetters};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::queue::dead_letter::{TOPIC, build_with};
use tidemill_core::queue::partition::dead_letters::DEAD_LETTER_REASON;
use tidemill_core::stream::field::Field;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicName;
use tidemill_mapping::Unmappable;
use tidemill_metrics::Cause;
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::random::random_u64;
use tidemill_server::router::{KeptValues, Router, RouterDeadLetters};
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
    router: &Arc<Router>,
    host: &OnceLock<Arc<Host>>,
    letters: &mut mpsc::Receiver<DeadLetter>,
) {
    let (publisher, mut number) = (RouterDeadLetters::new(router), random_u64() >> 1);
    let publish = |letter: DeadLetter| {
        number += 1;
        letter.publish(&publisher, host.get().map(Arc::as_ref), number)
    };
    futures::stream::poll_fn(|context| letters.poll_recv(context)).for_each_concurrent(None, publish).await;
}

impl DeadLetter {
    pub(crate) fn new(pending: Pending, reason: Reason, detail: String) -> Self {
        Self { plan_number: pending.bridge.overflow.plan_number(), pending, reason, detail }
    }

    async fn publish(self, publisher: &RouterDeadLetters, host: Option<&Host>, number: u64) {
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
        let outcome = self.build().map(|message| publisher.publish(Arc::new(message)));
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
            Some(Ok(())) => monitor.dead_letters.inc(),
            None | Some(Err(DeadLetterError::Refused { .. })) => monitor.dropped.inc(),
            Some(Err(DeadLetterError::Unavailable)) => return self.pending.abandon(),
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
        let reason = match self.reason {
            Reason::Unmappable | Reason::UnmappableBy(_) => "unmappable",
            Reason::Rejected | Reason::Denied => "rejected",
        };
        let mut added = vec![
            (DEAD_LETTER_REASON, reason.into()),
            ("dead-letter-detail", self.detail.as_str().into()),
            (TOPIC, message.topic.text().clone()),
            ("dead-letter-client-id", message.publisher.clone()),
        ];
        if let Origin::Record(record) = &self.pending.origin {
            added.push(("dead-letter-partition", record.partition.to_string().into()));
            added.push(("dead-letter-offset", record.offset.to_string().into()));
            added.extend(record.key.clone().map(|key| ("dead-letter-key", key)));
        }
        let topic = TopicName::parse(format!("$dead/bridge/{}", self.pending.bridge.monitor.name)).ok()?;
        build_with(message.clone(), topic, added, unix_ms())
    }
}
