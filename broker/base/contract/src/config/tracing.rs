//! The section `tracing`: the export of sampled messages to OpenTelemetry.

use super::ConfigError;
use super::check::{conflict, range};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Distributed tracing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Tracing<F = PathBuf> {
    /// Exports the spans of sampled messages over OTLP/HTTP. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp: Option<Otlp<F>>,
}

/// The OpenTelemetry collector, and the sampling.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Otlp<F = PathBuf> {
    /// URL of the collector, such as `http://collector:4318`. Required.
    #[schemars(length(min = 1, max = 2048), regex(pattern = "^https?://"))]
    pub endpoint: String,
    /// File with one HTTP header per line, as `Name: value`. Default: none.
    pub headers_file: Option<F>,
    /// File with the CA certificates of an HTTPS endpoint. Default: public CAs.
    pub ca_file: Option<F>,
    /// Sampled fraction of the messages without a `traceparent`, 0 to 1. Default: 0.001.
    #[schemars(with = "Option<f64>", range(min = 0, max = 1))]
    pub sample_ratio: Option<Ratio>,
    /// Rate limit of each broker in spans per second, 1 to 10,000. Default: 1,000.
    #[schemars(range(min = 1, max = 10_000))]
    pub spans_per_second: Option<u32>,
}

/// A number from 0 to 1.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub f64);

impl PartialEq for Ratio {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Ratio {}

impl Otlp {
    /// `sampleRatio` or its default.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        self.sample_ratio.map_or(0.001, |ratio| ratio.0)
    }

    /// `spansPerSecond` or its default.
    #[must_use]
    pub fn rate(&self) -> u32 {
        self.spans_per_second.unwrap_or(1_000)
    }
}

impl Tracing {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let Some(otlp) = &self.otlp else { return Ok(()) };
        let url = url::Url::parse(&otlp.endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let Some(url) = url else {
            let reason = "must be the URL of an OTLP/HTTP receiver, such as http://collector:4318";
            return Err(conflict("tracing.otlp.endpoint", reason));
        };
        if !url.username().is_empty() || url.password().is_some() {
            let reason = "must not contain credentials; put an Authorization header into headersFile";
            return Err(conflict("tracing.otlp.endpoint", reason));
        }
        if otlp.ca_file.is_some() && url.scheme() != "https" {
            return Err(conflict("tracing.otlp.caFile", "requires an https:// endpoint"));
        }
        if !(0.0..=1.0).contains(&otlp.ratio()) {
            return Err(conflict("tracing.otlp.sampleRatio", "must be 0 to 1; for example, 0.01 is 1%"));
        }
        range("tracing.otlp.spansPerSecond", otlp.rate().into(), 1..=10_000, "1 to 10000")
    }
}
