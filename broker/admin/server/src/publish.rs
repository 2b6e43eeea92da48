//! `/v1/publish`: publishes one message with the guarantees that an MQTT client gets.

use super::audit::Audit;
use super::route::Route;
use super::{AdminState, problem};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use bytes::Bytes;
use bytestring::ByteString;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::{MessageProperties, UserProperty};
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS};
use tidemill_core::topic::TopicName;
use tidemill_diagnostics::documents::decode_base64;
use tidemill_diagnostics::documents::publish::{PublishRequest, Published};
use tidemill_runtime::clock::unix_ms;
use tidemill_server::connection::Services;
use tidemill_server::router::{Publisher, RouteCache};

/// The client ID that streams, bridges and diagnostics show as the publisher.
const PUBLISHER: &str = "$admin";
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of MQTT for a string or binary property.
const FIELD_BYTES_MAX: usize = 65_535;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/publish", publish, "publish", "Publish a message")
            .body::<PublishRequest>(json!({"topic": "lamps/7/set", "payloadText": "on", "qos": 1}))
            .json::<Published>(
                200,
                "The message is published. At QoS 1 and 2, it is stored for all durable receivers.",
            )
            .problem(400, "The message is invalid.")
            .problem(413, "The message exceeds `limits.maximumPacketBytes`.")
            .problem(503, "The message was not confirmed. It may still be delivered.")
            .problem(507, "The message does not fit in `limits.retainedBytes`.")
            .default_problem("The request body cannot be read."),
    ]
}

async fn publish(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    request: Request,
) -> Result<Json<Published>, Response> {
    let services = &state.parts.streams.services;
    let request: PublishRequest =
        state.parts.streams.read_message(request).await.map_err(IntoResponse::into_response)?;
    audit.target(format_args!("topic {}", request.topic));
    let message = build_message(request, services)
        .map_err(|detail| problem(StatusCode::BAD_REQUEST, "bad request", detail))?;
    if message.held_bytes() > services.packet_bytes_max as usize {
        let detail = format!("the message exceeds limits.maximumPacketBytes ({})", services.packet_bytes_max);
        return Err(problem(StatusCode::PAYLOAD_TOO_LARGE, "too large", detail));
    }
    if message.retain && !services.router.can_retain(&message) {
        let detail =
            "limits.retainedBytes is reached; delete retained messages or raise the limit".to_owned();
        return Err(problem(StatusCode::INSUFFICIENT_STORAGE, "retained messages full", detail));
    }
    let result = tokio::time::timeout(TIMEOUT, route(Arc::new(message), services)).await;
    let result = result
        .unwrap_or_else(|_| Err("the store, a broker or a bridge did not respond within 10 s".to_owned()));
    result.map(Json).map_err(|cause| {
        problem(
            StatusCode::SERVICE_UNAVAILABLE,
            "not confirmed",
            format!("{cause}; the message may still be delivered"),
        )
    })
}

async fn route(message: Arc<Message>, services: &Services) -> Result<Published, String> {
    let (router, mut cache) = (&services.router, RouteCache::new(Publisher::Admin));
    while let Some(back_pressure) =
        router.back_pressure(message.qos, message.retain, || Some(message.topic.clone()), &mut cache)
    {
        back_pressure.await;
    }
    let has_receivers = router.has_receivers(&message.topic, &mut cache);
    let outcome = router.publish_internal(&message, None, &mut cache).await;
    outcome.map_err(|_| "the broker is stopping")?.map_err(|error| error.to_string())?;
    if !services.validity.is_valid() {
        return Err("this broker has no valid membership".to_owned());
    }
    Ok(Published { has_receivers })
}

fn build_message(request: PublishRequest, services: &Services) -> Result<Message, String> {
    let topic = TopicName::parse(request.topic.as_str()).map_err(|error| format!("topic: {error}"))?;
    if topic.is_of_broker() || services.gate.reserves(topic.as_str()) || services.names_stream(topic.as_str())
    {
        return Err("topic: the topic is reserved for the broker".to_owned());
    }
    if services.refuses_depth(topic.as_str()) {
        return Err("topic: the topic has more levels than limits.topicLevels allows".to_owned());
    }
    let payload = match (request.payload_text, request.payload_base64) {
        (text, None) => text.unwrap_or_default().into(),
        (None, Some(encoded)) => decode("payloadBase64", &encoded)?,
        (Some(_), Some(_)) => return Err("set only one of payloadText and payloadBase64".to_owned()),
    };
    let qos = match request.qos {
        Some(0) => QoS::AtMostOnce,
        Some(1) | None => QoS::AtLeastOnce,
        Some(2) => QoS::ExactlyOnce,
        Some(other) => return Err(format!("qos {other} is out of range; expected 0, 1 or 2")),
    };
    let properties = build_properties(request.properties.unwrap_or_default(), request.expiry_secs)?;
    if !services.settings().payload_format.allows(&payload, Some(&properties)) {
        return Err("payloadIsUtf8 is set, but the payload is not UTF-8".to_owned());
    }
    Ok(Message {
        topic,
        payload,
        qos,
        retain: request.retain,
        properties: (properties != PublishProperties::default()).then(|| Box::new(properties)),
        publisher: ByteString::from_static(PUBLISHER),
        publish_time_ms: unix_ms(),
        skips_group_queues: false,
    })
}

fn build_properties(
    given: MessageProperties,
    message_expiry_secs: Option<u32>,
) -> Result<PublishProperties, String> {
    let correlation_data =
        given.correlation_data_base64.map(|data| decode("correlationDataBase64", &data)).transpose()?;
    if correlation_data.as_ref().is_some_and(|data| data.len() > FIELD_BYTES_MAX) {
        return Err(format!("correlationDataBase64: the data exceeds {FIELD_BYTES_MAX} bytes"));
    }
    if let Some(topic) = &given.response_topic {
        TopicName::parse(topic.as_str()).map_err(|error| format!("responseTopic: {error}"))?;
    }
    let pair = |UserProperty { name, value }| {
        Ok((string("userProperties", name)?, string("userProperties", value)?))
    };
    Ok(PublishProperties {
        payload_is_utf8: given.payload_is_utf8,
        message_expiry_secs,
        content_type: given.content_type.map(|text| string("contentType", text)).transpose()?,
        response_topic: given.response_topic.map(Into::into),
        correlation_data,
        subscription_identifiers: Vec::new(),
        user_properties: given.user_properties.into_iter().map(pair).collect::<Result<_, String>>()?,
    })
}

fn string(field: &str, text: String) -> Result<ByteString, String> {
    if text.len() > FIELD_BYTES_MAX || text.contains('\0') {
        return Err(format!(
            "{field}: an MQTT string has at most {FIELD_BYTES_MAX} bytes and no null character"
        ));
    }
    Ok(text.into())
}

fn decode(field: &str, encoded: &str) -> Result<Bytes, String> {
    decode_base64(encoded).map(Into::into).map_err(|error| format!("{field}: invalid Base64: {error}"))
}
