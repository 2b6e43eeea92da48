//! `spec.tracing`.

use super::file::FileSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Distributed tracing.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tracing {
    /// Exports the spans of sampled messages over OTLP/HTTP. Default: disabled.
    pub otlp: Option<Otlp>,
}

/// The OpenTelemetry collector, and the sampling.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Otlp {
    /// URL of the collector, such as `http://collector:4318`. Required.
    #[schemars(length(min = 1, max = 2048), regex(pattern = "^https?://"))]
    pub endpoint: String,
    /// File with one HTTP header per line, as `Name: value`. Default: none.
    pub headers_file: Option<FileSource>,
    /// File with the CA certificates of an HTTPS endpoint. Default: public CAs.
    pub ca_file: Option<FileSource>,
    /// Sampled fraction of the messages without a `traceparent`, 0 to 1. Default: 0.001.
    #[schemars(range(min = 0, max = 1))]
    pub sample_ratio: Option<f64>,
    /// Rate limit of each broker in spans per second, 1 to 10,000. Default: 1,000.
    #[schemars(range(min = 1, max = 10_000))]
    pub spans_per_second: Option<u32>,
}
