//! One request for an OAuth 2.0 token, for client credentials (RFC 6749, section 4.4).

use super::credentials::TokenSource;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http_body_util::{BodyExt, Limited};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Body, Client, RequestBuilder, StatusCode, Url};
use rustls::ClientConfig;
use serde::Deserialize;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidemill_contract::error_chain::with_causes;
use tidemill_tls::ClientTls;
use tidemill_tls::http::{ProxyVariables, new_client};

/// Time limit of a request, with its connection.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Largest answer. Tokens have some kilobytes.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// Proves to Kafka who the client is, for some time.
#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) value: String,
    /// Since 1970.
    pub(crate) expires: Duration,
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Token").field("expires", &self.expires).finish_non_exhaustive()
    }
}

/// There is no token.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot get a token from {origin}: {reason}")]
pub(crate) struct TokenError {
    /// Scheme, host and port of the endpoint. The rest of the URL can contain a secret.
    origin: String,
    reason: String,
}

impl TokenError {
    pub(super) fn aws(reason: String) -> Self {
        Self { origin: "AWS IAM".to_owned(), reason }
    }

    pub(super) fn new(source: &TokenSource, reason: String) -> Self {
        let origin = match Url::parse(&source.endpoint) {
            Ok(url) => url.origin().ascii_serialization(),
            Err(_) => "kafka.sasl.tokenEndpoint".to_owned(),
        };
        Self { origin, reason }
    }
}

#[derive(Deserialize)]
struct Granted {
    access_token: String,
    /// Seconds.
    expires_in: Option<u64>,
}

#[derive(Deserialize)]
struct Refused {
    error: String,
    error_description: Option<String>,
}

/// The part of a token that says until when it is valid.
#[derive(Deserialize)]
struct Claims {
    /// Seconds since 1970.
    exp: f64,
}

/// Asks the endpoint of `source` for a token.
pub(super) async fn request(source: &TokenSource) -> Result<Token, TokenError> {
    let failed = |reason: String| TokenError::new(source, reason);
    match tokio::time::timeout(REQUEST_MAX, exchange(source)).await {
        Ok(token) => token.map_err(failed),
        Err(_) => Err(failed(format!("no response within {} s", REQUEST_MAX.as_secs()))),
    }
}

async fn exchange(source: &TokenSource) -> Result<Token, String> {
    let failed = |error: reqwest::Error| with_causes(&error.without_url());
    let client = new_client(tls(source)?, ProxyVariables::Ignored).map_err(failed)?;
    let response = build_request(&client, source).send().await.map_err(failed)?;
    let status = response.status();
    let body = Limited::new(Body::from(response), ANSWER_BYTES_MAX).collect().await;
    read_answer(status, &body.map_err(|error| with_causes(&*error))?.to_bytes())
}

fn build_request(client: &Client, source: &TokenSource) -> RequestBuilder {
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let mut form = "grant_type=client_credentials".to_owned();
    if let Some(scope) = &source.scope {
        form = format!("{form}&scope={}", encode(scope));
    }
    let pair = format!("{}:{}", encode(&source.client_id), encode(source.client_secret.reveal()));
    let mut authorization = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)))
        .expect("base64 is valid in a header");
    authorization.set_sensitive(true);
    let headers = HeaderMap::from_iter([
        (AUTHORIZATION, authorization),
        (CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded")),
        (ACCEPT, HeaderValue::from_static("application/json")),
    ]);
    // Unlike `header`, this replaces the Authorization header that reqwest derives from a password in the URL.
    client.post(source.endpoint.as_str()).headers(headers).body(form)
}

fn tls(source: &TokenSource) -> Result<ClientConfig, String> {
    let cas = source.authorities.as_ref().map(|authorities| authorities.to_der());
    let tls = ClientTls { cas, identity: None, is_plaintext: !source.endpoint.starts_with("https:") };
    tls.build().map_err(|_| "no system CA certificates were found; set kafka.sasl.caFile".to_owned())
}

fn read_answer(status: StatusCode, body: &[u8]) -> Result<Token, String> {
    if status != StatusCode::OK {
        return Err(match serde_json::from_slice::<Refused>(body) {
            Ok(Refused { error, error_description: Some(description) }) => {
                format!("the endpoint returned {status}, {error}: {description}")
            }
            Ok(Refused { error, error_description: None }) => {
                format!("the endpoint returned {status}, {error}")
            }
            Err(_) => format!("the endpoint returned {status}"),
        });
    }
    let Ok(Granted { access_token: value, expires_in }) = serde_json::from_slice(body) else {
        return Err("the response is not JSON with access_token and expires_in".to_owned());
    };
    if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("access_token is empty or contains invalid characters".to_owned());
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let expires = match expires_in {
        Some(secs) => now.checked_add(Duration::from_secs(secs)),
        None => expiry_inside(&value),
    };
    match expires {
        Some(expires) if expires > now => Ok(Token { value, expires }),
        Some(_) => {
            Err("the token has already expired; check the clocks of this host and the token endpoint"
                .to_owned())
        }
        None => Err(
            "the token lifetime is unknown: the response has no expires_in and the token has no exp claim"
                .to_owned(),
        ),
    }
}

/// What a JSON web token says itself. Other tokens have no form that we know.
fn expiry_inside(token: &str) -> Option<Duration> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    Duration::try_from_secs_f64(serde_json::from_slice::<Claims>(&payload).ok()?.exp).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Secret;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Requests a token from a server that sends `response`. Returns the result and the request.
    async fn request_with(response: &str) -> (Result<Token, TokenError>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = TokenSource {
            endpoint: format!("http://user:hush@{}/hush?key=hush", listener.local_addr().unwrap()),
            client_id: "tidemill".to_owned(),
            client_secret: Secret::parse(b"s3cret").unwrap(),
            scope: None,
            extensions: [].into(),
            authorities: None,
        };
        let serve = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b"grant_type=client_credentials") {
                received.push(connection.read_u8().await.unwrap());
            }
            // The client closes the connection when it reaches the size limit.
            let _ = connection.write_all(response.as_bytes()).await;
            String::from_utf8(received).unwrap()
        };
        tokio::join!(request(&source), serve)
    }

    async fn error_with(response: &str) -> String {
        request_with(response).await.0.unwrap_err().to_string()
    }

    fn ok(body: &str) -> String {
        format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }

    #[tokio::test]
    async fn only_the_client_credentials_authenticate_the_request() {
        let (token, received) = request_with(&ok(r#"{"access_token": "abc", "expires_in": 600}"#)).await;

        assert_eq!(token.unwrap().value, "abc");
        let sent: Vec<_> = received.lines().filter_map(|line| line.strip_prefix("authorization: ")).collect();
        assert_eq!(sent, [format!("Basic {}", STANDARD.encode("tidemill:s3cret"))]);
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let error = error_with("HTTP/1.1 307 Moved\r\nlocation: /moved\r\ncontent-length: 0\r\n\r\n").await;

        assert!(error.contains("the endpoint returned 307"), "{error}");
    }

    #[tokio::test]
    async fn a_response_above_the_size_limit_is_rejected() {
        let error = error_with(&ok(&" ".repeat(ANSWER_BYTES_MAX + 1))).await;

        assert!(error.contains("length limit exceeded"), "{error}");
    }

    #[tokio::test]
    async fn an_error_contains_only_the_origin_of_the_url() {
        let error = error_with("").await;

        assert!(error.starts_with("cannot get a token from http://127.0.0.1:"), "{error}");
        assert!(!error.contains("hush"), "{error}");
    }
}
