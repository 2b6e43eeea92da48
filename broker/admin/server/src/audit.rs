//! Checks the role of the caller for each operation, and logs changes with their author.

use super::callers::Remote;
use super::problem;
use super::route::Effect;
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use tidemill_diagnostics::documents::caller::{Caller, Role};
use tidemill_metrics::Metrics;

const LOG_TARGET: &str = "tidemill_broker::admin::audit";

/// The maximum length of a path or target in the log.
const TEXT_BYTES_MAX: usize = 1_024;

/// A request extension that adds details to the log line of the request.
#[derive(Debug, Clone, Default)]
pub(super) struct Audit(Arc<OnceLock<String>>);

impl Audit {
    /// Sets the target from the body or the query. It must contain no payload or secret. Only the first call counts.
    /// A read operation is logged only if it sets a target.
    pub(super) fn target(&self, target: impl Display) {
        self.0.get_or_init(|| target.to_string());
    }
}

#[derive(Clone)]
pub(super) struct Operation {
    pub(super) id: &'static str,
    pub(super) effect: Effect,
    pub(super) metrics: Metrics,
}

/// Writes the log line when it is dropped, because a caller that disconnects cancels its request.
struct Entry {
    operation: Operation,
    author: String,
    address: IpAddr,
    uri: Uri,
    audit: Audit,
    status: Option<StatusCode>,
}

pub(super) async fn authorize(
    State(operation): State<Operation>,
    Extension(caller): Extension<Caller>,
    Extension(remote): Extension<Remote>,
    mut request: Request,
    next: Next,
) -> Response {
    if caller.role != Role::Admin && operation.effect != Effect::Read {
        let detail = format!(
            "the operation {} requires the admin role, and this caller is read-only; use admin credentials",
            operation.id
        );
        log_rejection(&operation.metrics, &request, remote.address, Some(&caller.name), &detail);
        return problem(StatusCode::FORBIDDEN, "read-only", detail);
    }
    let mut entry = Entry {
        operation,
        author: caller.name,
        address: remote.address,
        uri: request.uri().clone(),
        audit: Audit::default(),
        status: None,
    };
    request.extensions_mut().insert(entry.audit.clone());
    let response = next.run(request).await;
    entry.finish(response.status());
    response
}

/// These lines have a rate limit, because unauthenticated callers can cause them.
pub(super) fn log_rejection(
    metrics: &Metrics,
    request: &Request,
    address: IpAddr,
    author: Option<&str>,
    detail: &str,
) {
    let kind = if author.is_some() { "admin_forbidden" } else { "admin_unauthenticated" };
    if let Some(left_out) = metrics.access().take_line(kind) {
        let (method, path) = (truncate(request.method().as_str()), truncate(request.uri().path()));
        tracing::info!(target: LOG_TARGET, author, %address, method, path, detail, left_out, "admin request rejected");
    }
}

impl Entry {
    fn finish(&mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Operation { id, effect, metrics } = &self.operation;
        let left_out = match effect {
            Effect::Read if self.audit.0.get().is_none() => return,
            Effect::Read | Effect::Change => None,
            Effect::StreamData => match metrics.access().take_line("admin_stream_data") {
                None => return,
                left_out => left_out,
            },
        };
        // The log formats escape string fields. The query is omitted, because a caller can put a secret into it.
        tracing::info!(
            target: LOG_TARGET,
            author = self.author.as_str(),
            address = %self.address,
            operation = *id,
            path = truncate(self.uri.path()),
            object = self.audit.0.get().map(|target| truncate(target)),
            result = self.status.as_ref().map_or("interrupted", StatusCode::as_str),
            left_out,
            "admin request"
        );
    }
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
