//! Error answers, as described by RFC 9457.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Serialize;
use tidemill_auth::access::LoginError;
use tidemill_contract::admin::Problem;
use tidemill_server::stream_service::StreamError;

/// A detail may quote the request; it is cut here.
const DETAIL_CHARS_MAX: usize = 2_000;

/// An error response with the content type `application/problem+json` (RFC 9457).
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub struct Failure {
    #[serde(flatten)]
    problem: Problem,
    /// Present if messages of a stream are corrupt or missing. A receive request with this `last` skips them.
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<String>,
    #[serde(skip)]
    names_stream: bool,
}

impl Failure {
    /// Its title is the name of the status.
    pub fn new(status: StatusCode, detail: impl ToString) -> Self {
        let title = status.canonical_reason().unwrap_or_default().to_lowercase();
        Self::titled(status, &title, detail.to_string().chars().take(DETAIL_CHARS_MAX).collect())
    }

    pub fn invalid(detail: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub fn unavailable(detail: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    /// Names the stream, unless it does so already.
    #[must_use]
    pub fn of_stream(self, stream: &str) -> Self {
        if self.names_stream {
            self
        } else {
            Self { names_stream: true, ..self.within(&format!("stream {stream}")) }
        }
    }

    pub(super) fn within(mut self, subject: &str) -> Self {
        self.problem.detail = format!("{subject}: {}", self.problem.detail);
        self
    }

    fn titled(status: StatusCode, title: &str, detail: String) -> Self {
        Self {
            problem: Problem { title: title.to_owned(), status: status.as_u16(), detail },
            last: None,
            names_stream: false,
        }
    }

    fn into_document(self) -> Response {
        let status = StatusCode::from_u16(self.problem.status).expect("it was a status");
        (status, [(header::CONTENT_TYPE, "application/problem+json")], Json(self)).into_response()
    }
}

impl From<StreamError> for Failure {
    fn from(error: StreamError) -> Self {
        let detail = error.to_string();
        let failure = match error {
            StreamError::Unknown { .. } => Self::titled(StatusCode::NOT_FOUND, "no stream", detail),
            StreamError::Buffer { .. } => Self::titled(StatusCode::NOT_FOUND, "bridge buffer", detail),
            StreamError::Invalid { .. } => Self::invalid(detail),
            StreamError::Conflict { .. } => Self::new(StatusCode::CONFLICT, detail),
            StreamError::TooLarge { .. } => Self::new(StatusCode::PAYLOAD_TOO_LARGE, detail),
            StreamError::TooMany { .. } => Self::new(StatusCode::TOO_MANY_REQUESTS, detail),
            StreamError::Unavailable { .. } => Self::unavailable(detail),
            StreamError::Damaged { last, .. } => Self {
                last: Some(last),
                ..Self::titled(StatusCode::INTERNAL_SERVER_ERROR, "damaged segment", detail)
            },
        };
        Self { names_stream: true, ..failure }
    }
}

/// The words of the error would tell a stranger which users exist.
impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Anonymous => Self::new(
                StatusCode::UNAUTHORIZED,
                "authentication is required; send Authorization: Basic or Bearer",
            ),
            LoginError::Wrong(_) | LoginError::Denied(_) => {
                Self::new(StatusCode::UNAUTHORIZED, "the credentials were rejected")
            }
            LoginError::Banned(_) => Self::new(StatusCode::FORBIDDEN, "the client is banned"),
            LoginError::Unavailable(_) => {
                Self::unavailable("the authentication or authorization service is unavailable")
            }
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = self.into_document();
        let (name, value) = match response.status() {
            StatusCode::UNAUTHORIZED => (header::WWW_AUTHENTICATE, r#"Basic realm="tidemill", Bearer"#),
            StatusCode::METHOD_NOT_ALLOWED => (header::ALLOW, "POST, OPTIONS"),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => (header::RETRY_AFTER, "1"),
            _ => return response,
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}

/// A problem document about anything else.
#[must_use]
pub fn problem(status: StatusCode, title: &str, detail: String) -> Response {
    Failure::titled(status, title, detail).into_document()
}
