//! `POST /v1/streams/NAME/ack`.

use super::{Caller, Failure, StreamApi, check_consumer, check_lease};
use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;
use tidemill_contract::span::Span;
use tidemill_contract::streams::VISIBILITY_MAX;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_server::stream_service::RECEIVE_MAX;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct Verdicts {
    consumer: String,
    acks: Option<Vec<Id>>,
    retries: Option<Vec<Retry>>,
    extend: Option<Vec<Extension>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with id and delay")]
struct Retry {
    id: Id,
    delay: Option<Span>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with id and by")]
struct Extension {
    id: Id,
    by: Span,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Id(Receipt);

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Receipt::parse(&text).map(Self).ok_or("expected the id of a received message")
    }
}

pub(super) async fn answer(
    api: &StreamApi,
    stream: &str,
    caller: &mut Caller,
    request: Request,
) -> Result<Response, Failure> {
    let Verdicts { consumer, acks, retries, extend } = api.read(request).await?;
    caller.check_read(&api.services.gate, stream).await?;
    check_consumer(&consumer)?;
    let mut verdicts: Vec<_> = acks.into_iter().flatten().map(|Id(id)| (id, Verdict::Ack)).collect();
    for Retry { id, delay } in retries.into_iter().flatten() {
        if delay > Some(VISIBILITY_MAX) {
            return Err(Failure::invalid(format!("retries[].delay: expected at most {VISIBILITY_MAX}")));
        }
        verdicts.push((id.0, Verdict::Retry { delay_ms: delay.map_or(0, Span::ms) }));
    }
    for Extension { id, by } in extend.into_iter().flatten() {
        verdicts.push((id.0, Verdict::Extend { by_ms: check_lease("extend[].by", by)?.ms() }));
    }
    if verdicts.len() > RECEIVE_MAX {
        return Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("expected at most {RECEIVE_MAX} ids"),
        ));
    }
    let ignored = api.streams.settle(stream, &consumer, verdicts).await?;
    Ok(Json(json!({"ignored": ignored.iter().map(Receipt::to_string).collect::<Vec<_>>()})).into_response())
}
