//! The protobuf encoding of OTLP.

use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use prost::Message;
use tidemill_core::member::MemberId;
use tidemill_diagnostics::spans::{self, Operation, Outcome};
use tidemill_runtime::clock::to_calendar_ms;

pub(super) fn encode(cluster: &str, member: &MemberId, spans: &[spans::Span]) -> Vec<u8> {
    let attributes = vec![
        text("service.name", "tidemill"),
        text("service.version", env!("CARGO_PKG_VERSION")),
        text("service.instance.id", member.as_str()),
        text("tidemill.cluster", cluster),
    ];
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope = Some(InstrumentationScope { name: "tidemill".to_owned(), ..InstrumentationScope::default() });
    let spans = spans.iter().map(convert).collect();
    let scope_spans = vec![ScopeSpans { scope, spans, ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

pub(super) fn rejected_spans(response: &[u8]) -> u64 {
    let partial = ExportTraceServiceResponse::decode(response).unwrap_or_default().partial_success;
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
            ("publish", SpanKind::Consumer)
        }
        Operation::Store { partition, offset } => {
            attributes.push(number("tidemill.partition", partition.into()));
            attributes.extend(offset.map(|offset| number("tidemill.offset", offset)));
            ("store", SpanKind::Client)
        }
        Operation::Deliver { qos } => {
            attributes.push(number("tidemill.qos", qos.into()));
            let is_acknowledged = span.outcome == Outcome::Acknowledged;
            attributes.push(attribute("tidemill.acknowledged", Some(Value::BoolValue(is_acknowledged))));
            ("deliver", SpanKind::Producer)
        }
        Operation::Drop => ("drop", SpanKind::Internal),
    };
    Span {
        trace_id: span.trace_id.to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent_id.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        name: name.to_owned(),
        kind: kind.into(),
        start_time_unix_nano: calendar_nanos(span.start_us),
        end_time_unix_nano: calendar_nanos(span.end_us),
        attributes,
        status: match &span.outcome {
            Outcome::Done | Outcome::Acknowledged => None,
            Outcome::Failed(reason) => {
                Some(Status { message: reason.clone(), code: StatusCode::Error.into() })
            }
        },
        ..Span::default()
    }
}

fn calendar_nanos(unix_us: u64) -> u64 {
    to_calendar_ms(unix_us / 1_000).saturating_mul(1_000_000).saturating_add(unix_us % 1_000 * 1_000)
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Some(Value::StringValue(value.to_owned())))
}

fn number(key: &str, value: u64) -> KeyValue {
    attribute(key, i64::try_from(value).ok().map(Value::IntValue))
}

fn attribute(key: &str, value: Option<Value>) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value }), ..KeyValue::default() }
}
