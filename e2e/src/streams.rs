//! A client for the HTTP API of one stream. It keeps its connections alive.

use crate::broker::READY_LIMIT;
use crate::mosquitto::Endpoint;
use crate::wait::{until, until_ok};
use anyhow::{Context, Result, ensure};
use axum::body::{Body, to_bytes};
use axum::http::Request;
use bytes::Bytes;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_testkit::http::admin_token;

/// Longer than the longest `wait`.
const PATIENCE: Duration = Duration::from_secs(90);
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A call fails with [`Refused`] if the broker answers with a problem, and with another error if it does not answer.
#[derive(Clone)]
pub struct StreamClient {
    http: Client<HttpConnector, Body>,
    url: String,
    address: Option<SocketAddr>,
    /// The `admin.token` of the first successful call, if it had one.
    token: Arc<OnceLock<Option<String>>>,
}

/// The answer to a receive.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Received {
    pub last: String,
    pub more: bool,
    pub messages: Vec<Delivered>,
    pub missed: Option<Value>,
    pub repositioned: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Delivered {
    pub id: String,
    pub timestamp: String,
    pub attempt: u32,
    pub topic: String,
    pub payload: String,
}

/// An answer whose status is not 2xx.
#[derive(Debug)]
pub struct Refused {
    pub status: u16,
    pub problem: String,
}

impl Refused {
    /// `None` if there was no answer.
    #[must_use]
    pub fn status_of(error: &anyhow::Error) -> Option<u16> {
        error.downcast_ref::<Self>().map(|refused| refused.status)
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "status {}: {}", self.status, self.problem)
    }
}

impl std::error::Error for Refused {}

#[allow(clippy::missing_errors_doc, reason = "the same for all calls: see the type")]
impl StreamClient {
    #[must_use]
    pub fn new(endpoint: &Endpoint, stream: &str) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let url = format!("http://{}:{}/v1/streams/{stream}", endpoint.host, endpoint.port);
        let address = endpoint.host.parse().ok().map(|host| SocketAddr::new(host, endpoint.port));
        Self {
            http: Client::builder(TokioExecutor::new()).build(connector),
            url,
            address,
            token: Arc::default(),
        }
    }

    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the timestamps; none if the messages are stored, but an owner did not answer.
    pub async fn send(&self, messages: &[Value]) -> Result<Vec<String>> {
        let answer = self.call("POST", "/messages", json!({ "messages": messages }).to_string()).await?;
        let mut answer: Value = if answer.is_empty() { json!({}) } else { serde_json::from_slice(&answer)? };
        Ok(serde_json::from_value::<Option<_>>(answer["timestamps"].take())?.unwrap_or_default())
    }

    pub async fn receive(&self, request: Value) -> Result<Received> {
        self.post("/receive", &request).await
    }

    pub async fn ack(&self, consumer: &str, ids: &[&str]) -> Result<()> {
        self.post::<Value>("/ack", &json!({ "consumer": consumer, "acks": ids })).await.map(drop)
    }

    /// Reads from `last` until there are `count` messages and no more. Asks again while the stream is unavailable.
    pub async fn read(&self, last: &str, count: usize) -> Result<Received> {
        let mut all = Received { last: last.to_owned(), more: true, ..Received::default() };
        while all.more || all.messages.len() < count {
            let wait = if all.messages.len() < count { "60s" } else { "0s" };
            let receive = async || self.receive(json!({ "last": all.last, "wait": wait })).await;
            let next = until_ok("an answer", READY_LIMIT, receive).await?;
            ensure!(next.missed.is_none() && !next.repositioned, "{} is not in the stream", all.last);
            let is_stuck = next.messages.is_empty() && next.last == all.last && all.messages.len() < count;
            ensure!(!is_stuck, "only {} of {count} messages", all.messages.len());
            all.messages.extend(next.messages);
            (all.last, all.more) = (next.last, next.more);
        }
        Ok(all)
    }

    /// Admin API only, as all below that use it.
    pub async fn status(&self) -> Result<Value> {
        Ok(serde_json::from_slice(&self.call("GET", "", "").await?)?)
    }

    /// A number of the status, such as `archivedMessages`, summed over the partitions.
    pub async fn total(&self, name: &str) -> Result<u64> {
        let status = self.status().await?;
        let partitions = status["partitions"].as_array().context("partitions")?;
        partitions.iter().map(|one| one[name].as_u64().with_context(|| format!("no {name}"))).sum()
    }

    /// Waits until the stream captures and all its owners answer; returns the status.
    pub async fn wait_until_served(&self) -> Result<Value> {
        until("a stream that is served", READY_LIMIT, || async {
            let status = self.status().await?;
            let partitions = status["partitions"].as_array().context("partitions")?;
            let is_served = |one: &Value| one["owner"].is_string() && one["trouble"].is_null();
            ensure!(status["capturing"] == true && partitions.iter().all(is_served), "{status}");
            Ok(Some(status))
        })
        .await
    }

    /// Waits until the archive has at least `count` messages.
    pub async fn wait_until_archived(&self, count: u64) -> Result<()> {
        until("messages in the archive", READY_LIMIT, || async {
            ensure!(self.total("archivedMessages").await? >= count, "not {count}: {}", self.status().await?);
            Ok(Some(()))
        })
        .await
    }

    /// Any request; `path` is what follows the name of the stream.
    pub async fn call(&self, method: &str, path: &str, body: impl Into<Body>) -> Result<Bytes> {
        let token = match (self.token.get(), self.address) {
            (None, Some(address)) => admin_token(address).await,
            (known, _) => known.cloned().flatten(),
        };
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        if let Some(token) = &token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.header("content-type", "application/json").body(body.into())?;
        let exchange = async {
            let (head, body) = self.http.request(request).await?.into_parts();
            let body = to_bytes(Body::new(body), ANSWER_BYTES_MAX).await?;
            let problem = || String::from_utf8_lossy(&body).into_owned();
            ensure!(head.status.is_success(), Refused { status: head.status.as_u16(), problem: problem() });
            self.token.get_or_init(|| token);
            Ok(body)
        };
        tokio::time::timeout(PATIENCE, exchange).await.context("no answer")?
    }

    async fn post<T: DeserializeOwned>(&self, path: &str, request: &Value) -> Result<T> {
        Ok(serde_json::from_slice(&self.call("POST", path, request.to_string()).await?)?)
    }
}
