//! `/v1/tail`: the publishes that match a filter, as an NDJSON stream.
//!
//! Each broker records its own publishes in a ring buffer. The broker of the reader polls all buffers at the reader's
//! speed. Each poll renews a lease, so the buffers are also removed when that broker fails.

use super::audit::Audit;
use super::connections::Seat;
use super::query::{self, Brokers, Local};
use super::refusal::Refusal;
use super::route::Route;
use super::traces::peers::{random, recordings};
use super::traces::{PAYLOAD_BYTES, check_filter, new_id};
use super::{AdminState, problem};
use crate::extract::Params;
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream::{FuturesUnordered, poll_fn};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::member::MemberId;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::traces::{TailLine, TailMessage, TraceEntry};
use tidemill_diagnostics::traces::buffer::{Chunk, Position};
use tidemill_diagnostics::traces::{Definition, TAILS_MAX};
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::lifecycle::Phase;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

const PAYLOAD_BYTES_MAX: usize = 256 << 10;
const HEARTBEAT: Duration = Duration::from_secs(2);
/// A buffer that is not polled for this long is removed.
const LEASE_MS: u64 = 30_000;
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// The pause after each poll. It limits the CPU time and the peer traffic of a tail.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// With this many chunks waiting for the reader, polling stops and the ring buffers discard messages.
const CHUNKS_MAX: usize = 2;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TailQuery {
    /// The topic filter. Write `#` as `%23` and `+` as `%2B`.
    filter: String,
    /// The included length of each payload. 0 omits payloads.
    #[schemars(range(max = PAYLOAD_BYTES_MAX), extend("default" = PAYLOAD_BYTES))]
    payload_bytes: Option<usize>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/tail", tail, "tail", "Stream the messages that match a topic filter")
            .query::<TailQuery>()
            .ndjson::<TailLine>(200, "One JSON object per line, until the reader disconnects.")
            .problem(400, "The filter or the payload length is invalid.")
            .problem(429, "Too many tails or stream connections are open."),
    ]
}

async fn tail(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    seat: ConnectInfo<Seat>,
    Params(TailQuery { filter, payload_bytes }): Params<TailQuery>,
) -> Result<Response, Refusal> {
    check_filter(&filter).map_err(Refusal::BadRequest)?;
    let payload_bytes = payload_bytes.unwrap_or(PAYLOAD_BYTES);
    if payload_bytes > PAYLOAD_BYTES_MAX {
        let detail =
            format!("payloadBytes {payload_bytes} is out of range; expected 0 to {PAYLOAD_BYTES_MAX}");
        return Err(Refusal::BadRequest(detail));
    }
    audit.target(format_args!("payloads={} filter={filter}", payload_bytes > 0));
    let close = [(header::CONNECTION, "close")];
    let open = OpenTail { id: new_id(), filter, payload_bytes };
    let detail = if !seat.move_to_tails() {
        "all stream connections of the admin port are in use; close one, or use another broker".to_owned()
    } else if !open.apply(state.brokers().local()) {
        format!("the limit of {TAILS_MAX} live tails is reached; close one and retry")
    } else {
        let (lines, mut receiver) = mpsc::channel(CHUNKS_MAX);
        tokio::spawn(
            Tail { brokers: state.brokers().clone(), open, lines, sources: Mutex::default() }.run(state),
        );
        let body =
            Body::from_stream(poll_fn(move |context| receiver.poll_recv(context)).map(Ok::<_, Infallible>));
        // nginx buffers a response without the second header.
        let headers = [("content-type", "application/x-ndjson"), ("x-accel-buffering", "no")];
        return Ok((close, headers, body).into_response());
    };
    Ok((close, problem(StatusCode::TOO_MANY_REQUESTS, "too many tails", detail)).into_response())
}

struct Tail {
    brokers: Brokers,
    open: OpenTail,
    lines: mpsc::Sender<Bytes>,
    /// The polled brokers, each with the error of its last poll.
    sources: Mutex<BTreeMap<MemberId, Option<MissingBroker>>>,
}

impl Tail {
    async fn run(self, state: Arc<AdminState>) {
        let closing = state.parts.lifecycle.reached(Phase::Closing);
        tokio::select! {
            () = self.stream(&state) => {}
            () = self.lines.closed() => {}
            () = closing.cancelled() => self.offer(TailLine::Ended { reason: "the broker is shutting down".to_owned() }),
        }
        drop(self.lines);
        self.brokers.ask_all(&CloseTail { id: self.open.id }).await;
    }

    async fn stream(&self, state: &AdminState) {
        let mut view = state.parts.cluster.view.clone();
        let mut all = self.brokers.ask_all(&self.open).await;
        all.missing
            .extend(all.answers.iter().filter(|(_, is_open)| !is_open).map(|(member, _)| at_limit(member)));
        self.offer(TailLine::Started { filter: self.open.filter.clone(), missing: all.missing });
        let mut heartbeats = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Brokers are polled independently, so an unresponsive broker delays only its own messages.
        let mut polls = FuturesUnordered::new();
        loop {
            for member in self.brokers.members() {
                self.sources.lock().entry(member.clone()).or_insert_with(|| {
                    polls.push(self.follow(member));
                    None
                });
            }
            tokio::select! {
                Some(()) = polls.next() => {}
                Ok(()) = view.changed() => {}
                _ = heartbeats.tick() => {
                    let missing = self.sources.lock().values().flatten().cloned().collect();
                    self.offer(TailLine::Heartbeat { missing });
                }
            }
        }
    }

    /// Omits the line if the reader is behind.
    fn offer(&self, line: TailLine) {
        let _ = self.lines.try_send(encode([line]));
    }

    /// Polls one broker while it is a member.
    async fn follow(&self, member: MemberId) {
        let mut position = None;
        while self.brokers.members().contains(&member) {
            let error = self.poll(&member, &mut position).await.err();
            self.sources.lock().insert(member.clone(), error);
            sleep(POLL_PAUSE).await;
        }
        self.sources.lock().remove(&member);
    }

    async fn poll(&self, member: &MemberId, position: &mut Option<Position>) -> Result<(), MissingBroker> {
        let read = ReadTail { id: self.open.id.clone(), position: *position, limit: 1_000 };
        let Some(chunk) = self.brokers.ask(member, &read).await? else {
            return self.brokers.ask(member, &self.open).await?.then_some(()).ok_or_else(|| at_limit(member));
        };
        *position = Some(Position { entry: chunk.start.entry + chunk.entries.len() as u64, ..chunk.start });
        let (lines, renewal) = (encode_chunk(chunk), ReadTail { limit: 0, ..read });
        while !lines.is_empty() && timeout(RENEW_EVERY, self.lines.send(lines.clone())).await.is_err() {
            // The next poll reports a failure.
            let _ = self.brokers.ask(member, &renewal).await;
        }
        Ok(())
    }
}

fn at_limit(member: &MemberId) -> MissingBroker {
    MissingBroker { broker: member.to_string(), reason: "has reached the limit of live tails".to_owned() }
}

fn encode_chunk(chunk: Chunk) -> Bytes {
    let skipped = (chunk.skipped > 0).then_some(TailLine::Skipped { count: chunk.skipped });
    let messages = chunk.entries.into_iter().filter_map(|entry| {
        let TraceEntry { time, broker, topic, message, .. } = entry.document;
        Some(TailLine::Message(TailMessage { time, broker, topic: topic?, message: message? }))
    });
    encode(skipped.into_iter().chain(messages))
}

fn encode(lines: impl IntoIterator<Item = TailLine>) -> Bytes {
    let mut bytes = Vec::new();
    for line in lines {
        // Strings and numbers always serialize into a vector.
        let _ = serde_json::to_writer(&mut bytes, &line);
        bytes.push(b'\n');
    }
    bytes.into()
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct OpenTail {
    id: String,
    filter: String,
    payload_bytes: usize,
}

impl OpenTail {
    /// Returns false if the broker has too many tails.
    fn apply(&self, local: &Local) -> bool {
        let (Self { id, filter, payload_bytes }, now_ms) = (self.clone(), unix_ms());
        let definition = Definition {
            id,
            client: None,
            filter: Some(filter),
            payload_bytes,
            started_ms: now_ms,
            ends_ms: now_ms + LEASE_MS,
        };
        recordings(local).open_tail(definition, random(), now_ms)
    }
}

impl query::Query for OpenTail {
    const NAME: &'static str = "openTail";
    type Answer = bool;

    async fn answer(self, local: &Local) -> bool {
        self.apply(local)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadTail {
    id: String,
    position: Option<Position>,
    limit: usize,
}

impl query::Query for ReadTail {
    const NAME: &'static str = "readTail";
    /// `None` if the tail is not open on the broker.
    type Answer = Option<Chunk>;

    async fn answer(self, local: &Local) -> Option<Chunk> {
        let buffer = recordings(local).tail(&self.id)?;
        buffer.extend(unix_ms() + LEASE_MS);
        Some(buffer.read(self.position.as_slice(), self.limit, local.parts.own.id.as_str()))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CloseTail {
    id: String,
}

impl query::Query for CloseTail {
    const NAME: &'static str = "closeTail";
    type Answer = ();

    async fn answer(self, local: &Local) {
        recordings(local).close_tail(&self.id, unix_ms());
    }
}
