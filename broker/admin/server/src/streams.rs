//! `/v1/streams`: definitions, consumers, and the calls that `http` listeners serve, too.

mod consumers;

use super::AdminState;
use super::connections::{STREAM_CONNECTIONS, Seat};
use super::route::{Effect, Parameter, Route};
use crate::extract::Path;
use axum::Json;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use tidemill_contract::streams::Stream;
use tidemill_server::stream_service::{StreamService, StreamStatus};
use tidemill_streams::http::{
    AckRequest, AckResponse, Call, Caller, Failure, HistoryRequest, HistoryResponse, ReceiveRequest,
    ReceiveResponse, SendRequest, SendResponse,
};
use tidemill_streams::service::Streams;

type Admin = State<Arc<AdminState>>;

/// The definitions of all streams.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct List {
    /// The definitions, sorted by name.
    streams: Vec<Stream>,
}

const STREAM: Parameter = Parameter::path::<String>("stream", "The name of the stream.");
const CONSUMER: Parameter =
    Parameter::path::<String>("consumer", "The percent-encoded name of the consumer.");
const IDEMPOTENCY_KEY: Parameter = Parameter::header(
    "Idempotency-Key",
    "The deduplication key of all messages that have no `idempotencyKey`.",
);
const FAILURE: &str = "An error. `detail` contains the stream name and the cause. 429 and 503 responses \
                       have a `Retry-After` header.";

pub(super) fn routes() -> Vec<Route> {
    let routes = [definition_routes(), consumers::routes(), recovery_routes(), message_routes()];
    routes.into_iter().flatten().map(|route| route.default_problem(FAILURE)).collect()
}

/// The operations that `http` and `https` listeners serve too.
pub(super) fn listener_routes() -> Vec<Route> {
    message_routes().into_iter().map(|route| route.default_problem(FAILURE)).collect()
}

fn definition_routes() -> Vec<Route> {
    let path = "/v1/streams/{stream}";
    vec![
        Route::new(Method::GET, "/v1/streams", list, "listStreams", "List stream definitions")
            .json::<List>(200, "The definitions of all streams."),
        Route::new(Method::GET, path, show, "getStream", "Get the definition and the status of a stream")
            .parameter(STREAM)
            .json::<StreamStatus>(200, "The stream and its partitions."),
        Route::new(
            Method::PUT,
            path,
            define,
            "putStream",
            "Create or update a stream on a standalone broker",
        )
        .parameter(STREAM)
        .body::<Stream>(json!({"filters": ["chat/#"]}))
        .json::<Stream>(200, "The definition was replaced.")
        .json::<Stream>(201, "The stream was created."),
        Route::new(Method::DELETE, path, remove, "deleteStream", "Delete a stream on a standalone broker")
            .parameter(STREAM)
            .empty(204, "The stream was deleted with its messages, its archive and its consumers."),
        Route::new(
            Method::DELETE,
            "/v1/streams/{stream}/consumers/{*consumer}",
            forget,
            "deleteConsumer",
            "Delete a consumer",
        )
        .parameter(STREAM)
        .parameter(CONSUMER)
        .empty(204, "The consumer was deleted."),
        Route::new(
            Method::POST,
            "/v1/streams/{stream}/purge",
            purge,
            "purgeStream",
            "Delete all messages of a stream",
        )
        .parameter(STREAM)
        .empty(204, "The messages were deleted. The definition and the consumers remain."),
    ]
}

fn recovery_routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::POST,
            "/v1/streams/{stream}/accept-loss",
            accept_loss,
            "acceptStreamLoss",
            "Accept the loss of messages that are missing from the message log or the archive",
        )
        .parameter(STREAM)
        .empty(202, "The loss is accepted. Clients skip the lost messages and receive `missed`.")
        .empty(204, "No loss was found."),
        Route::new(
            Method::POST,
            "/v1/streams/{stream}/confirm-restore",
            confirm_restore,
            "confirmStreamRestore",
            "Delete the archive segments that another copy of this broker's data wrote",
        )
        .parameter(STREAM)
        .empty(202, "The segments are being deleted.")
        .empty(204, "The archive has no such segments."),
    ]
}

fn message_routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/streams/{stream}/messages", call, "send", "Send messages")
            .parameter(STREAM)
            .parameter(IDEMPOTENCY_KEY)
            .effect(Effect::StreamData)
            .body::<SendRequest>(json!({"topic": "chat/lobby", "payload": "hi", "deliveries": 3}))
            .json::<SendResponse>(200, "The messages are stored.")
            .json::<SendResponse>(
                202,
                "The messages are stored, but their timestamps were not available in time.",
            ),
        Route::new(Method::POST, "/v1/streams/{stream}/receive", call, "receive", "Receive messages")
            .parameter(STREAM)
            .effect(Effect::StreamData)
            .body::<ReceiveRequest>(json!({"consumer": "phone-7", "wait": "20s"}))
            .json::<ReceiveResponse<'static>>(
                200,
                "The messages after `last`, or the messages that are due for the consumer.",
            ),
        Route::new(Method::POST, "/v1/streams/{stream}/history", call, "history", "Read messages backward")
            .parameter(STREAM)
            .effect(Effect::Read)
            .body::<HistoryRequest>(json!({"filter": "chat/lobby", "max": 50}))
            .json::<HistoryResponse<'static>>(200, "The newest messages before `before`."),
        Route::new(
            Method::POST,
            "/v1/streams/{stream}/ack",
            call,
            "ack",
            "Acknowledge messages, request a retry, or extend the visibility timeout",
        )
        .parameter(STREAM)
        .effect(Effect::StreamData)
        .body::<AckRequest>(json!({"consumer": "phone-7", "acks": []}))
        .json::<AckResponse>(200, "All changes are stored, except for the IDs in `ignored`."),
    ]
}

pub(super) fn streams(state: &AdminState) -> &Streams {
    &state.parts.streams.streams
}

async fn list(state: Admin) -> Json<List> {
    Json(List { streams: streams(&state).definitions() })
}

async fn show(state: Admin, Path(name): Path<String>) -> Result<Json<StreamStatus>, Failure> {
    Ok(Json(streams(&state).status(&name).await?))
}

async fn define(
    state: Admin,
    Path(name): Path<String>,
    request: Request,
) -> Result<(StatusCode, Json<Stream>), Failure> {
    let read = state.parts.streams.read(request).await;
    let stream: Stream = read.map_err(|failure| failure.of_stream(&name))?;
    if !stream.name.is_empty() && stream.name != name {
        return Err(
            Failure::invalid("the name in the body does not match the name in the path").of_stream(&name)
        );
    }
    let stream = Stream { name, ..stream };
    if stream.tenant.as_ref().is_some_and(|tenant| !state.gate().tenants().records().contains_key(tenant)) {
        return Err(Failure::invalid("tenant: expected the name of an active, isolated tenant")
            .of_stream(&stream.name));
    }
    let is_new = streams(&state).define(stream.clone()).await?;
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, Json(stream)))
}

async fn remove(state: Admin, Path(name): Path<String>) -> Result<StatusCode, Failure> {
    streams(&state).delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn forget(state: Admin, Path((name, consumer)): Path<(String, String)>) -> Result<StatusCode, Failure> {
    streams(&state).forget(&name, &consumer).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn purge(state: Admin, Path(name): Path<String>, request: Request) -> Result<StatusCode, Failure> {
    // A caller that sends a filter does not intend to delete everything.
    let has_query = request.uri().query().is_some();
    if has_query
        || !axum::body::to_bytes(request.into_body(), 2)
            .await
            .is_ok_and(|body| body.is_empty() || body == "{}")
    {
        let detail = "purge deletes all messages and has no parameters; omit the body and the query";
        return Err(Failure::invalid(detail).of_stream(&name));
    }
    streams(&state).purge(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn accept_loss(state: Admin, Path(name): Path<String>) -> Result<StatusCode, Failure> {
    Ok(status_of_repair(streams(&state).accept_loss(&name).await?))
}

async fn confirm_restore(state: Admin, Path(name): Path<String>) -> Result<StatusCode, Failure> {
    Ok(status_of_repair(streams(&state).confirm_restore(&name).await?))
}

fn status_of_repair(has_changed: bool) -> StatusCode {
    if has_changed { StatusCode::ACCEPTED } else { StatusCode::NO_CONTENT }
}

async fn call(state: Admin, seat: ConnectInfo<Seat>, request: Request) -> Result<Response, Failure> {
    if !seat.move_to_streams() {
        let detail = format!(
            "the admin port allows at most {STREAM_CONNECTIONS} connections for streams; use an http \
             listener for more"
        );
        let failure = Failure::new(StatusCode::TOO_MANY_REQUESTS, detail);
        return Ok(([(header::CONNECTION, "close")], failure).into_response());
    }
    let call = Call::parse(request.uri().path())?;
    state.parts.streams.answer(&call, &mut Caller::default(), request).await
}
