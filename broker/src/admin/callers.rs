//! Who may use `/v1`.

use super::problem;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use subtle::ConstantTimeEq;
use tidemill_contract::config;
use tidemill_contract::network::names_this_machine;
use tidemill_server::reload::{Current, FileError, Reloads, read_secret};

const TOKEN_BYTES_MIN: usize = 16;

/// The content of `admin.tokenFile`.
#[derive(Debug, Clone)]
pub struct Token(Current<Vec<u8>>);

impl Token {
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open(config: &config::Admin, reloads: &Reloads) -> Result<Option<Self>, FileError> {
        let Some(path) = config.token_file.clone() else { return Ok(None) };
        let current = reloads
            .watch("admin.tokenFile", vec![path.clone()], move |_| read_secret(&path, TOKEN_BYTES_MIN))?;
        Ok(Some(Self(current)))
    }
}

/// What one port asks of a caller.
#[derive(Debug, Clone)]
pub(super) enum Proof {
    /// To be on this machine, and to call it by such a name: a web page can have its own name lead here.
    LocalName,
    Token(Token),
    /// The handshake has seen to it.
    Certificate,
}

pub(super) async fn admit(State(proof): State<Proof>, request: Request, next: Next) -> Response {
    match refusal(&proof, request.headers()) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

fn refusal(proof: &Proof, headers: &HeaderMap) -> Option<Response> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let forbidden = |detail: &str| Some(problem(StatusCode::FORBIDDEN, "forbidden", detail.to_owned()));
    match proof {
        Proof::Token(Token(token)) => {
            let shown = text(header::AUTHORIZATION).and_then(|value| value.split_once(' '));
            let shown = shown.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
            if shown.is_some_and(|(_, shown)| shown.trim().as_bytes().ct_eq(&token.get()).into()) {
                return None;
            }
            let detail =
                "missing or invalid token; send the content of admin.tokenFile as Authorization: Bearer"
                    .to_owned();
            Some(
                (
                    [(header::WWW_AUTHENTICATE, "Bearer")],
                    problem(StatusCode::UNAUTHORIZED, "unauthorized", detail),
                )
                    .into_response(),
            )
        }
        Proof::LocalName if !text(header::HOST).is_none_or(names_this_machine) => {
            forbidden("/v1 requires the Host header to be localhost, 127.0.0.1 or [::1]")
        }
        // A page may send a POST anywhere, and the browser says so.
        Proof::LocalName | Proof::Certificate => text(header::ORIGIN)
            .and_then(|_| forbidden("/v1 rejects browser requests (requests with an Origin header)")),
    }
}
