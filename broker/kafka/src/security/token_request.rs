//! One request for an OAuth 2.0 token, for client credentials (RFC 6749, section 4.4).

use super::credentials::TokenSource;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Time limit of a request, with its connection.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Largest answer. Tokens have some kilobytes.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// Proves to Kafka who the client is, for some time.
#[derive(Clone)]
pub(super) struct Token {
    pub(super) value: String,
    /// Since 1970.
    pub(super) expires: Duration,
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Token").field("expires", &self.expires).finish_non_exhaustive()
    }
}

/// There is no token.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot get a token from {endpoint}: {reason}")]
pub(super) struct TokenError {
    pub(super) endpoint: String,
    pub(super) reason: String,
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
    let failed = |reason: String| TokenError { endpoint: source.endpoint.clone(), reason };
    match tokio::time::timeout(REQUEST_MAX, exchange(source)).await {
        Ok(answer) => answer.and_then(|(status, body)| read_answer(status, &body)).map_err(failed),
        Err(_) => Err(failed(format!("no response within {} s", REQUEST_MAX.as_secs()))),
    }
}

async fn exchange(source: &TokenSource) -> Result<(StatusCode, Bytes), String> {
    let connector =
        HttpsConnectorBuilder::new().with_tls_config(tls(source)?).https_or_http().enable_http1().build();
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let answer: Response<_> =
        client.request(build_request(source)?).await.map_err(|error| with_causes(&error))?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
    Ok((status, body.map_err(|error| with_causes(&*error))?.to_bytes()))
}

fn build_request(source: &TokenSource) -> Result<Request<Full<Bytes>>, String> {
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let mut form = "grant_type=client_credentials".to_owned();
    if let Some(scope) = &source.scope {
        form = format!("{form}&scope={}", encode(scope));
    }
    let pair = format!("{}:{}", encode(&source.client_id), encode(source.client_secret.reveal()));
    let mut authorization = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)))
        .expect("base64 is valid in a header");
    authorization.set_sensitive(true);
    Request::post(&source.endpoint)
        .header(AUTHORIZATION, authorization)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json")
        .body(Full::new(Bytes::from(form)))
        .map_err(|error| error.to_string())
}

fn tls(source: &TokenSource) -> Result<ClientConfig, String> {
    let trusted = match &source.authorities {
        Some(authorities) => authorities.to_der(),
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(trusted);
    if added == 0 && source.endpoint.starts_with("https:") {
        return Err("no system CA certificates were found; set kafka.sasl.caFile".to_owned());
    }
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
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

/// The outermost error only says that a request failed.
fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
