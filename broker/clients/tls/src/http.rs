//! The settings of all HTTP clients. A client follows no redirect, because its requests contain credentials.

use reqwest::Client;
use reqwest::redirect::Policy;
use rustls::ClientConfig;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(30);
const USER_AGENT: &str = concat!("tidemill/", env!("CARGO_PKG_VERSION"));

/// Whether a client uses the proxy in `HTTPS_PROXY` and the related environment variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyVariables {
    Applied,
    Ignored,
}

/// # Errors
///
/// If the TLS settings are not supported.
pub fn new_client(tls: ClientConfig, proxy: ProxyVariables) -> reqwest::Result<Client> {
    let builder = Client::builder().tls_backend_preconfigured(tls).redirect(Policy::none());
    let builder = if proxy == ProxyVariables::Ignored { builder.no_proxy() } else { builder };
    builder.user_agent(USER_AGENT).pool_idle_timeout(IDLE_MAX).build()
}
