//! The protobuf encoding of OTLP. Only the fields that the broker uses are declared.

use prost::Message;
use tidemill_core::member::MemberId;
use tidemill_diagnostics::spans::{self, Operation, Outcome};
use tidemill_runtime::clock::to_calendar_ms;

const KIND_INTERNAL: i32 = 1;
const KIND_CLIENT: i32 = 3;
const KIND_PRODUCER: i32 = 4;
const KIND_CONSUMER: i32 = 5;
const STATUS_ERROR: i32 = 2;

pub(super) fn encode(cluster: &str, member: &MemberId, spans: &[spans::Span]) -> Vec<u8> {
    let attributes = vec![
        text("service.name", "tidemill"),
        text("service.version", env!("CARGO_PKG_VERSION")),
        text("service.instance.id", member.as_str()),
        text("tidemill.cluster", cluster),
    ];
    let scope = Some(Scope { name: "tidemill".to_owned() });
    let scope_spans = vec![ScopeSpans { scope, spans: spans.iter().map(convert).collect() }];
    let resource_spans = vec![ResourceSpans { resource: Some(Resource { attributes }), scope_spans }];
    ExportRequest { resource_spans }.encode_to_vec()
}

pub(super) fn rejected_spans(response: &[u8]) -> u64 {
    let partial = ExportResponse::decode(response).ok().and_then(|response| response.partial_success);
    partial.and_then(|partial| u64::try_from(partial.rejected_spans).ok()).unwrap_or(0)
}

fn convert(span: &spans::Span) -> Span {
    let mut attributes = vec![
        text("messaging.system", "mqtt"),
        text("messaging.destination.name", &span.message.topic),
        text("messaging.client.id", &span.client),
        text("messaging.message.id", &span.message.id()),
        number("messaging.message.body.size", span.message.payload_bytes as u64),
    ];
    let (name, kind) = match span.operation {
        Operation::Publish => {
            attributes.push(number("tidemill.qos", span.message.qos.into()));
            ("publish", KIND_CONSUMER)
        }
        Operation::Store { partition, offset } => {
            attributes.push(number("tidemill.partition", partition.into()));
            attributes.extend(offset.map(|offset| number("tidemill.offset", offset)));
            ("store", KIND_CLIENT)
        }
        Operation::Deliver { qos } => {
            attributes.push(number("tidemill.qos", qos.into()));
            let value =
                AnyValue { boolean: Some(span.outcome == Outcome::Acknowledged), ..AnyValue::default() };
            attributes.push(attribute("tidemill.acknowledged", value));
            ("deliver", KIND_PRODUCER)
        }
        Operation::Drop => ("drop", KIND_INTERNAL),
    };
    Span {
        trace_id: span.trace_id.to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent_id.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        name: name.to_owned(),
        kind,
        start_nanos: calendar_nanos(span.start_us),
        end_nanos: calendar_nanos(span.end_us),
        attributes,
        status: match &span.outcome {
            Outcome::Done | Outcome::Acknowledged => None,
            Outcome::Failed(reason) => Some(Status { message: reason.clone(), code: STATUS_ERROR }),
        },
    }
}

fn calendar_nanos(unix_us: u64) -> u64 {
    to_calendar_ms(unix_us / 1_000).saturating_mul(1_000_000).saturating_add(unix_us % 1_000 * 1_000)
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, AnyValue { text: Some(value.to_owned()), ..AnyValue::default() })
}

fn number(key: &str, value: u64) -> KeyValue {
    attribute(key, AnyValue { number: i64::try_from(value).ok(), ..AnyValue::default() })
}

fn attribute(key: &str, value: AnyValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(value) }
}

#[derive(Message)]
struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_nanos: u64,
    #[prost(fixed64, tag = "8")]
    end_nanos: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

/// At most one field is set.
#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(bool, optional, tag = "2")]
    boolean: Option<bool>,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}

#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
}
