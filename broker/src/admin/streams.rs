//! `/v1/streams`: definitions, consumers, and the calls that `http` listeners serve, too.

use super::AdminState;
use super::connections::{STREAM_CONNECTIONS, Seat};
use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use serde::Serialize;
use std::sync::Arc;
use tidemill_contract::streams::Stream;
use tidemill_server::stream_service::StreamStatus;
use tidemill_streams::http::{Call, Caller, Failure};
use tidemill_streams::service::Streams;

type Admin = State<Arc<AdminState>>;
type Names<T> = Result<Path<T>, PathRejection>;

#[derive(Serialize)]
struct List {
    streams: Vec<Stream>,
}

pub(super) fn routes() -> axum::Router<Arc<AdminState>> {
    axum::Router::new()
        .route("/v1/streams", get(list))
        .route("/v1/streams/{stream}", get(show).put(define).delete(remove))
        .route("/v1/streams/{stream}/consumers/{*consumer}", delete(forget))
        .route("/v1/streams/{stream}/accept-loss", post(accept_loss))
        .route("/v1/streams/{stream}/confirm-restore", post(confirm_restore))
        .route("/v1/streams/{stream}/messages", post(call))
        .route("/v1/streams/{stream}/receive", post(call))
        .route("/v1/streams/{stream}/ack", post(call))
}

pub(super) fn streams(state: &AdminState) -> &Streams {
    &state.parts.streams.streams
}

fn named<T>(names: Names<T>) -> Result<T, Failure> {
    names.map(|Path(names)| names).map_err(|error| Failure::invalid(error.body_text()))
}

async fn list(state: Admin) -> Json<List> {
    Json(List { streams: streams(&state).definitions() })
}

async fn show(state: Admin, name: Names<String>) -> Result<Json<StreamStatus>, Failure> {
    Ok(Json(streams(&state).status(&named(name)?).await?))
}

async fn define(
    state: Admin,
    name: Names<String>,
    request: Request,
) -> Result<(StatusCode, Json<Stream>), Failure> {
    let name = named(name)?;
    let read = state.parts.streams.read(request).await;
    let stream: Stream = read.map_err(|failure| failure.of_stream(&name))?;
    if !stream.name.is_empty() && stream.name != name {
        return Err(
            Failure::invalid("the name in the body does not match the name in the path").of_stream(&name)
        );
    }
    let stream = Stream { name, ..stream };
    let is_new = streams(&state).define(stream.clone()).await?;
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, Json(stream)))
}

async fn remove(state: Admin, name: Names<String>) -> Result<StatusCode, Failure> {
    streams(&state).delete(&named(name)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn forget(state: Admin, names: Names<(String, String)>) -> Result<StatusCode, Failure> {
    let (name, consumer) = named(names)?;
    streams(&state).forget(&name, &consumer).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn accept_loss(state: Admin, name: Names<String>) -> Result<StatusCode, Failure> {
    Ok(status_of_repair(streams(&state).accept_loss(&named(name)?).await?))
}

async fn confirm_restore(state: Admin, name: Names<String>) -> Result<StatusCode, Failure> {
    Ok(status_of_repair(streams(&state).confirm_restore(&named(name)?).await?))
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
