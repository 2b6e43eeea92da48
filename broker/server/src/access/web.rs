//! The HTTP client for one service. It follows no redirect, and its errors never have the URL, which may hold a password.

use crate::reload::{Current, FileError, Reloads};
use crate::transport::hints::explained;
use crate::transport::pem;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use tidemill_access::call::Call;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Requests at the same time. Further ones wait for their turn, at most for so many time limits.
const REQUESTS_MAX: usize = 64;
const TURN_WAITS: u32 = 4;
const ANSWER_BYTES_MAX: usize = 1 << 20;
const IDLE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Web {
    client: Current<Client<HttpsConnector<HttpConnector>, Full<Bytes>>>,
    turns: Semaphore,
    wait: Duration,
}

impl Web {
    /// `key` names `ca_file` in the config.
    pub(super) fn open(
        key: &str,
        url: &str,
        ca_file: Option<PathBuf>,
        wait: Duration,
        reloads: &Reloads,
    ) -> Result<Self, FileError> {
        let has_tls = url.starts_with("https:");
        let client = reloads.watch(key, Vec::from_iter(ca_file.clone()), move |_| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(match &ca_file {
                Some(path) => pem::certificates(path)?,
                None if has_tls => rustls_native_certs::load_native_certs().certs,
                None => Vec::new(),
            });
            if has_tls && roots.is_empty() {
                return Err(FileError::new("a CA file is required", "no trusted CA certificates were found"));
            }
            let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
            let connector =
                HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
            Ok(Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_MAX)
                .build(connector))
        })?;
        Ok(Self { client, turns: Semaphore::new(REQUESTS_MAX), wait })
    }

    /// `None` if HTTP cannot carry it.
    pub(super) fn request_of(call: Call) -> Option<Request<Full<Bytes>>> {
        let method = if call.body.is_some() { Method::POST } else { Method::GET };
        let request = Request::builder().method(method).uri(call.url).header("accept", "application/json");
        let request =
            call.headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        request.body(call.body.unwrap_or_default().into()).ok()
    }

    /// Status and body of the answer, or in words why there is none.
    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), String> {
        let turn = timeout(TURN_WAITS * self.wait, self.turns.acquire()).await;
        let _turn = turn.map_err(
            |_| "the request timed out in the queue because the service is too slow for the request rate",
        )?;
        let client = self.client.get();
        let exchange = async {
            let answer = match client.request(request.clone()).await {
                // It may have closed an idle connection at this moment.
                Err(error) if !error.is_connect() => client.request(request).await?,
                answer => answer?,
            };
            let status = answer.status().as_u16();
            Ok((status, Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await?.to_bytes()))
        };
        let answer = timeout(self.wait, exchange)
            .await
            .map_err(|_| format!("no response within {} s", self.wait.as_secs()))?;
        answer.map_err(|error: Box<dyn Error + Send + Sync>| root_cause(&*error))
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| explained(error), root_cause)
}
