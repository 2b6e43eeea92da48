//! The HTTP client for one service. It follows no redirect, and its errors never have the URL, which may hold a password.

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Body, Client, Method, Request, Url};
use rustls::ClientConfig;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_access::call::Call;
use tidemill_contract::error_chain::causes;
use tidemill_reload::pem;
use tidemill_reload::{Current, FileError, Reloads};
use tidemill_tls::ClientTls;
use tidemill_tls::hints::explained;
use tidemill_tls::http::{ProxyVariables, new_client};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Requests at the same time. Further ones wait for their turn, at most for so many time limits.
const REQUESTS_MAX: usize = 64;
const TURN_WAITS: u32 = 4;
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The limit of `http::Uri`. reqwest checks it only when it sends, where a failure counts as an outage of the service.
const URL_BYTES_MAX: usize = 65_534;

pub struct Response {
    pub status: u16,
    pub(super) content_type: String,
    /// The target, if the response is a redirect.
    pub(super) redirect: Option<Url>,
    pub retry_after: Option<Duration>,
    pub body: Bytes,
}

#[derive(Debug)]
pub struct Web {
    client: Current<Client>,
    turns: Semaphore,
    wait: Duration,
}

impl Web {
    /// `key` names `ca_file` in the config.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the CA certificates cannot be used.
    pub fn open(
        key: &str,
        url: &str,
        ca_file: Option<PathBuf>,
        wait: Duration,
        reloads: &Reloads,
    ) -> Result<Self, FileError> {
        let has_tls = url.starts_with("https:");
        let client = reloads.watch(key, Vec::from_iter(ca_file.clone()), move |_| {
            new_client(client_tls(ca_file.as_deref(), has_tls)?, ProxyVariables::Ignored)
                .map_err(|error| FileError::new("cannot create the HTTP client", root_cause(&error)))
        })?;
        Ok(Self { client, turns: Semaphore::new(REQUESTS_MAX), wait })
    }

    /// `None` if HTTP cannot carry it.
    pub(super) fn request_of(call: Call) -> Option<Request> {
        let method = if call.body.is_some() { Method::POST } else { Method::GET };
        let url = Url::parse(&call.url).ok().filter(|url| url.as_str().len() <= URL_BYTES_MAX)?;
        let mut request = Request::new(method, url);
        let headers = request.headers_mut();
        for (name, value) in call.headers {
            headers.append(HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?);
        }
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"));
        *request.body_mut() = call.body.map(Body::from);
        Some(request)
    }

    /// # Errors
    ///
    /// Why there is no response.
    pub async fn send(&self, request: Request) -> Result<Response, String> {
        let turn = timeout(TURN_WAITS * self.wait, self.turns.acquire()).await;
        let _turn = turn.map_err(
            |_| "the request timed out in the queue because the service is too slow for the request rate",
        )?;
        send(&self.client.get(), request, self.wait, ResponseBody::Required).await
    }
}

/// Whether a request fails if the body of its response cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseBody {
    Required,
    Optional,
}

/// # Errors
///
/// Why no response arrived within `wait`.
pub async fn send(
    client: &Client,
    request: Request,
    wait: Duration,
    body: ResponseBody,
) -> Result<Response, String> {
    let answer = timeout(wait, exchange(client, request, body))
        .await
        .map_err(|_| format!("no response within {} s", wait.as_secs()))?;
    answer.map_err(|error| {
        if error.is::<LengthLimitError>() {
            "the response is larger than 1 MiB".to_owned()
        } else {
            root_cause(&*error)
        }
    })
}

async fn exchange(
    client: &Client,
    mut request: Request,
    body: ResponseBody,
) -> Result<Response, Box<dyn Error + Send + Sync>> {
    // The client library omits the length of an empty body, and some servers then respond with 411.
    if let Some(length) = request.body().and_then(Body::as_bytes).map(<[u8]>::len) {
        request.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    let retry = request.try_clone();
    let response = match (client.execute(request).await, retry) {
        // The service may have closed an idle connection at this moment.
        (Err(error), Some(retry)) if !error.is_connect() => client.execute(retry).await,
        (response, _) => response,
    };
    let response = response.map_err(reqwest::Error::without_url)?;
    let status = response.status().as_u16();
    let header = |name: HeaderName| response.headers().get(name)?.to_str().ok();
    let content_type = header(CONTENT_TYPE).unwrap_or_default().to_owned();
    let location = header(LOCATION).filter(|_| response.status().is_redirection());
    let redirect = location.and_then(|target| response.url().join(target).ok());
    let retry_after = header(RETRY_AFTER).and_then(|text| parse_retry_after(text, Timestamp::now()));
    let body = match Limited::new(Body::from(response), ANSWER_BYTES_MAX).collect().await {
        Err(_) if body == ResponseBody::Optional => Bytes::new(),
        read => read?.to_bytes(),
    };
    Ok(Response { status, content_type, redirect, retry_after, body })
}

/// The header has a number of seconds or a date.
fn parse_retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let until_date = || DateTimeParser::new().parse_timestamp(text).ok()?.duration_since(now).try_into().ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// Trusts `ca_file`, or else the system's CAs. They are also loaded without `has_tls`, for a redirect to HTTPS.
pub(super) fn client_tls(ca_file: Option<&Path>, has_tls: bool) -> Result<ClientConfig, FileError> {
    let cas = ca_file.map(pem::certificates).transpose()?;
    let tls = ClientTls { cas, identity: None, is_plaintext: !has_tls };
    tls.build().map_err(|error| FileError::new("a CA file is required", error))
}

pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    explained(causes(error).last().unwrap_or(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_future_date() {
        let now = "2027-01-01T00:00:10Z".parse().unwrap();
        for (text, seconds) in [
            ("30", Some(30)),
            ("Fri, 01 Jan 2027 00:00:30 GMT", Some(20)),
            ("Fri, 01 Jan 2027 00:00:00 GMT", None),
            ("-1", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }

    #[test]
    fn a_url_that_is_too_long_to_send_gives_no_request() {
        let request = |bytes: usize| {
            let url = "http://service.example/".chars().chain(std::iter::repeat('a')).take(bytes).collect();
            Web::request_of(Call { url, headers: Vec::new(), body: None })
        };

        assert!(request(URL_BYTES_MAX).is_some());
        assert!(request(URL_BYTES_MAX + 1).is_none());
    }
}
