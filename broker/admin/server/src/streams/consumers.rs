//! The operations that list, show and reset the consumers of a stream.

use super::{Admin, CONSUMER, STREAM, streams};
use crate::audit::Audit;
use crate::extract::Path;
use crate::paging::{ListQuery, Span};
use crate::route::Route;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidemill_core::stream::call::ConsumerStatus;
use tidemill_streams::http::moment::rfc_3339;
use tidemill_streams::http::{Failure, position};

/// A consumer of a stream, with the totals of all partitions.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct StreamConsumer {
    /// The name of the consumer.
    name: String,
    /// The number of messages that were neither delivered nor skipped. It can include messages that do not
    /// match the consumer's filter.
    lag: u64,
    /// The number of delivered messages that await an acknowledgment or a redelivery.
    unfinished: u64,
    /// The highest attempt number of an unfinished message, or 0.
    highest_attempt: u16,
    /// The time of the last receive request, acknowledgment or reset.
    #[schemars(extend("format" = "date-time"))]
    last_active_at: String,
}

/// One page of consumers.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct ConsumerPage {
    /// The consumers, sorted by name.
    consumers: Vec<StreamConsumer>,
    /// The cursor of the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// The new position of a consumer.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
struct Reset {
    /// The name of the consumer.
    consumer: String,
    /// The position, in any form that `last` of a receive request accepts.
    #[serde(deserialize_with = "position")]
    #[schemars(with = "String")]
    last: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/streams/{stream}/consumers", list, "listConsumers", "List consumers")
            .parameter(STREAM)
            .query::<ListQuery>()
            .json::<ConsumerPage>(200, "One page of consumers."),
        Route::new(
            Method::GET,
            "/v1/streams/{stream}/consumers/{*consumer}",
            show,
            "getConsumer",
            "Get a consumer",
        )
        .parameter(STREAM)
        .parameter(CONSUMER)
        .json::<StreamConsumer>(200, "The consumer."),
        Route::new(
            Method::POST,
            "/v1/streams/{stream}/reset-consumer",
            reset,
            "resetConsumer",
            "Move a consumer to another position",
        )
        .parameter(STREAM)
        .body::<Reset>(json!({"consumer": "phone-7", "last": "earliest"}))
        .empty(204, "The new position is stored."),
    ]
}

async fn list(state: Admin, Path(name): Path<String>, span: Span) -> Result<Json<ConsumerPage>, Failure> {
    // Appending NUL gives the lowest name after the cursor.
    let from =
        span.after.as_ref().map(|after| format!("{after}\0")).unwrap_or_default().max(span.prefix.clone());
    let mut found = streams(&state).consumers(&name, &from, span.limit).await?;
    found.retain(|consumer| consumer.name.starts_with(&span.prefix));
    let next = span.end_page(&mut found, |consumer| &consumer.name);
    Ok(Json(ConsumerPage { consumers: found.into_iter().map(StreamConsumer::from).collect(), next }))
}

async fn show(
    state: Admin,
    Path((name, consumer)): Path<(String, String)>,
) -> Result<Json<StreamConsumer>, Failure> {
    let found = streams(&state).consumer(&name, &consumer).await?;
    found.map(|found| Json(found.into())).ok_or_else(|| not_found(&name, &consumer))
}

async fn reset(
    state: Admin,
    audit: Extension<Audit>,
    Path(name): Path<String>,
    request: Request,
) -> Result<StatusCode, Failure> {
    let Reset { consumer, last } =
        state.parts.streams.read(request).await.map_err(|failure| failure.of_stream(&name))?;
    let Some(last) = last.filter(|last| !last.trim().is_empty()) else {
        return Err(
            Failure::invalid("last: expected a position, such as earliest or latest").of_stream(&name)
        );
    };
    audit.target(format_args!("consumer {consumer:?} to {last:?}"));
    let exists = streams(&state).reset_consumer(&name, &consumer, &last).await?;
    exists.then_some(StatusCode::NO_CONTENT).ok_or_else(|| not_found(&name, &consumer))
}

fn not_found(stream: &str, consumer: &str) -> Failure {
    let detail = format!(
        "consumer {consumer:?} does not exist; GET /v1/streams/{stream}/consumers lists the consumers"
    );
    Failure::new(StatusCode::NOT_FOUND, detail).of_stream(stream)
}

impl From<ConsumerStatus> for StreamConsumer {
    fn from(status: ConsumerStatus) -> Self {
        Self {
            name: status.name.to_string(),
            lag: status.lag,
            unfinished: status.unfinished,
            highest_attempt: status.attempt_max,
            last_active_at: rfc_3339(status.used_ms),
        }
    }
}
