//! HTTP/1.1 requests to one address, with or without TLS.
//!
//! reqwest is not suitable. It resolves the path segments `.` and `..` even if they are percent-encoded, and both are
//! valid client IDs.

use super::local_token;
use crate::context::read_file;
use crate::error::{Error, Exit, Result};
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tidemill_contract::text::decode_lossy;
use tidemill_tls::{ClientTls, TlsError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::Url;

const PEM_BYTES_MAX: u64 = 4 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) url: Url,
    tls: Option<TlsConnector>,
    pub(super) generated: GeneratedToken,
}

/// The source of the broker's `admin.token`, for requests without an `Authorization` header.
#[derive(Clone)]
pub(super) enum GeneratedToken {
    Unused,
    /// It is looked up for each connection, because another program can have taken the port since the last one.
    Local,
    OfPod(String),
}

impl Endpoint {
    pub(crate) fn new(url: &str, tls: impl FnOnce() -> Result<Arc<ClientConfig>>) -> Result<Self> {
        let url = parse(url)?;
        let tls = (url.scheme() == "https").then(tls).transpose()?.map(TlsConnector::from);
        let generated = if tls.is_some() { GeneratedToken::Unused } else { GeneratedToken::Local };
        Ok(Self { url, tls, generated })
    }

    pub(super) fn local(address: SocketAddr) -> Result<Self> {
        Ok(Self { url: parse(&address.to_string())?, tls: None, generated: GeneratedToken::Unused })
    }

    pub(super) fn lacks_client_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.config().client_auth_cert_resolver.has_certs())
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }

    pub(super) async fn connect(&self) -> std::io::Result<TcpStream> {
        let stream =
            TcpStream::connect((self.host(), self.url.port_or_known_default().unwrap_or_default())).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// The `admin.token` of the broker that has accepted a connection at `server`.
    pub(super) async fn generated_token(&self, server: SocketAddr) -> Option<String> {
        match &self.generated {
            GeneratedToken::Local if server.ip().is_loopback() => local_token::find(server).await,
            GeneratedToken::Local | GeneratedToken::Unused => None,
            GeneratedToken::OfPod(token) => Some(token.clone()),
        }
    }

    /// Like [`Self::send`], but adds no token.
    pub(crate) async fn send_unchanged(
        mut self,
        request: Request<Incoming>,
    ) -> anyhow::Result<Response<Incoming>> {
        self.generated = GeneratedToken::Unused;
        self.send(request).await
    }

    /// Each request has its own connection, so no request fails because an idle connection was closed.
    pub(crate) async fn send(
        &self,
        mut request: Request<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>,
    ) -> anyhow::Result<Response<Incoming>> {
        let (host, stream) = (self.host(), self.connect().await?);
        if !request.headers().contains_key(AUTHORIZATION)
            && let Some(token) = self.generated_token(stream.peer_addr()?).await
        {
            request.headers_mut().insert(AUTHORIZATION, HeaderValue::try_from(format!("Bearer {token}"))?);
        }
        match &self.tls {
            Some(tls) => {
                exchange(
                    Box::new(tls.connect(ServerName::try_from(host.to_owned())?, stream).await?),
                    request,
                )
                .await
            }
            None => exchange(stream, request).await,
        }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>,
) -> anyhow::Result<Response<Incoming>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let connection = tokio::spawn(connection);
    match sender.send_request(request).await {
        // The connection has the cause, such as a TLS alert.
        Err(error) if error.is_canceled() => Err(connection.await?.err().unwrap_or(error).into()),
        response => Ok(response?),
    }
}

/// Errors do not repeat the URL, because it can contain a password.
fn parse(text: &str) -> Result<Url> {
    let invalid = |cause: &str| {
        Error::new(Exit::Usage, format!("invalid URL: {cause}"))
            .remedy("Use the address of the admin API, such as http://127.0.0.1:8080.")
    };
    let text = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let mut url = Url::parse(&text).map_err(|error| invalid(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid("the scheme must be http or https"));
    }
    if url.authority().contains('@') || url.query().is_some() {
        return Err(
            invalid("it must not contain credentials or a query").remedy("Pass a token with --token-file.")
        );
    }
    let prefix = format!("{}/", url.path().trim_end_matches('/').trim_end_matches("/v1"));
    url.set_path(&prefix);
    url.set_fragment(None);
    Ok(url)
}

pub(crate) fn tls_config(
    ca: Option<&Path>,
    certificate: Option<&Path>,
    key: Option<&Path>,
) -> Result<Arc<ClientConfig>> {
    let cas = ca.map(|path| read_pem("--ca-file", path, "certificate")).transpose()?;
    let identity = match (certificate, key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some((
            read_pem("--cert-file", certificate, "certificate")?,
            read_pem("--key-file", key, "unencrypted private key")?.remove(0),
        )),
        _ => {
            return Err(Error::new(
                Exit::Usage,
                "a client certificate requires both --cert-file and --key-file",
            ));
        }
    };
    ClientTls { cas, identity, is_plaintext: false }.build().map(Arc::new).map_err(|error| match error {
        TlsError::EmptyTrustStore => empty_trust_store(ca),
        TlsError::Identity(cause) => Error::file("--key-file", key.unwrap_or(Path::new("")), cause),
    })
}

/// Has the same exit code as any other failure to verify the server.
fn empty_trust_store(ca: Option<&Path>) -> Error {
    let message = match ca {
        Some(path) => format!("--ca-file {} contains no valid CA certificate", path.display()),
        None => "no system CA certificates were found".to_owned(),
    };
    Error::new(Exit::Denied, message).remedy("Pass the CA of the broker with --ca-file.")
}

/// Returns at least one item.
fn read_pem<T: PemObject>(option: &str, path: &Path, kind: &str) -> Result<Vec<T>> {
    let text = decode_lossy(&read_file(option, path, PEM_BYTES_MAX)?);
    let items: Option<Vec<T>> = T::pem_slice_iter(text.as_bytes()).map(|item| item.ok()).collect();
    items
        .filter(|items| !items.is_empty())
        .ok_or_else(|| Error::file(option, path, format!("it contains no valid {kind} in PEM format")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized() {
        for (given, expected) in [
            ("localhost:8080", "http://localhost:8080/"),
            ("https://[::1]:8443/v1/", "https://[::1]:8443/"),
            ("http://proxy/mqtt#/clients", "http://proxy/mqtt/"),
        ] {
            assert_eq!(parse(given).unwrap().as_str(), expected);
        }
    }

    #[test]
    fn invalid_urls_are_rejected_and_not_repeated() {
        for given in ["", "mqtt://a", "http://u:hunter2@a", "http://a?token=hunter2", "a:99999"] {
            let error = parse(given).unwrap_err();
            assert!(error.exit == Exit::Usage && !error.message.contains("hunter2"), "{error:?}");
        }
    }
}
