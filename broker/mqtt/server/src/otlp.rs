//! Exports spans to an OpenTelemetry collector over OTLP/HTTP. The data path only appends to a bounded queue.

mod protobuf;

use bytes::Bytes;
use prometheus::{IntCounterVec, Opts};
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING};
use reqwest::{Method, Request, Url};
use std::path::Path;
use std::time::Duration;
use tidemill_auth::access::web::{Response, Web};
use tidemill_contract::config::Config;
use tidemill_core::member::MemberId;
use tidemill_diagnostics::spans::Spans;
use tidemill_metrics::Metrics;
use tidemill_reload::{Current, FileError, Reloads, read_text};
use tokio::time::{Instant, sleep};

const EXPORT_EVERY: Duration = Duration::from_millis(250);
const BATCH_SPANS: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses between the attempts to export a batch. After the last attempt, the batch is discarded.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
const WARN_EVERY: Duration = Duration::from_secs(60);
const HEADERS_MAX: usize = 64;
const TRACES_PATH: &str = "/v1/traces";

/// The client for `tracing.otlp.endpoint`.
pub struct Exporter {
    web: Web,
    url: Url,
    headers: Current<HeaderMap>,
    cluster: String,
    last_warning: Option<Instant>,
}

impl Exporter {
    /// `None` without `tracing.otlp`.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the headers file or the CA file cannot be used.
    pub fn open(config: &Config, reloads: &Reloads) -> Result<Option<Self>, FileError> {
        let Some(otlp) = &config.tracing.otlp else { return Ok(None) };
        let mut url =
            Url::parse(&otlp.endpoint).map_err(|error| FileError::new("tracing.otlp.endpoint", error))?;
        url.set_path(&format!(
            "{}{TRACES_PATH}",
            url.path().trim_end_matches('/').trim_end_matches(TRACES_PATH)
        ));
        let web = Web::open("tracing.otlp.caFile", url.as_str(), otlp.ca_file.clone(), TIMEOUT, reloads)?;
        let file = otlp.headers_file.clone();
        let headers = reloads.watch("tracing.otlp.headersFile", Vec::from_iter(file.clone()), move |_| {
            let mut headers = file.as_deref().map(read_headers).transpose()?.unwrap_or_default();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
            Ok(headers)
        })?;
        Ok(Some(Self { web, url, headers, cluster: config.cluster.0.clone(), last_warning: None }))
    }

    /// Returns the export task, which runs until it is dropped.
    ///
    /// # Errors
    ///
    /// The metric is registered already.
    pub fn start(
        mut self,
        metrics: &Metrics,
        member: MemberId,
    ) -> Result<impl Future<Output = ()> + use<>, prometheus::Error> {
        let options =
            Opts::new("tidemill_otlp_spans_total", "OpenTelemetry spans of sampled messages, by outcome.");
        let counter = IntCounterVec::new(options, &["outcome"])?;
        metrics.registry().register(Box::new(counter.clone()))?;
        let [exported, failed, rate_limited, queue_full] =
            ["exported", "failed", "rate_limited", "queue_full"]
                .map(|outcome| counter.with_label_values(&[outcome]));
        let spans = metrics.diagnostics().traces.spans.clone();
        Ok(async move {
            let Some(spans) = spans else { return std::future::pending().await };
            let mut ticks = tidemill_runtime::tick::every(EXPORT_EVERY);
            loop {
                let discarded = spans.take_discarded();
                rate_limited.inc_by(discarded.rate_limited);
                queue_full.inc_by(discarded.queue_full);
                let (count, lost) = self.export_batch(&spans, &member).await;
                exported.inc_by(count - lost);
                failed.inc_by(lost);
                if count < BATCH_SPANS as u64 {
                    ticks.tick().await;
                }
            }
        })
    }

    /// Returns the size of the batch, and the number of its spans that the collector did not accept.
    async fn export_batch(&mut self, spans: &Spans, member: &MemberId) -> (u64, u64) {
        let batch = spans.take(BATCH_SPANS);
        if batch.is_empty() {
            return (0, 0);
        }
        let (count, body) =
            (batch.len() as u64, Bytes::from(protobuf::encode(&self.cluster, member, &batch)));
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            let mut request = Request::new(Method::POST, self.url.clone());
            *request.headers_mut() = HeaderMap::clone(&self.headers.get());
            *request.body_mut() = Some(body.clone().into());
            let (error, is_temporary, retry_after) = match self.web.send(request).await {
                Ok(Response { status: 200..300, body, .. }) => {
                    let rejected = protobuf::rejected_spans(&body).min(count);
                    if rejected > 0 {
                        self.warn("the collector rejected some spans; check its log");
                    }
                    return (count, rejected);
                }
                Ok(Response { status, retry_after, .. }) => {
                    (format!("HTTP status {status}"), matches!(status, 429 | 502..=504), retry_after)
                }
                Err(error) => (error, true, None),
            };
            self.warn(&error);
            let pause = pauses.next().filter(|_| is_temporary);
            // The requested delay also applies to the next batch.
            sleep(pause.max(retry_after).unwrap_or_default().min(RETRY_AFTER_MAX)).await;
            if pause.is_none() {
                return (count, count);
            }
        }
    }

    fn warn(&mut self, error: &str) {
        if self.last_warning.is_none_or(|last| last.elapsed() >= WARN_EVERY) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(
                error,
                "cannot export spans; check tracing.otlp and the collector's OTLP/HTTP port"
            );
        }
    }
}

/// Errors do not quote the file, because it contains credentials.
fn read_headers(path: &Path) -> Result<HeaderMap, FileError> {
    let (text, mut headers) = (read_text(path)?, HeaderMap::new());
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r']).map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let failed = |reason: &str| FileError::new(path, format_args!("line {number} {reason}"));
        let (name, value) = line.split_once(':').unwrap_or_default();
        let (Ok(name), Ok(mut value)) =
            (HeaderName::try_from(name.trim()), HeaderValue::try_from(value.trim()))
        else {
            return Err(failed("is not an HTTP header; write it as `Name: value`"));
        };
        if [CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING].contains(&name) {
            return Err(failed("has a header that the broker sets; remove it"));
        }
        if headers.len() >= HEADERS_MAX {
            return Err(failed(&format!("exceeds the limit of {HEADERS_MAX} headers")));
        }
        value.set_sensitive(true);
        headers.append(name, value);
    }
    if headers.is_empty() {
        return Err(FileError::new(
            path,
            "the file has no header; add a line `Name: value`, or remove the key",
        ));
    }
    Ok(headers)
}
