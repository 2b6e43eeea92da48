//! The client of an HTTP target or a Schema Registry.

use crate::blocking;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Client, Request};
use std::error::Error;
use std::time::{Duration, Instant};
use tidemill_auth::access::web::{self, Response, ResponseBody};
use tidemill_contract::bridges::{Bridge, BridgeHttp, HttpEndpoint, HttpTls};
use tidemill_reload::pem;
use tidemill_reload::read_secret;
use tidemill_tls::ClientTls;
use tidemill_tls::http::{ProxyVariables, new_client};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The credential files are read again after this time, and after a failure that they can cause.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Endpoint {
    pub(crate) settings: HttpEndpoint,
    login: Option<Login>,
}

struct Login {
    client: Client,
    authorization: Option<HeaderValue>,
    loaded: Instant,
}

impl Endpoint {
    pub(crate) fn new(settings: HttpEndpoint) -> Self {
        Self { settings, login: None }
    }

    pub(crate) async fn send(
        &mut self,
        mut request: Request,
        body: ResponseBody,
    ) -> Result<Response, String> {
        let login = match self.login.take().filter(|login| login.loaded.elapsed() < RELOAD_INTERVAL) {
            Some(login) => login,
            None => {
                let settings = self.settings.clone();
                blocking::run(move || Login::load(&settings).map_err(|error| error.to_string())).await?
            }
        };
        request.headers_mut().extend(login.authorization.clone().map(|value| (AUTHORIZATION, value)));
        let response = web::send(&login.client, request, TIMEOUT, body).await?;
        self.login = (!matches!(response.status, 401 | 403)).then_some(login);
        Ok(response)
    }
}

impl Login {
    fn load(settings: &HttpEndpoint) -> Result<Self, Box<dyn Error>> {
        let HttpTls { ca_file, certificate_file, key_file } = settings.tls.clone().unwrap_or_default();
        let cas = ca_file.as_deref().map(pem::certificates).transpose()?;
        let chain = certificate_file.as_deref().map(pem::certificates).transpose()?;
        let identity = chain.zip(key_file.as_deref().map(pem::key).transpose()?);
        let tls = ClientTls { cas, identity, is_plaintext: settings.url.starts_with("http:") };
        let mut authorization = None;
        if let Some(path) = settings.password_file.as_ref().or(settings.token_file.as_ref()) {
            let secret = read_secret(path, 1)?;
            let text = match &settings.username {
                Some(name) => {
                    format!("Basic {}", BASE64_STANDARD.encode([name.as_bytes(), b":", &secret].concat()))
                        .into()
                }
                None => [b"Bearer ", secret.strip_prefix(b"Bearer ").unwrap_or(&secret)].concat(),
            };
            let value = HeaderValue::from_bytes(&text)
                .map_err(|_| format!("{}: the token must be one line of text", path.display()))?;
            authorization.insert(value).set_sensitive(true);
        }
        // Without TLS, a proxy could read the credentials and the messages.
        let proxy = if tls.is_plaintext { ProxyVariables::Ignored } else { ProxyVariables::Applied };
        Ok(Self { client: new_client(tls.build()?, proxy)?, authorization, loaded: Instant::now() })
    }
}

/// Reads the credential files of `http` and `schemaRegistry`.
///
/// # Errors
///
/// The first unusable file.
pub fn check_http_files(bridge: &Bridge) -> Result<(), String> {
    let mut endpoints = bridge.http.iter().map(BridgeHttp::endpoint).chain(bridge.schema_registry.clone());
    endpoints.try_for_each(|settings| Login::load(&settings).map(drop).map_err(|error| error.to_string()))
}
