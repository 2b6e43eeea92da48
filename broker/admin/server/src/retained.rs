//! `/v1/retained`: retained messages, listed, shown and cleared.

use super::AdminState;
use super::audit::Audit;
use super::moment::rfc_3339;
use super::paging::{LIMIT_DEFAULT, LIMIT_MAX, decode_cursor, encode_cursor, page_limit};
use super::refusal::Refusal;
use super::route::{Parameter, Route};
use crate::extract::{Params, Path};
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytestring::ByteString;
use futures::future::try_join_all;
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::{
    MessageProperties, RetainedMessage, RetainedPage, RetainedSummary, UserProperty,
};
use tidemill_core::message::Message;
use tidemill_core::packet::PublishProperties;
use tidemill_core::retained::Position;
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_diagnostics::documents::topics::RetainedDeletion;
use tidemill_server::router::Router;

const LOG_TARGET: &str = "tidemill_broker::admin::retained";

/// How long a clear may wait for the store, whose disk may be full.
const CLEAR_DEADLINE: Duration = Duration::from_secs(10);

/// The query parameters of the list of retained messages.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// An MQTT topic filter. Encode `#` as `%23` and `+` as `%2B`.
    #[schemars(extend("default" = "#"))]
    filter: Option<String>,
    /// The maximum number of items on a page.
    #[schemars(range(min = 1, max = LIMIT_MAX), extend("default" = LIMIT_DEFAULT))]
    limit: Option<usize>,
    /// The `next` cursor from the previous page.
    after: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// An MQTT topic filter. `GET` with the same filter lists the messages.
    filter: String,
    /// The `next` cursor from the previous response.
    after: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    // The rest of the path, so that levels may be separated by `/` as well as by `%2F`.
    let path = "/v1/retained/{*topic}";
    let unavailable = "The broker cannot read the retained messages from the store at the moment.";
    let for_one_topic = |route: Route| {
        route
            .parameter(Parameter::path::<String>(
                "topic",
                "The percent-encoded topic. Separate its levels with `/` or `%2F`.",
            ))
            .problem(400, "The topic is not a valid topic name.")
            .problem(404, "The topic has no retained message.")
    };
    vec![
        Route::new(Method::GET, "/v1/retained", list, "listRetained", "List retained messages")
            .query::<ListQuery>()
            .json::<RetainedPage>(200, "A page of retained messages without their payloads.")
            .problem(400, "The filter, the limit or the cursor is invalid.")
            .problem(503, unavailable),
        Route::new(
            Method::DELETE,
            "/v1/retained",
            clear_matching,
            "clearMatchingRetained",
            "Delete the retained messages that match a filter",
        )
        .query::<DeleteQuery>()
        .json::<RetainedDeletion>(200, "At most 1,000 messages are deleted. Subscribers receive no message.")
        .problem(400, "The filter or the cursor is invalid.")
        .problem(403, "The broker publishes these topics itself.")
        .problem(503, "Some deletions were not stored in time."),
        for_one_topic(Route::new(Method::GET, path, show, "showRetained", "Get a retained message"))
            .json::<RetainedMessage>(200, "The message with its payload.")
            .problem(503, unavailable),
        for_one_topic(Route::new(Method::DELETE, path, clear, "clearRetained", "Delete a retained message"))
            .empty(204, "The deletion is stored. Subscribers receive no message.")
            .problem(403, "The broker publishes this topic itself.")
            .problem(503, "The deletion was not stored in time, or the store is unavailable."),
    ]
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(query): Params<ListQuery>,
) -> Result<Json<RetainedPage>, Refusal> {
    let filter = parse_filter(query.filter.as_deref().unwrap_or("#"))?;
    let limit = page_limit(query.limit)?;
    let from = query.after.as_deref().map(parse_cursor).transpose()?;
    catch_up(&state.parts.router).await?;
    let page = state.parts.router.list_retained(&filter, from, limit).unwrap_or_default();
    Ok(Json(RetainedPage {
        messages: page.messages.iter().map(|message| build_summary(message)).collect(),
        next: page.next.map(|next| encode_cursor(next.as_str())),
    }))
}

async fn show(
    State(state): State<Arc<AdminState>>,
    Path(topic): Path<String>,
) -> Result<Json<RetainedMessage>, Refusal> {
    let topic = parse_topic(&topic)?;
    catch_up(&state.parts.router).await?;
    match state.parts.router.find_retained(&topic) {
        Some(message) => Ok(Json(build_message(&message))),
        None => Err(Refusal::NoRetained(topic)),
    }
}

async fn clear(
    State(state): State<Arc<AdminState>>,
    Path(topic): Path<String>,
) -> Result<StatusCode, Refusal> {
    let topic = parse_topic(&topic)?;
    if topic.is_of_broker() {
        return Err(Refusal::OfBroker(topic));
    }
    let router = &state.parts.router;
    catch_up(router).await?;
    match tokio::time::timeout(CLEAR_DEADLINE, router.clear_retained(&topic)).await {
        Ok(Ok(true)) => {
            tracing::info!(target: LOG_TARGET, topic = topic.as_str(), "retained message cleared by an administrator");
            Ok(StatusCode::NO_CONTENT)
        }
        Ok(Ok(false)) => Err(Refusal::NoRetained(topic)),
        Ok(Err(error)) => Err(Refusal::StoreUnavailable(format!(
            "cannot store the deletion of the retained message of topic {topic:?}: {error}"
        ))),
        Err(_) => {
            let detail = format!(
                "the deletion of the retained message of topic {topic:?} was not stored within {} s; it \
                 will be stored later",
                CLEAR_DEADLINE.as_secs()
            );
            Err(Refusal::StoreUnavailable(detail))
        }
    }
}

async fn clear_matching(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    Params(DeleteQuery { filter, after }): Params<DeleteQuery>,
) -> Result<Json<RetainedDeletion>, Refusal> {
    audit.target(format_args!("filter {filter:?}"));
    let (filter, from, router) =
        (parse_filter(&filter)?, after.as_deref().map(parse_cursor).transpose()?, &state.parts.router);
    catch_up(router).await?;
    let page = router.list_retained(&filter, from, LIMIT_MAX).unwrap_or_default();
    if let Some(own) = page.messages.iter().find(|message| message.topic.is_of_broker()) {
        return Err(Refusal::OfBroker(own.topic.clone()));
    }
    let clearing: Vec<_> =
        page.messages.iter().map(|message| router.clear_retained(&message.topic)).collect();
    let Ok(Ok(cleared)) = tokio::time::timeout(CLEAR_DEADLINE, try_join_all(clearing)).await else {
        return Err(Refusal::StoreUnavailable(
            "the store has not confirmed all deletions; repeat the request".to_owned(),
        ));
    };
    Ok(Json(RetainedDeletion {
        deleted: cleared.into_iter().map(u64::from).sum(),
        next: page.next.map(|next| encode_cursor(next.as_str())),
    }))
}

fn parse_filter(filter: &str) -> Result<TopicFilter, Refusal> {
    TopicFilter::parse(filter).map_err(|error| Refusal::BadRequest(format!("filter {filter:?}: {error}")))
}

fn parse_topic(topic: &str) -> Result<TopicName, Refusal> {
    TopicName::parse(topic).map_err(|error| Refusal::BadRequest(format!("topic {topic:?}: {error}")))
}

/// Waits until this broker has what other brokers have retained.
async fn catch_up(router: &Router) -> Result<(), Refusal> {
    let caught_up = tokio::time::timeout(CLEAR_DEADLINE, router.catch_up_retained()).await;
    caught_up.map_err(|_| {
        Refusal::StoreUnavailable("cannot read the retained messages from the store; retry later".to_owned())
    })
}

fn parse_cursor(cursor: &str) -> Result<Position, Refusal> {
    decode_cursor(cursor).map(|position| Position::from_text(&position))
}

fn build_summary(message: &Message) -> RetainedSummary {
    RetainedSummary {
        topic: message.topic.to_string(),
        qos: message.qos as u8,
        payload_bytes: message.payload.len() as u64,
        publish_time: rfc_3339(message.publish_time_ms),
        expiry_time: message.expires_ms().map(rfc_3339),
        publisher: message.publisher.to_string(),
    }
}

fn build_message(message: &Message) -> RetainedMessage {
    RetainedMessage {
        summary: build_summary(message),
        payload_base64: STANDARD.encode(&message.payload),
        payload_text: std::str::from_utf8(&message.payload).ok().map(str::to_owned),
        properties: message.properties.as_deref().and_then(build_properties),
    }
}

fn build_properties(properties: &PublishProperties) -> Option<MessageProperties> {
    let user_property = |(name, value): &(ByteString, ByteString)| UserProperty {
        name: name.to_string(),
        value: value.to_string(),
    };
    let built = MessageProperties {
        payload_is_utf8: properties.payload_is_utf8,
        content_type: properties.content_type.as_ref().map(ToString::to_string),
        response_topic: properties.response_topic.as_ref().map(ToString::to_string),
        correlation_data_base64: properties.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
        user_properties: properties.user_properties.iter().map(user_property).collect(),
    };
    (built != MessageProperties::default()).then_some(built)
}
