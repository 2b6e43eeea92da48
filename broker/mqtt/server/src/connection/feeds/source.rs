//! What a feed asks of its stream and of the guard.

use crate::connection::Services;
use crate::mailbox::Mailbox;
use crate::stream_service::{Consumer, Receive, Received, SUBSCRIPTION_WAIT, StreamError};
use bytestring::ByteString;
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::policy::{Act, Request};
use tidemill_access::reach::{stream_topic, subscribed_topic};
use tidemill_auth::access::{Decision, EVENTS_DENIED, Inconclusive};
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, ReasonCode};
use tidemill_core::session::streams::{MISSED_PROPERTY, REPOSITIONED_PROPERTY, Role, StreamTarget};
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::backoff::Backoff;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a session has a message. It is extended while the client is connected: nobody else could take it.
pub(super) const SESSION_LEASE_MS: u64 = 60_000;
/// Before a call is repeated.
pub(super) const PAUSE: Duration = Duration::from_millis(500);
/// For so long a SUBSCRIBE tries a stream that is unavailable.
const SUBSCRIBE_WAIT: Duration = Duration::from_secs(10);
/// Bytes of one answer, unless the mailbox is smaller.
const TAKE_BYTES_MAX: usize = 256 << 10;
const WORDS_CHARS_MAX: usize = 4_000;

pub(super) struct Source {
    pub(super) services: Arc<Services>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) target: StreamTarget,
    /// The filter of `target`, with the prefix of the stream's tenant.
    pub(super) filter: Option<TopicFilter>,
}

/// What MQTT reports with the next message, as user properties.
#[derive(Default)]
pub(super) struct Flags {
    missed_until_ms: Option<u64>,
    is_repositioned: bool,
}

impl Flags {
    /// `None` if there is nothing to report.
    pub(super) fn add_to(&self, message: &Message) -> Option<Arc<Message>> {
        let until =
            self.missed_until_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms.try_into().ok()?).ok());
        (until.is_some() || self.is_repositioned).then(|| {
            let mut message = message.clone();
            let properties = &mut message.properties.get_or_insert_default().user_properties;
            properties.extend(until.map(|until| (MISSED_PROPERTY.into(), until.to_string().into())));
            properties.extend(self.is_repositioned.then(|| (REPOSITIONED_PROPERTY.into(), "true".into())));
            Arc::new(message)
        })
    }
}

/// For SUBACK or DISCONNECT.
pub(super) struct Refusal {
    pub(super) reason: ReasonCode,
    pub(super) reason_text: ByteString,
}

impl Source {
    /// Any other refusal than 0x87 says that the service for rights does not answer.
    pub(super) async fn check_right(&self, qos: QoS, inconclusive: Inconclusive) -> Result<(), Refusal> {
        let topic = &subscribed_topic(&self.target);
        let owner = self.services.tenant_of_stream(&self.target.stream);
        let events = self.services.event_filters_of_stream(&self.target.stream);
        if self.mailbox.with_guard(|guard| guard.may_read_streams_of(owner.as_ref())) == Some(false) {
            return Err(Refusal::new(
                ReasonCode::NOT_AUTHORIZED,
                format!("not authorized to subscribe to {topic}"),
            ));
        }
        let request = Request { act: Act::Subscribe, topic, qos, retain: false };
        let question = Request { topic: &stream_topic(&self.target.stream, None), ..request };
        let lacks_events =
            self.mailbox.with_guard(|guard| guard.may_read_events_of(owner.as_ref(), &events)) == Some(false);
        loop {
            let client = match self
                .mailbox
                .with_guard(|guard| (guard.decide_stream(request, question), guard.client().clone()))
            {
                Some((Decision::Deny, _)) => {
                    return Err(Refusal::new(
                        ReasonCode::NOT_AUTHORIZED,
                        format!("not authorized to subscribe to {topic}"),
                    ));
                }
                _ if lacks_events => return Err(Refusal::new(ReasonCode::NOT_AUTHORIZED, EVENTS_DENIED)),
                None | Some((Decision::Allow, _)) => return self.check_group(qos),
                Some((Decision::Ask, client)) => client,
            };
            let away =
                |_| Refusal::new(ReasonCode::UNSPECIFIED_ERROR, "the authorization service is unavailable");
            let is_allowed =
                self.services.gate.ask_with(&client, question, inconclusive).await.map_err(away)?;
            self.mailbox.with_guard(|guard| guard.note_answer(question, is_allowed));
        }
    }

    fn check_group(&self, qos: QoS) -> Result<(), Refusal> {
        let StreamTarget { stream, filter, role: Role::Member(_), .. } = &self.target else { return Ok(()) };
        let Some(stream) = self.services.streams.definition(stream) else { return Ok(()) };
        if self.mailbox.with_guard(|guard| guard.may_join_consumer(&stream, filter.as_ref(), qos))
            == Some(false)
        {
            let reason_text = "not authorized to receive all topics of the consumer group; use a filter without the denied topics";
            return Err(Refusal::new(ReasonCode::NOT_AUTHORIZED, reason_text));
        }
        Ok(())
    }

    pub(super) async fn forget_session(&self) -> Result<(), StreamError> {
        let Role::Session(name) = &self.target.role else { return Ok(()) };
        patiently(|| self.services.streams.forget(&self.target.stream, name)).await
    }

    pub(super) async fn reclaim_session(&self) -> Result<(), StreamError> {
        let Role::Session(name) = &self.target.role else { return Ok(()) };
        self.services.streams.reclaim(&self.target.stream, name).await
    }

    /// MQTT 3 has no user properties, so the broker's log reports the flags too.
    pub(super) fn note_flags(&self, received: &Received, flags: &mut Flags) {
        let (client_id, stream) = (|| self.mailbox.client_id(), &self.target.stream);
        if received.missed_until_ms > flags.missed_until_ms {
            flags.missed_until_ms = received.missed_until_ms;
            tracing::warn!(client_id = %client_id(), stream, "subscriber missed messages that were deleted or lost");
        }
        if received.is_repositioned && !std::mem::replace(&mut flags.is_repositioned, true) {
            tracing::warn!(
                client_id = %client_id(),
                stream,
                "subscriber was repositioned and may receive duplicates"
            );
        }
    }

    /// Turns the start into positions, where a new consumer is made.
    pub(super) async fn fix_start(&self) -> Result<Received, StreamError> {
        let last = self.target.start.as_deref().unwrap_or("latest").to_owned();
        let request = Receive { wait: Duration::ZERO, ..self.build_receive(Some(last), 0) };
        let never = CancellationToken::new();
        patiently(|| self.services.streams.receive_until(&self.target.stream, request.clone(), &never)).await
    }

    pub(super) fn build_receive(&self, last: Option<String>, max: usize) -> Receive {
        let is_alone = self.target.is_of_session();
        let visibility_timeout = is_alone.then_some(Duration::from_millis(SESSION_LEASE_MS));
        Receive {
            consumer: self.target.consumer().cloned().map(|name| Consumer {
                name,
                visibility_timeout,
                is_alone,
            }),
            last,
            max,
            bytes_max: self.mailbox.limits().bytes.div_ceil(2).min(TAKE_BYTES_MAX),
            wait: SUBSCRIPTION_WAIT,
            filter: self.filter.clone(),
        }
    }

    /// Tries for as long as the stream is unavailable. The next receive meets any other error, too.
    pub(super) async fn settle(self: Arc<Self>, verdicts: Vec<(Receipt, Verdict)>) {
        let Some(name) = self.target.consumer().filter(|_| !verdicts.is_empty()) else { return };
        let settle = || self.services.streams.settle(&self.target.stream, name, verdicts.clone());
        let mut backoff = Backoff::up_to(PAUSE);
        while let Err(StreamError::Unavailable { .. }) = settle().await {
            backoff.wait().await;
        }
    }
}

async fn patiently<T, F: Future<Output = Result<T, StreamError>>>(
    call: impl Fn() -> F,
) -> Result<T, StreamError> {
    let deadline = Instant::now() + SUBSCRIBE_WAIT;
    let mut backoff = Backoff::up_to(PAUSE);
    loop {
        match call().await {
            Err(StreamError::Unavailable { .. }) if Instant::now() < deadline => backoff.wait().await,
            outcome => return outcome,
        }
    }
}

impl Refusal {
    /// The words may quote the client, and must fit a packet.
    pub(super) fn new(reason: ReasonCode, reason_text: impl ToString) -> Self {
        let reason_text: String =
            reason_text.to_string().chars().filter(|one| !one.is_control()).take(WORDS_CHARS_MAX).collect();
        Self { reason, reason_text: reason_text.into() }
    }
}

impl From<StreamError> for Refusal {
    fn from(error: StreamError) -> Self {
        match &error {
            StreamError::Unknown { .. }
            | StreamError::Buffer { .. }
            | StreamError::Invalid { .. }
            | StreamError::Conflict { .. } => Self::new(ReasonCode::TOPIC_FILTER_INVALID, error),
            StreamError::TooLarge { .. } | StreamError::TooMany { .. } => {
                Self::new(ReasonCode::QUOTA_EXCEEDED, error)
            }
            StreamError::Unavailable { .. } => Self::new(ReasonCode::UNSPECIFIED_ERROR, error),
            StreamError::Damaged { last, .. } => Self::new(
                ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR,
                format!("{error}; to skip the corrupt data, subscribe with stream-offset {last}"),
            ),
        }
    }
}
