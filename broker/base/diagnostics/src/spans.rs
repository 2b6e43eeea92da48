//! OpenTelemetry spans of sampled messages, and their export queue.
//!
//! The sampling decision, the trace ID and the ID of the publish span are functions of the message. Every broker
//! therefore computes the same values, and no trace context is stored or forwarded.

use crate::traces::{Clock, Step, Summary};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::message::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Further spans are discarded and counted.
const QUEUE_SPANS: usize = 8_192;
/// Only this many user properties are searched for `traceparent`, because the search runs for each delivery.
const PROPERTIES_MAX: usize = 64;

#[derive(Debug)]
pub struct Span {
    pub trace_id: u128,
    pub id: u64,
    pub parent_id: Option<u64>,
    pub operation: Operation,
    pub outcome: Outcome,
    pub start_us: u64,
    pub end_us: u64,
    /// The subscriber of a delivery, or else the publisher.
    pub client: Arc<str>,
    pub message: Arc<Summary>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Publish,
    Store { partition: u16, offset: Option<u64> },
    Deliver { qos: u8 },
    Drop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Acknowledged,
    Failed(String),
}

/// The numbers of spans that were not queued.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Discarded {
    pub rate_limited: u64,
    pub queue_full: u64,
}

#[derive(Debug)]
pub struct Spans {
    /// A message is sampled if the lower 64 bits of its fingerprint are below this value.
    threshold: u128,
    per_second: u32,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Span>,
    discarded: Discarded,
    second: u64,
    /// The spans of this second without and with a `traceparent`.
    started: [u32; 2],
    sequence: u64,
}

/// The permission to create one span.
pub(crate) struct Context {
    parent: Option<TraceParent>,
    sequence: u64,
}

/// The `traceparent` of W3C Trace Context.
#[derive(Debug, Clone, Copy)]
struct TraceParent {
    trace_id: u128,
    span_id: u64,
    is_sampled: bool,
}

impl Spans {
    pub(crate) fn new(ratio: f64, per_second: u32) -> Self {
        Self { threshold: (ratio * (1_u128 << 64) as f64) as u128, per_second, state: Mutex::default() }
    }

    /// `None` if the message is not sampled, or if the rate limit is reached.
    pub(crate) fn sample(&self, message: &Message, fingerprint: u128, clock: Clock) -> Option<Context> {
        let parent = TraceParent::of(message);
        let is_sampled =
            parent.map_or(u128::from(fingerprint as u64) < self.threshold, |parent| parent.is_sampled);
        if !is_sampled || message.topic.is_of_broker() {
            return None;
        }
        let mut state = self.state.lock();
        let second = clock() / 1_000_000;
        if second != state.second {
            (state.second, state.started) = (second, [0; 2]);
        }
        let started = &mut state.started[usize::from(parent.is_some())];
        if *started >= self.per_second {
            state.discarded.rate_limited += 1;
            return None;
        }
        *started += 1;
        state.sequence += 1;
        Some(Context { parent, sequence: state.sequence })
    }

    pub(crate) fn push(&self, span: Span) {
        let mut state = self.state.lock();
        if state.queue.len() < QUEUE_SPANS {
            state.queue.push_back(span);
        } else {
            state.discarded.queue_full += 1;
        }
    }

    /// Removes up to `limit` of the oldest spans.
    pub fn take(&self, limit: usize) -> Vec<Span> {
        let queue = &mut self.state.lock().queue;
        queue.drain(..limit.min(queue.len())).collect()
    }

    /// The counts since the previous call.
    pub fn take_discarded(&self) -> Discarded {
        std::mem::take(&mut self.state.lock().discarded)
    }
}

impl Context {
    pub(crate) fn span(self, step: Step<'_>, message: &Arc<Summary>, client: &Arc<str>, now_us: u64) -> Span {
        let (operation, start_us, outcome) = match step {
            Step::Published => {
                (Operation::Publish, message.publish_time_ms.saturating_mul(1_000), Outcome::Done)
            }
            Step::Stored { partition, offset, took_us } => {
                let outcome =
                    offset.map_or_else(|| Outcome::Failed("the append failed".to_owned()), |_| Outcome::Done);
                (Operation::Store { partition: partition.0, offset }, now_us.saturating_sub(took_us), outcome)
            }
            Step::Sent { qos, .. } => (Operation::Deliver { qos: qos as u8 }, now_us, Outcome::Done),
            Step::Dropped { reason, .. } => (Operation::Drop, now_us, Outcome::Failed(reason.to_owned())),
        };
        let remote_id = self.parent.map(|parent| parent.span_id);
        // The ID 0 is invalid.
        let publish_id = xxh3_64_with_seed(&message.fingerprint.to_le_bytes(), remote_id.unwrap_or(0)).max(1);
        let (id, parent_id) = if operation == Operation::Publish {
            (publish_id, remote_id)
        } else {
            let seed =
                xxh3_64_with_seed([now_us, self.sequence].map(u64::to_le_bytes).as_flattened(), publish_id);
            (xxh3_64_with_seed(client.as_bytes(), seed).max(1), Some(publish_id))
        };
        // Collectors sample by the lower bits of a trace ID, so these must be independent of the sampling here.
        let trace_id =
            self.parent.map_or(message.fingerprint.rotate_left(64).max(1), |parent| parent.trace_id);
        let (client, message) = (Arc::clone(client), Arc::clone(message));
        Span {
            trace_id,
            id,
            parent_id,
            operation,
            outcome,
            start_us: start_us.min(now_us),
            end_us: now_us,
            client,
            message,
        }
    }
}

impl TraceParent {
    fn of(message: &Message) -> Option<Self> {
        let mut properties = message.properties.as_ref()?.user_properties.iter().take(PROPERTIES_MAX);
        Self::parse(&properties.find(|(name, _)| name.eq_ignore_ascii_case("traceparent"))?.1)
    }

    fn parse(text: &str) -> Option<Self> {
        let (known, extension) = text.split_at_checked(55)?;
        let mut fields = known.split('-');
        let mut hex = |digits: usize| {
            let field = fields.next().filter(|field| field.len() == digits)?;
            let is_lowercase_hex = field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(field, 16).ok().filter(|_| is_lowercase_hex)
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        let has_valid_end = extension.is_empty() || (version > 0 && extension.starts_with('-'));
        let parent = Self { trace_id, span_id: span_id as u64, is_sampled: flags & 1 == 1 };
        (version != 0xff && trace_id != 0 && span_id != 0 && has_valid_end).then_some(parent)
    }
}
