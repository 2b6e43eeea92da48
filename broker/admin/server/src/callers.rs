//! Authenticates the callers of `/v1`, and rejects cross-origin requests.

use super::audit::log_rejection;
use super::connections::{AdminListener, Seat};
use super::route::Route;
use super::{local_token, problem};
use axum::body::Body;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use axum::{Extension, Json};
use futures::{StreamExt, stream};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tidemill_access::token::Token;
use tidemill_auth::access::LoginError;
use tidemill_auth::access::identity_provider::IdentityProvider;
use tidemill_contract::config::{self, Config};
use tidemill_contract::names::ADMIN_TOKEN_FILE;
use tidemill_contract::network::names_this_machine;
use tidemill_diagnostics::documents::caller::{Caller, Role};
use tidemill_diagnostics::documents::traces::TailLine;
use tidemill_metrics::{Metrics, shortened};
use tidemill_reload::{Current, FileError, Reloads, read_secret};
use tidemill_runtime::clock::calendar_ms;
use tokio::time::{Instant, sleep_until};

const TOKEN_BYTES_MIN: usize = 16;

/// A caller, and the Unix time in milliseconds at which its token expires.
type Identity = (Caller, Option<u64>);

/// Checks the generated token, and the tokens of `admin.tokenFile`, `admin.readOnlyTokenFile` and `admin.jwt`.
#[derive(Debug, Clone, Default)]
pub struct Tokens {
    admin: Option<Current<Vec<u8>>>,
    read_only: Option<Current<Vec<u8>>>,
    provider: Option<Arc<IdentityProvider>>,
    /// `admin.jwt.header`.
    jwt_header: Option<String>,
    /// The absolute path of `admin.token`, if the broker generates it.
    pub(super) generated: Option<PathBuf>,
}

impl Tokens {
    /// Returns `None` if no token is configured.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open(config: &config::Admin, reloads: &Arc<Reloads>) -> Result<Option<Self>, FileError> {
        let open = |key: &'static str, path: Option<PathBuf>| {
            path.map(|path| {
                reloads.watch(key, vec![path.clone()], move |_| read_secret(&path, TOKEN_BYTES_MIN))
            })
            .transpose()
        };
        let admin = open("admin.tokenFile", config.token_file.clone())?;
        let read_only = open("admin.readOnlyTokenFile", config.read_only_token_file.clone())?;
        let provider =
            config.jwt.as_ref().map(|jwt| IdentityProvider::open(jwt, reloads).map(Arc::new)).transpose()?;
        let jwt_header = config.jwt.as_ref().and_then(|jwt| jwt.header.clone());
        Ok(config.accepts_tokens().then_some(Self {
            admin,
            read_only,
            provider,
            jwt_header,
            generated: None,
        }))
    }

    /// Like [`Self::open`], and also creates `admin.token` in the data directory if the config needs it.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open_or_generate(config: &Config, reloads: &Arc<Reloads>) -> Result<Option<Self>, FileError> {
        let configured = Self::open(&config.admin, reloads)?;
        if !config.generates_admin_token() {
            return Ok(configured);
        }
        let path = std::path::absolute(config.data.directory.join(ADMIN_TOKEN_FILE))
            .map_err(|error| FileError::new("data.directory", error))?;
        local_token::protect(&path)?;
        // Before the watch starts, so that the new file does not count as a change.
        local_token::read_or_create(&path, TOKEN_BYTES_MIN)?;
        let generated = Some(path.clone());
        let admin = reloads.watch(ADMIN_TOKEN_FILE, vec![path.clone()], move |_| {
            local_token::read_or_create(&path, TOKEN_BYTES_MIN)
        })?;
        Ok(Some(Self { admin: Some(admin), generated, ..configured.unwrap_or_default() }))
    }

    /// Refreshes the keys of the identity provider, if there is one.
    pub(super) async fn follow_provider(tokens: Option<&Self>) {
        if let Some(provider) = tokens.and_then(|tokens| tokens.provider.as_ref()) {
            provider.follow().await;
        }
    }

    async fn identify(&self, headers: &HeaderMap) -> Result<Identity, Rejection> {
        let missing = || if self.provider.is_some() { Rejection::NoJwt } else { Rejection::Token };
        let sent = text(headers, "authorization").and_then(bearer);
        if let Some(caller) = sent.and_then(|sent| self.find_in_files(sent)) {
            return Ok((caller, None));
        }
        let of_proxy = self.jwt_header.as_deref().and_then(|name| text(headers, name));
        let sent = of_proxy.map(|value| bearer(value).unwrap_or(value)).or(sent).ok_or_else(missing)?;
        let (provider, token) =
            self.provider.as_ref().zip(Token::parse(sent.as_bytes())).ok_or_else(missing)?;
        match provider.identify(&token).await {
            Ok((caller, ends_ms)) => Ok((caller, Some(ends_ms))),
            Err(LoginError::Unavailable(_)) => Err(Rejection::Provider),
            Err(LoginError::Denied(detail)) => Err(Rejection::NoRole(detail)),
            Err(error) => Err(Rejection::Jwt(error)),
        }
    }

    fn find_in_files(&self, sent: &str) -> Option<Caller> {
        // If both files have the same content, the token is read-only.
        let tokens =
            [(&self.read_only, "read-only-token", Role::ReadOnly), (&self.admin, "token", Role::Admin)];
        tokens.into_iter().find_map(|(token, name, role)| {
            let matches = bool::from(sent.trim().as_bytes().ct_eq(&token.as_ref()?.get()));
            matches.then(|| Caller { name: name.to_owned(), role })
        })
    }
}

/// The authentication of one port.
#[derive(Debug, Clone)]
pub(super) enum Proof {
    /// A loopback port. The `Host` check prevents DNS rebinding. A caller that sends a valid token has its role.
    LocalName(Option<Tokens>),
    Token(Tokens),
    /// The TLS handshake has verified the certificate.
    Certificate {
        admin_common_names: Arc<[String]>,
    },
}

/// The connection of a request.
#[derive(Debug, Clone)]
pub(super) struct Remote {
    pub(super) seat: Seat,
    pub(super) address: IpAddr,
    /// From the client certificate.
    pub(super) common_name: Option<String>,
}

impl Connected<IncomingStream<'_, AdminListener>> for Remote {
    fn connect_info(stream: IncomingStream<'_, AdminListener>) -> Self {
        let address = stream.remote_addr().ip().to_canonical();
        Self { seat: stream.io().seat.clone(), address, common_name: None }
    }
}

#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error(
        "missing or invalid token; send the content of admin.token in the data directory, admin.tokenFile or \
         admin.readOnlyTokenFile as Authorization: Bearer"
    )]
    Token,
    #[error(
        "missing or invalid token; send a JWT of the identity provider as Authorization: Bearer, or in the header \
         that admin.jwt.header names"
    )]
    NoJwt,
    #[error(transparent)]
    Jwt(LoginError),
    #[error("{0}")]
    NoRole(String),
    #[error("cannot fetch the keys from admin.jwt.jwksUrl; the broker log has the cause")]
    Provider,
    #[error("/v1 requires the Host header to be localhost, 127.0.0.1 or [::1]")]
    Host,
    #[error("/v1 rejects cross-origin requests; open the console at the address of the admin API")]
    CrossOrigin,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/caller", show, "getCaller", "Get the name and the role of the caller")
            .json::<Caller>(200, "The caller of this request.")
            .problem(401, "The token is missing or invalid."),
    ]
}

async fn show(Extension(caller): Extension<Caller>) -> Json<Caller> {
    Json(caller)
}

/// Adds the extensions [`Caller`], [`Remote`] and `ConnectInfo<Seat>` to an accepted request.
pub(super) async fn admit(
    State((proof, metrics)): State<(Proof, Metrics)>,
    ConnectInfo(remote): ConnectInfo<Remote>,
    mut request: Request,
    next: Next,
) -> Response {
    let rejection = match proof.authenticate(request.headers(), remote.common_name.as_deref()).await {
        Ok((caller, ends_ms)) => {
            let extensions = request.extensions_mut();
            extensions.insert(caller);
            extensions.insert(ConnectInfo(remote.seat.clone()));
            extensions.insert(remote);
            return end_at(next.run(request).await, ends_ms);
        }
        Err(rejection) => rejection,
    };
    let detail = rejection.to_string();
    log_rejection(&metrics, &request, remote.address, None, &detail);
    match rejection {
        Rejection::Provider => {
            problem(StatusCode::SERVICE_UNAVAILABLE, "identity provider unavailable", detail)
        }
        Rejection::Token | Rejection::NoJwt | Rejection::Jwt(_) => {
            let problem = problem(StatusCode::UNAUTHORIZED, "unauthorized", detail);
            ([(header::WWW_AUTHENTICATE, "Bearer")], problem).into_response()
        }
        Rejection::Host | Rejection::CrossOrigin | Rejection::NoRole(_) => {
            problem(StatusCode::FORBIDDEN, "forbidden", detail)
        }
    }
}

/// Ends a tail when the token expires.
fn end_at(response: Response, ends_ms: Option<u64>) -> Response {
    let is_streamed = text(response.headers(), "content-type") == Some("application/x-ndjson");
    let Some(ends_ms) = ends_ms.filter(|_| is_streamed) else { return response };
    let deadline =
        Instant::now() + Duration::from_millis(ends_ms.saturating_sub(calendar_ms()).min(u32::MAX.into()));
    let line =
        format!("{}\n", serde_json::json!(TailLine::Ended { reason: "the token has expired".to_owned() }));
    let last =
        stream::iter([Ok(line.into())]).filter(move |_| std::future::ready(Instant::now() >= deadline));
    response
        .map(|body| Body::from_stream(body.into_data_stream().take_until(sleep_until(deadline)).chain(last)))
}

impl Proof {
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        common_name: Option<&str>,
    ) -> Result<Identity, Rejection> {
        let local = || (Caller { name: "local".to_owned(), role: Role::Admin }, None);
        let caller = match self {
            Self::Token(tokens) => tokens.identify(headers).await?,
            Self::LocalName(_) if !text(headers, "host").is_none_or(names_this_machine) => {
                return Err(Rejection::Host);
            }
            Self::LocalName(None) => local(),
            Self::LocalName(Some(tokens)) => tokens.identify(headers).await.unwrap_or_else(|_| local()),
            Self::Certificate { admin_common_names } => {
                let is_admin = admin_common_names.iter().any(|name| Some(name.as_str()) == common_name);
                let name = format!("certificate:{}", shortened(common_name.unwrap_or_default()));
                (Caller { name, role: if is_admin { Role::Admin } else { Role::ReadOnly } }, None)
            }
        };
        if self.is_same_origin(headers) { Ok(caller) } else { Err(Rejection::CrossOrigin) }
    }

    /// Also true for a request that is not from a browser.
    fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        let site = text(headers, "sec-fetch-site");
        if site.is_some_and(|site| !["same-origin", "none"].contains(&site)) {
            return false;
        }
        let Some(origin) = text(headers, "origin") else { return true };
        let is_host = |scheme: &str| {
            let pair = origin.strip_prefix(scheme).zip(text(headers, "host"));
            pair.is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
        };
        match self {
            Self::LocalName(_) => is_host("http://"),
            Self::Certificate { .. } => is_host("https://"),
            // A proxy can replace `Host`. Another origin needs a CORS preflight for a custom header, and that fails.
            Self::Token(_) => {
                site.is_some()
                    || headers.contains_key("x-tidemill-request")
                    || is_host("http://")
                    || is_host("https://")
            }
        }
    }
}

fn bearer(value: &str) -> Option<&str> {
    value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}
