//! Reads responses, and translates failed requests into errors with a remedy.

use super::endpoint::Endpoint;
use crate::error::{Error, Exit, Result};
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;
use tidemill_contract::admin::Problem;

/// The limit for one document. A retained message appears both as Base64 and as escaped text.
const DOCUMENT_BYTES_MAX: usize = 512 << 20;
const PASS_CERTIFICATE: &str =
    "Use --cert-file and --key-file with a certificate that the CA in admin.tls.caFile has issued.";
const CHECK_URL: &str = "Check that the broker is running and that --url is its admin address. \
                         On Kubernetes, use `kubectl tidemill` or --cluster.";

pub(super) async fn read(body: Incoming, limit: Duration) -> Result<Bytes> {
    let body = tokio::time::timeout(limit, Limited::new(body, DOCUMENT_BYTES_MAX).collect()).await;
    Ok(body.map_err(|_| timed_out(limit))?.map_err(unreadable)?.to_bytes())
}

/// Returns the body of a successful response.
pub(super) async fn accept(response: Response<Incoming>, limit: Duration) -> Result<Incoming> {
    let (status, body) = (response.status(), response.into_body());
    if status.is_success() { Ok(body) } else { Err(rejected(status, &read(body, limit).await?)) }
}

fn rejected(status: StatusCode, body: &[u8]) -> Error {
    let problem = serde_json::from_slice::<Problem>(body).ok();
    let is_broker = problem.is_some();
    let is_buffer = problem.as_ref().is_some_and(|problem| problem.title == "bridge buffer");
    let detail =
        problem.map_or_else(|| format!("the server responded with {status}"), |problem| problem.detail);
    let (exit, remedy) = match status.as_u16() {
        401 => (
            Exit::Denied,
            "Pass the admin token with --token-file or TIDEMILL_TOKEN. The user of a local broker needs no option \
             for the token in its data directory.",
        ),
        403 => return Error::new(Exit::Denied, detail),
        413 | 414 | 431 => (Exit::Usage, "Use a smaller payload or a shorter name."),
        429 | 502..=504 => {
            (Exit::Unreachable, "Repeat the command later. `tidemill status` shows health issues.")
        }
        _ if !is_broker => (Exit::Unreachable, CHECK_URL),
        404 if is_buffer => (
            Exit::NotFound,
            "`tidemill bridges` shows the backlog. To discard it, remove the bridge from the config, and then \
             delete the buffer with DELETE /v1/streams/NAME.",
        ),
        // The title does not distinguish an unknown route from an unknown resource.
        404 if !detail.starts_with("path /") => return Error::new(Exit::NotFound, detail),
        404 | 405 | 501 => (
            Exit::Unsupported,
            "The broker may be too old for this command. Compare `tidemill status` with `tidemill --version`. \
             If `status` fails too, try the next higher port on 127.0.0.1.",
        ),
        400 | 422 => (Exit::Usage, "Run the command with --help to see examples."),
        _ => return Error::new(Exit::Failed, detail),
    };
    Error::new(exit, detail).remedy(remedy)
}

pub(super) fn connection_failed(endpoint: &Endpoint, error: &anyhow::Error) -> Error {
    let message = format!("the request to {} failed: {error:#}", endpoint.url);
    let tls = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>());
    let (exit, remedy) = match tls {
        Some(rustls::Error::InvalidCertificate(_)) => (
            Exit::Denied,
            "Pass the CA of the broker with --ca-file. Use a host name from the broker's certificate.",
        ),
        Some(rustls::Error::AlertReceived(_)) => (Exit::Denied, PASS_CERTIFICATE),
        // In TLS 1.3, the server rejects a client after the handshake. A connection reset can arrive before the alert.
        None if error.is::<hyper::Error>() && endpoint.lacks_client_certificate() => {
            (Exit::Denied, PASS_CERTIFICATE)
        }
        Some(_) => (Exit::Unreachable, "Check that this port uses TLS. For admin.address, use an http URL."),
        None => (Exit::Unreachable, CHECK_URL),
    };
    Error::new(exit, message).remedy(remedy)
}

pub(super) fn timed_out(limit: Duration) -> Error {
    Error::new(Exit::Unreachable, format!("the broker did not respond within {limit:?}"))
        .remedy("Check the address and the network, or increase --timeout.")
}

fn unreadable(cause: impl Display) -> Error {
    Error::new(Exit::Unreachable, format!("cannot read the response: {cause}"))
        .remedy("The broker may have stopped. Check `tidemill status` and repeat the command.")
}

/// An endless response with one JSON document on each line.
pub(crate) struct Lines {
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    pub(super) fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// Fails if the broker sends nothing for the duration `silence`.
    pub(crate) async fn next(&mut self, silence: Duration) -> Result<Value> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(serde_json::from_slice(&self.buffer.split_to(searched + end + 1))?);
            }
            searched = self.buffer.len();
            if searched > DOCUMENT_BYTES_MAX {
                return Err(unreadable("a line is too long"));
            }
            let frame = tokio::time::timeout(silence, self.body.frame()).await;
            let frame = frame.map_err(|_| unreadable(format!("the broker sent nothing for {silence:?}")))?;
            let frame =
                frame.ok_or_else(|| unreadable("the broker closed the connection"))?.map_err(unreadable)?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_broker_is_distinguished_from_an_unknown_resource_and_from_another_server() {
        let exit = |detail: &str| {
            let problem = serde_json::json!({"title": "not found", "status": 404, "detail": detail});
            rejected(StatusCode::NOT_FOUND, problem.to_string().as_bytes()).exit
        };
        assert_eq!(exit("path /v1/clients not found"), Exit::Unsupported);
        assert_eq!(exit("stream a does not exist"), Exit::NotFound);
        assert_eq!(rejected(StatusCode::NOT_FOUND, b"<html>").exit, Exit::Unreachable);
    }
}
