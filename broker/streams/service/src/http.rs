//! Streams over HTTP: send, receive and acknowledge, the same on the admin port and on `http` listeners.

mod ack;
mod bodies;
mod caller;
mod connection;
mod encoding;
mod failure;
mod fields;
mod gzip;
mod history;
pub mod moment;
mod receive;
mod send;

pub use ack::{AckRequest, AckResponse};
pub use caller::Caller;
pub use failure::{Failure, problem};
pub use fields::position;
pub use history::{HistoryRequest, HistoryResponse};
pub use receive::{ReceiveRequest, ReceiveResponse};
pub use send::{SendRequest, SendResponse};

use crate::service::Streams;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use bodies::Bodies;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tidemill_contract::span::ConfigDuration;
use tidemill_contract::streams::{VISIBILITY_MAX, is_stream_name};
use tidemill_core::session::streams::SESSION_CONSUMER;
use tidemill_server::connection::Services;
use tidemill_server::stream_service::StreamError;

/// The largest body that has no messages.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
const HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// One for each broker.
#[derive(Debug)]
pub struct StreamApi {
    pub services: Arc<Services>,
    pub streams: Arc<Streams>,
    bodies: Bodies,
    /// Returns the OpenAPI document of the operations that listeners serve.
    openapi: fn() -> &'static str,
}

/// What a path asks for.
#[derive(Debug)]
pub struct Call {
    stream: String,
    verb: Verb,
}

#[derive(Debug)]
enum Verb {
    Send,
    Receive,
    History,
    Ack,
}

impl Call {
    /// # Errors
    ///
    /// [`Failure`] for any other path than those of the four calls.
    pub fn parse(path: &str) -> Result<Self, Failure> {
        let (stream, verb) = match path.strip_prefix("/v1/streams/").and_then(|rest| rest.split_once('/')) {
            Some((stream, "messages")) => (stream.to_owned(), Verb::Send),
            Some((stream, "receive")) => (stream.to_owned(), Verb::Receive),
            Some((stream, "history")) => (stream.to_owned(), Verb::History),
            Some((stream, "ack")) => (stream.to_owned(), Verb::Ack),
            _ => {
                let detail = "this port serves POST /v1/streams/NAME/messages, /receive, /history and /ack";
                return Err(Failure::new(StatusCode::NOT_FOUND, detail));
            }
        };
        if !is_stream_name(&stream) {
            return Err(StreamError::Unknown { stream }.into());
        }
        Ok(Self { stream, verb })
    }
}

impl StreamApi {
    #[must_use]
    pub fn new(services: Arc<Services>, streams: Arc<Streams>, openapi: fn() -> &'static str) -> Arc<Self> {
        Arc::new(Self { services, streams, bodies: Bodies::new(), openapi })
    }

    /// Carries out a call. If it is dropped, the call may or may not have had its effect.
    ///
    /// # Errors
    ///
    /// [`Failure`] is the answer.
    pub async fn answer(
        &self,
        call: &Call,
        caller: &mut Caller,
        request: Request,
    ) -> Result<Response, Failure> {
        let Call { stream, verb } = call;
        fields::check_query(request.uri().query().unwrap_or_default())
            .map_err(|failure| failure.of_stream(stream))?;
        caller.select_stream(&self.services, stream)?;
        let accepts_gzip = gzip::is_accepted(request.headers());
        let outcome = match verb {
            Verb::Send => Box::pin(send::answer(self, stream, caller, request)).await,
            Verb::Receive => Box::pin(receive::answer(self, stream, caller, request)).await,
            Verb::History => Box::pin(history::answer(self, stream, caller, request)).await,
            Verb::Ack => Box::pin(ack::answer(self, stream, caller, request)).await,
        };
        let response = outcome.map_err(|failure| failure.of_stream(stream))?;
        Ok(if accepts_gzip { gzip::compress(response).await } else { response })
    }

    /// Reads a body that has one message.
    ///
    /// # Errors
    ///
    /// [`Failure`] is the answer.
    pub async fn read_message<T: DeserializeOwned>(&self, request: Request) -> Result<T, Failure> {
        let bytes_max = self.services.packet_bytes_max as usize / 3 * 4 + DOCUMENT_BYTES_MAX;
        bodies::parse(&self.bodies.read(request, bytes_max).await?)
    }

    /// Reads a body that has no messages.
    ///
    /// # Errors
    ///
    /// [`Failure`] is the answer.
    pub async fn read<T: DeserializeOwned>(&self, request: Request) -> Result<T, Failure> {
        bodies::parse(&self.bodies.read(request, DOCUMENT_BYTES_MAX).await?)
    }
}

/// Adds the headers that keep browsers from making anything of an answer.
#[must_use]
pub fn harden(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn check_consumer(name: &str) -> Result<(), Failure> {
    if name.starts_with(SESSION_CONSUMER) {
        return Err(Failure::invalid(format!(
            "consumer: names that begin with {SESSION_CONSUMER} are reserved for MQTT sessions"
        )));
    }
    if !(1..=256).contains(&name.len()) {
        return Err(Failure::invalid("consumer: expected 1 to 256 bytes"));
    }
    Ok(())
}

/// A time for which a consumer has a message.
fn check_lease(field: &str, span: ConfigDuration) -> Result<ConfigDuration, Failure> {
    let fits = span.ms() > 0 && span <= VISIBILITY_MAX;
    fits.then_some(span).ok_or_else(|| Failure::invalid(format!("{field}: expected 1ms to {VISIBILITY_MAX}")))
}
