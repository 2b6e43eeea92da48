//! The rights and the rate of whoever calls.

use super::Failure;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::policy::{Act, Request};
use tidemill_access::reach::stream_topic;
use tidemill_auth::access::{AccessControl, Decision, EVENTS_DENIED, Guard};
use tidemill_core::packet::QoS;
use tidemill_core::session::pace::Pace;
use tidemill_core::stream::receipt::Receipt;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::clock::calendar_ms;
use tidemill_server::connection::Services;
use tidemill_server::mailbox::monotonic_us;
use tidemill_server::stream_service::{Delivered, Received, StreamError};

/// A receive that waits ends at most this long after its right.
const RIGHTS_EVERY: Duration = Duration::from_secs(1);
/// A send waits in the same queue as the MQTT clients of its tenant.
const QUOTA_WAIT: Duration = Duration::from_millis(250);

/// By default it may do everything.
#[derive(Debug, Default)]
pub struct Caller {
    pub guard: Option<Box<Guard>>,
    pace: Pace,
    /// The tenant of the stream of the current request. Requests and responses use its names.
    pub(super) owner: Option<Tenant>,
    /// The filters of that stream that match client events.
    event_filters: Vec<String>,
}

impl Caller {
    /// # Errors
    ///
    /// [`Failure`] if the login has expired or was withdrawn.
    pub fn check_login(&mut self) -> Result<(), Failure> {
        let end = self.guard.as_mut().and_then(|guard| guard.check_end(calendar_ms()));
        end.map_or(Ok(()), |end| Err(Failure::new(StatusCode::UNAUTHORIZED, end)))
    }

    /// For an isolated tenant, only its own streams exist.
    pub(super) fn select_stream(&mut self, services: &Services, stream: &str) -> Result<(), StreamError> {
        self.owner = services.tenant_of_stream(stream);
        self.event_filters = services.event_filters_of_stream(stream);
        let is_visible = self
            .guard
            .as_ref()
            .and_then(|guard| guard.tenant())
            .is_none_or(|own| Some(own) == self.owner.as_ref());
        is_visible.then_some(()).ok_or_else(|| StreamError::Unknown { stream: stream.to_owned() })
    }

    pub(super) fn map_filter(&self, filter: Option<&TopicFilter>) -> Result<Option<TopicFilter>, Failure> {
        let Some((owner, filter)) = self.owner.as_ref().zip(filter) else { return Ok(filter.cloned()) };
        owner.filter(filter).map(Some).map_err(Failure::invalid)
    }

    /// Removes the messages whose topics the caller may not receive, and returns their IDs.
    pub(super) fn withhold(&mut self, stream: &str, received: &mut Received) -> Vec<Receipt> {
        let Some(guard) = &mut self.guard else { return Vec::new() };
        let is_denied = |one: &mut Delivered| !guard.may_receive_from(stream, &one.message, QoS::AtLeastOnce);
        received.messages.extract_if(.., is_denied).map(|one| one.id).collect()
    }

    pub(super) fn strip(&self, mut received: Received) -> Received {
        if let Some(owner) = &self.owner {
            received
                .messages
                .iter_mut()
                .for_each(|one| one.message = Arc::new(owner.strip_message(&one.message)));
        }
        received
    }

    /// Counts a send against the rates of the caller's tenant.
    pub(super) async fn check_quota(&self, messages: usize, bytes: usize) -> Result<(), Failure> {
        let account = self.guard.as_ref().and_then(|guard| guard.account());
        let Some((quota, waiting)) =
            account.and_then(|account| account.publish([messages as u64, bytes as u64], monotonic_us()))
        else {
            return Ok(());
        };
        let exceeded =
            |_| Failure::new(StatusCode::TOO_MANY_REQUESTS, format!("the tenant has reached quotas.{quota}"));
        tokio::time::timeout(QUOTA_WAIT, waiting).await.map_err(exceeded)
    }

    /// What its messages have in the place of a client id.
    pub(super) fn publisher(&self) -> String {
        let user = self.guard.as_ref().and_then(|guard| guard.session_user());
        user.map_or_else(|| "http".to_owned(), |user| format!("http:{user}"))
    }

    pub(super) async fn check_publish(&mut self, gate: &AccessControl, topic: &str) -> Result<(), Failure> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        let request = Request { act: Act::Publish, topic, qos: QoS::AtLeastOnce, retain: false };
        if guard.must_ask(request) {
            guard.note_answer(request, gate.ask(guard.client(), request).await?);
        }
        guard.may_publish(request).then_some(()).ok_or_else(|| forbidden(request))
    }

    pub(super) async fn check_read(
        &mut self,
        gate: &AccessControl,
        stream: &str,
        filter: Option<&TopicFilter>,
    ) -> Result<(), Failure> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        let (topic, whole) = (stream_topic(stream, filter), stream_topic(stream, None));
        let (request, question) = (subscribing(&topic), subscribing(&whole));
        if !guard.may_read_streams_of(self.owner.as_ref()) {
            return Err(forbidden(request));
        }
        loop {
            match guard.decide_stream(request, question) {
                Decision::Deny => return Err(forbidden(request)),
                _ if !guard.may_read_events_of(self.owner.as_ref(), &self.event_filters) => {
                    return Err(Failure::new(StatusCode::FORBIDDEN, EVENTS_DENIED));
                }
                Decision::Allow => return Ok(()),
                Decision::Ask => guard.note_answer(question, gate.ask(guard.client(), question).await?),
            }
        }
    }

    /// The stored name of a consumer. A caller that may read only a part of the stream gets separate consumers for each
    /// filter. A caller that is denied some of its topics gets separate consumers too. Otherwise it could receive, skip or
    /// acknowledge the messages of other users.
    pub(super) fn consumer_name(
        &self,
        services: &Services,
        stream: &str,
        filter: Option<&TopicFilter>,
        name: &str,
    ) -> String {
        let Some(guard) = &self.guard else { return name.to_owned() };
        let (part, whole) = (stream_topic(stream, filter), stream_topic(stream, None));
        let topic = if !guard.rules_treat_alike(subscribing(&part), subscribing(&whole)) {
            part
        } else if services
            .streams
            .definition(stream)
            .is_some_and(|stream| guard.has_denied_topics_in(&stream))
        {
            whole
        } else {
            return name.to_owned();
        };
        let hash = digest(&SHA256, format!("{topic}\0{}", self.publisher()).as_bytes());
        format!("{name}#{}", URL_SAFE_NO_PAD.encode(&hash.as_ref()[..18]))
    }

    /// Completes when the caller may not read any more what it could by the rules of `generation`.
    pub(super) async fn watch_read(
        &mut self,
        gate: &AccessControl,
        stream: &str,
        filter: Option<&TopicFilter>,
        mut generation: u64,
    ) -> Result<Infallible, Failure> {
        while let Some(renewals) = self.guard.as_deref().map(Guard::renewals) {
            tokio::time::sleep(RIGHTS_EVERY).await;
            self.check_login()?;
            if std::mem::replace(&mut generation, gate.generation()) != generation
                || self.guard.as_deref().map(Guard::renewals) != Some(renewals)
            {
                self.check_read(gate, stream, filter).await?;
            }
        }
        std::future::pending().await
    }

    /// Counts a send against the rates that hold for each connection.
    pub(super) fn check_rate(
        &mut self,
        services: &Services,
        messages: usize,
        bytes: usize,
    ) -> Result<(), Failure> {
        let settings = services.settings();
        let limits = &settings.limits;
        let cost_ns = Pace::cost_ns(messages, limits.publishes_per_second)
            .max(Pace::cost_ns(bytes, limits.publish_bytes_per_second));
        if self.pace.pass(cost_ns, monotonic_us()).is_none() {
            return Ok(());
        }
        services.metrics.access().delayed.with_label_values(&["rate"]).inc();
        Err(Failure::new(
            StatusCode::TOO_MANY_REQUESTS,
            "limits.publishesPerSecond or limits.publishBytesPerSecond is reached",
        ))
    }
}

fn subscribing(topic: &str) -> Request<'_> {
    Request { act: Act::Subscribe, topic, qos: QoS::AtLeastOnce, retain: false }
}

fn forbidden(request: Request<'_>) -> Failure {
    Failure::new(
        StatusCode::FORBIDDEN,
        format!("not authorized to {} to {}", request.act.as_str(), request.topic),
    )
}
