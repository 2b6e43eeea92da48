//! Authenticates users with an LDAP bind. Each login has its own connection, so no bind state is shared.

mod connection;
mod exchange;
mod response;

use super::web::{client_tls, root_cause};
use super::{Credentials, Finding, Login, LoginError};
use connection::Connection;
use exchange::{Exchange, Outcome, SUCCESS, filter_for};
use reqwest::Url;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::Ldap;
use tidemill_reload::{Current, FileError, Reloads, read_secret};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

const KEY: &str = "auth.ldap";
const TIMEOUT_SECS: u16 = 5;
const CONNECTIONS: u16 = 16;
/// A login waits for a free connection for at most this many timeouts.
const QUEUE_TIMEOUTS: u32 = 4;
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// Servers close the connection after an oversized request, which would count as an outage.
const CREDENTIAL_BYTES_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Directory {
    config: Ldap,
    url: Url,
    tls: Current<ClientConfig>,
    /// Empty without `bindDn`.
    bind_password: Current<String>,
    connections: Semaphore,
    failed: Notify,
    reloads: Arc<Reloads>,
}

impl Directory {
    pub(super) fn open(config: &Ldap, reloads: &Arc<Reloads>) -> Result<Box<Self>, FileError> {
        let url = Url::parse(&config.url).ok().filter(Url::has_host);
        let url = url.ok_or_else(|| FileError::new("auth.ldap.url", "the host or the port is not valid"))?;
        filter_for(config, "user").ok_or_else(|| {
            FileError::new("auth.ldap.filter", "expected an LDAP filter, such as (objectClass=person)")
        })?;
        let (ca_file, has_tls) = (config.ca_file.clone(), config.has_tls());
        if !has_tls {
            tracing::warn!(target: crate::LOG_TARGET, "auth.ldap.startTls is false: passwords are sent to the server in clear text");
        }
        let tls = reloads.watch("auth.ldap.caFile", Vec::from_iter(ca_file.clone()), move |_| {
            client_tls(ca_file.as_deref(), has_tls)
        })?;
        Ok(Box::new(Self {
            config: config.clone(),
            url,
            tls,
            bind_password: watch_password(config.bind_password_file.clone(), reloads)?,
            connections: Semaphore::new(config.connections.unwrap_or(CONNECTIONS).into()),
            failed: Notify::new(),
            reloads: Arc::clone(reloads),
        }))
    }

    pub(super) async fn identify(&self, credentials: &Credentials<'_>) -> Result<Finding, LoginError> {
        // A bind with an empty password is an unauthenticated bind, which can succeed (RFC 4513 section 5.1.2).
        let is_valid = |text: &&str| (1..=CREDENTIAL_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
        let user = credentials.claimed.user.as_deref().filter(is_valid);
        let password = credentials.password.and_then(|bytes| str::from_utf8(bytes).ok()).filter(is_valid);
        let Some(login) = user.zip(password) else {
            return Ok(Finding::Unknown(
                "LDAP requires a username and a password of 1 to 1024 bytes of text".into(),
            ));
        };
        match self.request(Some(login)).await {
            Ok(Outcome::User(name)) => Ok(Finding::Known(Login::of_user("ldap", Some(name.into())))),
            Ok(Outcome::Unknown(reason)) => Ok(Finding::Unknown(reason.into())),
            Ok(Outcome::Rejected(reason)) => Err(LoginError::Wrong(reason)),
            Err(cause) => Err(LoginError::Unavailable(format!("{KEY}: {cause}"))),
        }
    }

    /// Probes the server at startup and after each failure, so that the health issue clears without a login.
    pub(super) async fn monitor(&self) {
        loop {
            // `request` reports the result.
            let _ = self.request(None).await;
            self.failed.notified().await;
            sleep(PROBE_EVERY).await;
        }
    }

    /// Checks a username and password, or only probes the server. Updates the health issue.
    async fn request(&self, login: Option<(&str, &str)>) -> Result<Outcome, String> {
        let wait = Duration::from_secs(self.config.timeout_secs.unwrap_or(TIMEOUT_SECS).into());
        let outcome = match timeout(QUEUE_TIMEOUTS * wait, self.connections.acquire()).await {
            Ok(_permit) => timeout(wait, self.exchange(login))
                .await
                .unwrap_or_else(|_| Err(format!("no response within {} s", wait.as_secs()))),
            Err(_) => {
                Err("all connections are busy; check the server or raise auth.ldap.connections".to_owned())
            }
        };
        self.reloads.complain(KEY, outcome.as_ref().err().cloned());
        outcome.inspect_err(|_| self.failed.notify_one())
    }

    /// Dropping the future closes the connection.
    async fn exchange(&self, login: Option<(&str, &str)>) -> Result<Outcome, String> {
        let failure = |error| format!("cannot connect to {}: {}", self.url, root_cause(&error));
        let ldap = self.connect().await.map_err(failure)?;
        let bind_password = self.bind_password.get();
        Exchange { ldap, config: &self.config, bind_password: &bind_password }.run(login).await
    }

    async fn connect(&self) -> io::Result<Connection> {
        let is_ldaps = self.url.scheme() == "ldaps";
        let host = self.url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.url.port().unwrap_or(if is_ldaps { 636 } else { 389 });
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        let mut connection = Connection::new(socket);
        if !self.config.has_tls() {
            return Ok(connection);
        }
        let code = if is_ldaps { SUCCESS } else { connection.start_tls().await? };
        if code != SUCCESS {
            return Err(io::Error::other(format!(
                "the server rejected StartTLS with result code {code}; enable TLS on the server, or set startTls: false"
            )));
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        connection.socket =
            Box::new(TlsConnector::from(self.tls.get()).connect(name, connection.socket).await?);
        Ok(connection)
    }
}

fn watch_password(file: Option<PathBuf>, reloads: &Reloads) -> Result<Current<String>, FileError> {
    reloads.watch("auth.ldap.bindPasswordFile", Vec::from_iter(file.clone()), move |_| {
        let Some(path) = &file else { return Ok(String::new()) };
        String::from_utf8(read_secret(path, 1)?)
            .map_err(|_| FileError::new(path, "the password is not valid UTF-8"))
    })
}
