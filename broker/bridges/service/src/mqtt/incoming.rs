//! Publishes the inbound messages of one connection, and acknowledges them in order.
//!
//! The socket is always read, because it also has the PUBACKs of outbound messages. If the queue is full, QoS 1 messages
//! stay unacknowledged. The remote broker repeats them on the next connection.

use super::error::Failure;
use super::feed::first_match;
use super::replay::Replay;
use crate::bridge::Plan;
use crate::dead_letter::Reason;
use crate::ingress::{Ingress, STALL, STALL_REASON};
use crate::kept::Origin;
use crate::pending::Completion;
use crate::sender::Session;
use bytestring::ByteString;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;
use tidemill_codec::DecodeError;
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, AckKind, PacketId, PublishPacket, QoS, ReasonCode};
use tidemill_core::topic::TopicName;
use tidemill_mapping::{Results, Source};
use tidemill_runtime::clock::unix_ms;
use tidemill_server::mailbox::WriteBatch;

pub(super) const RECEIVE_MAXIMUM: u16 = 1_000;
/// QoS 0 messages are dropped above half of this size.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// An estimate of the fixed memory of a queued message.
const MESSAGE_OVERHEAD_BYTES: usize = 512;
/// The source topic of a dead letter whose own topic is invalid.
const INVALID_TOPIC: &str = "$invalid";

enum Action {
    Publish(Arc<Message>),
    Reject(Arc<Message>, Origin, Reason, String),
    Discard,
    /// A retained value that this broker already has, or a message without results.
    Unchanged,
}

struct Receipt {
    /// It has QoS 1. Only the last result of a message has `ack`.
    is_reliable: bool,
    ack: Option<(AckKind, PacketId)>,
    bytes: usize,
}

pub(super) struct Incoming<'a> {
    session: &'a Session<'a>,
    publisher: ByteString,
    /// Set until the retained messages have arrived.
    pub(super) replay: Option<Replay>,
    connected_ms: u64,
    queued: VecDeque<(Action, Receipt)>,
    started: VecDeque<(Option<Completion>, Receipt)>,
    bytes: usize,
    back_pressure: Option<BoxFuture<'static, ()>>,
    /// No more QoS 1 messages are accepted on this connection.
    is_closed: bool,
    /// When the oldest unfinished message was first seen by [`Self::error`].
    waiting_since: Option<Instant>,
}

impl<'a> Incoming<'a> {
    pub(super) fn new(session: &'a Session<'a>) -> Self {
        let (publisher, (queued, started)) = (session.plan.definition.client_id().into(), Default::default());
        Self {
            session,
            publisher,
            queued,
            started,
            replay: None,
            connected_ms: unix_ms(),
            bytes: 0,
            back_pressure: None,
            is_closed: false,
            waiting_since: None,
        }
    }

    /// Leaves the QoS 1 messages that were not published yet to the next connection.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.queued.retain(|(_, receipt)| !receipt.is_reliable);
    }

    /// Whether it is closed and has acknowledged all accepted messages.
    pub(super) fn has_ended(&self) -> bool {
        let queued = self.queued.iter().map(|(_, receipt)| receipt);
        let started = self.started.iter().map(|(_, receipt)| receipt);
        self.is_closed && started.chain(queued).all(|receipt| !receipt.is_reliable)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.bytes == 0
    }

    /// It must be called regularly.
    pub(super) fn error(&mut self) -> Option<String> {
        let is_stalled =
            self.bytes > 0 && self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= STALL;
        is_stalled.then(|| STALL_REASON.to_owned())
    }

    pub(super) fn receive(&mut self, packet: PublishPacket, error: Option<DecodeError>) {
        // The session can have QoS 2 messages from an earlier client. They are published at least once.
        let kind = if packet.qos == QoS::ExactlyOnce { AckKind::PubRec } else { AckKind::PubAck };
        let ack = packet.packet_id.map(|id| (kind, id));
        if ack.is_none() && self.bytes >= QUEUE_BYTES_MAX / 2 {
            return self.session.context.monitor.dropped.inc();
        }
        self.is_closed |= self.bytes >= QUEUE_BYTES_MAX;
        if ack.is_some() && self.is_closed {
            return;
        }
        match self.actions(packet, error) {
            Results::One(action) => self.enqueue(action, ack, ack.is_some()),
            Results::Several(actions) => {
                self.session.context.monitor.filtered.inc_by(actions.is_empty().into());
                actions.into_iter().for_each(|action| self.enqueue(action, None, ack.is_some()));
                self.enqueue(Action::Unchanged, ack, ack.is_some());
            }
        }
    }

    fn enqueue(&mut self, action: Action, ack: Option<(AckKind, PacketId)>, is_reliable: bool) {
        let bytes = match &action {
            Action::Publish(message) | Action::Reject(message, ..) => {
                MESSAGE_OVERHEAD_BYTES + message.held_bytes()
            }
            Action::Discard | Action::Unchanged => MESSAGE_OVERHEAD_BYTES,
        };
        self.bytes += bytes;
        self.queued.push_back((action, Receipt { is_reliable, ack, bytes }));
    }

    fn actions(&mut self, packet: PublishPacket, error: Option<DecodeError>) -> Results<Action> {
        let PublishPacket { topic, payload, qos, retain, mut properties, .. } = packet;
        let mut error = error.map(|error| format!("{error}; the payload was discarded"));
        let topic = TopicName::parse(topic).unwrap_or_else(|cause| {
            error.get_or_insert(cause.to_string());
            TopicName::parse(INVALID_TOPIC).expect("the constant is a topic name")
        });
        let is_wrong = |is_utf8: &mut bool| *is_utf8 && str::from_utf8(&payload).is_err();
        if properties.as_mut().and_then(|all| all.payload_is_utf8.take_if(is_wrong)).is_some() {
            error = Some("the payload is marked as UTF-8 but is not valid UTF-8".to_owned());
        }
        let (publisher, publish_time_ms) = (self.publisher.clone(), unix_ms());
        let message = Arc::new(Message {
            topic,
            payload,
            qos,
            retain,
            properties,
            publisher,
            publish_time_ms,
            skips_group_queues: false,
        });
        if let Some(detail) = error {
            return Results::One(Action::Reject(message, Origin::Invalid, Reason::Rejected, detail));
        }
        let Plan { mapping, successes, .. } = &**self.session.plan;
        let routed = mapping.map_from_mqtt(&Source::new(&message, None, None));
        if let Some((index, Ok(results))) = &routed
            && !results.is_empty()
        {
            successes.inbound[*index].note(&message);
        }
        let mut action = |topic: Option<&TopicName>, mapped: Message| {
            if mapped.retain && self.is_unchanged(topic.unwrap_or(&mapped.topic), &mapped) {
                Action::Unchanged
            } else {
                Action::Publish(Arc::new(mapped))
            }
        };
        Results::One(match routed {
            Some((index, _)) if mapping.from_mqtt[index].is_paused => Action::Discard,
            Some((_, Ok(Results::One(mapped)))) => action(Some(&message.topic), mapped),
            Some((_, Ok(all))) => {
                return Results::Several(all.into_iter().map(|mapped| action(None, mapped)).collect());
            }
            Some((index, Err(cause))) => {
                let reason = Reason::of(&successes.inbound[index], &cause);
                Action::Reject(message, Origin::Remote, reason, cause.to_string())
            }
            None if first_match(&mapping.from_mqtt, &message.topic).is_some() => {
                return Results::Several(Vec::new());
            }
            None => Action::Discard,
        })
    }

    fn is_unchanged(&mut self, remote_topic: &TopicName, mapped: &Message) -> bool {
        let (Some(replay), Session { host, plan, partition, .. }) = (&mut self.replay, self.session) else {
            return false;
        };
        let is_known = host.router.find_retained(&mapped.topic).is_some_and(|local| {
            // A new local value will replace the remote one.
            let is_newer = local.publisher != self.publisher
                && local.publish_time_ms >= self.connected_ms
                && first_match(&plan.mapping.to_mqtt, &local.topic).is_some()
                && partition.unsent().messages > 0;
            is_newer || local.payload == mapped.payload
        });
        replay.is_unchanged(remote_topic.as_str(), &mapped.payload, is_known, Instant::now())
    }

    /// Publishes queued messages until there is back-pressure.
    pub(super) fn publish(&mut self, ingress: &mut Ingress) {
        if self.queued.is_empty() || self.back_pressure.is_some() {
            return;
        }
        let Session { host, context, .. } = self.session;
        let mut batch = WriteBatch::begin(host.router.metrics());
        while let Some((action, receipt)) = self.queued.pop_front() {
            let completion = match action {
                Action::Publish(ref message) => match ingress.try_publish(message, &mut batch) {
                    Ok(completion) => Some(completion),
                    Err(back_pressure) => {
                        self.back_pressure = Some(back_pressure);
                        self.queued.push_front((action, receipt));
                        break;
                    }
                },
                Action::Reject(message, origin, reason, detail) => {
                    Some(context.dead_letter(&message, origin, reason, detail))
                }
                Action::Unchanged => None,
                Action::Discard => {
                    context.monitor.unrouted.inc();
                    None
                }
            };
            self.started.push_back((completion, receipt));
        }
        batch.finish();
    }

    /// Waits until messages are durable or the back-pressure ends. Adds their acknowledgements to `acks`. Cancel-safe.
    pub(super) async fn progress(&mut self, acks: &mut Vec<Ack>) -> Result<(), Failure> {
        let poll = poll_fn(|context| {
            let mut has_progress = self
                .back_pressure
                .take_if(|back_pressure| back_pressure.poll_unpin(context).is_ready())
                .is_some();
            while let Some((completion, receipt)) = self.started.front_mut() {
                match completion.as_mut().map(|completion| completion.poll_unpin(context)) {
                    Some(Poll::Pending) => break,
                    Some(Poll::Ready(Err(_))) if receipt.is_reliable => {
                        return Poll::Ready(Err(Failure::NotStored));
                    }
                    Some(Poll::Ready(Err(_))) => self.session.context.monitor.dropped.inc(),
                    Some(Poll::Ready(Ok(()))) | None => {}
                }
                acks.extend(receipt.ack.map(|(kind, id)| Ack::new(kind, id, ReasonCode::SUCCESS)));
                self.bytes -= receipt.bytes;
                self.started.pop_front();
                self.waiting_since = None;
                has_progress = true;
            }
            if has_progress { Poll::Ready(Ok(())) } else { Poll::Pending }
        });
        // One read can have more messages than the budget of a task, so the queue would grow.
        tokio::task::unconstrained(poll).await
    }
}

impl Drop for Incoming<'_> {
    fn drop(&mut self) {
        self.close();
        self.session.context.monitor.dropped.inc_by(self.queued.len() as u64);
    }
}
