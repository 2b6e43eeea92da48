//! TCP and TLS connections to a database. Files are read for each connection, so that a rotation needs no restart.

use crate::adapter::CallError;
use crate::url::DatabaseUrl;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig};
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use tidemill_contract::config::StoreTls;
use tidemill_contract::tls_error::readable;
use tidemill_contract::{input_file, text};
use tidemill_tls::verifier::PrivateCaVerifier;
use tidemill_tls::{ClientTls, TlsError, system_cas};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

static SYSTEM_AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(system_cas);

/// A socket with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

pub type Stream = Box<dyn Socket>;

/// Opens connections with the TLS settings of one config section.
#[derive(Debug, Clone)]
pub struct Dialer {
    section: &'static str,
    tls: Option<StoreTls>,
}

impl Dialer {
    #[must_use]
    pub fn new(section: &'static str, tls: Option<StoreTls>) -> Self {
        Self { section, tls }
    }

    /// Adds TLS if `url` requires it.
    #[must_use]
    pub fn for_url(&self, url: &DatabaseUrl) -> Self {
        Self::new(self.section, self.tls.clone().or_else(|| url.requires_tls.then(StoreTls::default)))
    }

    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Reads the TLS files as a connection would.
    ///
    /// # Errors
    ///
    /// [`CallError::Unusable`] names the file.
    pub fn check_files(&self) -> Result<(), CallError> {
        self.tls.iter().try_for_each(|tls| self.client_config(tls).map(drop))
    }

    /// Connects to `host:port`, with TLS if it is configured.
    ///
    /// # Errors
    ///
    /// Those of [`Self::tcp`] and [`Self::secure`].
    pub async fn connect(&self, address: &str) -> Result<Stream, CallError> {
        self.secure(self.tcp(address).await?, address).await
    }

    /// Resolves `host:port` and connects without TLS.
    ///
    /// # Errors
    ///
    /// [`CallError::Unknown`] names the address.
    pub async fn tcp(&self, address: &str) -> Result<TcpStream, CallError> {
        let socket = TcpStream::connect(address).await;
        let socket = socket.and_then(|socket| socket.set_nodelay(true).map(|()| socket));
        socket.map_err(|error| CallError::Unknown(format!("cannot connect to {address}: {error}")))
    }

    /// Performs the TLS handshake, if TLS is configured.
    ///
    /// # Errors
    ///
    /// [`CallError::Unusable`] for an invalid file or certificate, and [`CallError::Unknown`] for a network failure.
    pub async fn secure(&self, socket: TcpStream, address: &str) -> Result<Stream, CallError> {
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| CallError::Unusable(format!("{host:?} is not a valid TLS server name")))?;
        let handshake = TlsConnector::from(Arc::new(self.client_config(tls)?)).connect(name, socket);
        Ok(Box::new(handshake.await.map_err(|error| self.failure(address, &error))?))
    }

    /// Classifies an I/O error. In TLS 1.3, the server rejects a client certificate only after the handshake.
    #[must_use]
    pub fn failure(&self, address: &str, error: &io::Error) -> CallError {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        if let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            let has_other_name = matches!(
                cause,
                rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })
            );
            let remedy = if has_other_name { "; tls.verifyHostname: false verifies only the CA" } else { "" };
            let (section, error) = (self.section, readable(error));
            CallError::Unusable(format!(
                "TLS with {address} failed: {error}; check {section}.tls and the server{remedy}"
            ))
        } else {
            CallError::Unknown(format!("the connection to {address} failed: {error}"))
        }
    }

    fn client_config(&self, tls: &StoreTls) -> Result<ClientConfig, CallError> {
        let key = |name: &str| format!("{}.tls.{name}", self.section);
        let cas = match &tls.ca_file {
            Some(file) => read_pem(&key("caFile"), file, "certificate")?,
            None => SYSTEM_AUTHORITIES.clone(),
        };
        let identity = match (&tls.certificate_file, &tls.key_file) {
            (Some(chain_file), Some(key_file)) => Some((
                read_pem(&key("certificateFile"), chain_file, "certificate")?,
                read_pem(&key("keyFile"), key_file, "unencrypted private key")?.swap_remove(0),
            )),
            _ => None,
        };
        let verifier = tls
            .ca_file
            .as_ref()
            .and_then(|_| PrivateCaVerifier::new(cas.clone(), tls.verify_hostname != Some(false)));
        let mut config = ClientTls { cas: Some(cas), identity, is_plaintext: false }.build();
        if let (Ok(config), Some(verifier)) = (&mut config, verifier) {
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        config.map_err(|error| match (error, &tls.ca_file) {
            (TlsError::EmptyTrustStore, Some(file)) => {
                unusable(&key("caFile"), file, "contains no valid CA certificate")
            }
            (TlsError::EmptyTrustStore, None) => {
                CallError::Unusable(format!("no system CA certificates were found; set {}", key("caFile")))
            }
            (TlsError::Identity(cause), _) => {
                let file = tls.key_file.clone().unwrap_or_default();
                unusable(
                    &key("keyFile"),
                    &file,
                    format!("cannot be used with the certificate: {}", readable(cause)),
                )
            }
        })
    }
}

/// Splits a list of addresses that are separated by commas.
pub fn addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|address| !address.is_empty())
}

/// Reads a user name or a password, without line breaks and blank lines.
///
/// # Errors
///
/// [`CallError::Unusable`] names `key` and the file, but not the content.
pub fn read_secret(key: &str, file: &Path) -> Result<String, CallError> {
    let text = read_text(key, file)?;
    match text.lines().filter(|line| !line.trim().is_empty()).collect::<Vec<_>>()[..] {
        [] => Err(unusable(key, file, "is empty")),
        [line] => Ok(line.to_owned()),
        _ => Err(unusable(key, file, "has more than one line")),
    }
}

/// Returns at least one object. The parser's error is omitted, because it can quote a private key.
fn read_pem<T: PemObject>(key: &str, file: &Path, what: &str) -> Result<Vec<T>, CallError> {
    let text = read_text(key, file)?.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let objects = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let objects = objects.ok().filter(|objects| !objects.is_empty());
    objects.ok_or_else(|| unusable(key, file, format!("contains no valid {what} in PEM format")))
}

fn read_text(key: &str, file: &Path) -> Result<String, CallError> {
    let unreadable = |error| unusable(key, file, format!("cannot be read: {error}"));
    text::decode_strict(&input_file::read(file, input_file::SMALL).map_err(unreadable)?)
        .map_err(|_| unusable(key, file, "is not UTF-8 text"))
}

fn unusable(key: &str, file: &Path, reason: impl Display) -> CallError {
    CallError::Unusable(format!("{key}: {} {reason}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_trust_store_is_rejected_before_connecting() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
        let tls = StoreTls { ca_file: Some(file.path().into()), ..StoreTls::default() };

        assert_eq!(
            Dialer::new("valkey", Some(tls)).check_files().unwrap_err().to_string(),
            format!("valkey.tls.caFile: {} contains no valid CA certificate", file.path().display())
        );
    }

    #[test]
    fn an_untidy_secret_is_read_and_an_invalid_one_is_not_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read_secret("passwordFile", file.path()).map_err(|error| error.to_string())
        };
        for text in ["se cret ", "\u{feff}se cret \r\n", "\nse cret \n  \n"] {
            assert_eq!(read(text).as_deref(), Ok("se cret "));
        }
        for (text, reason) in
            [(" \n", "is empty"), ("a\nb", "has more than one line"), ("a\0", "is not UTF-8 text")]
        {
            assert_eq!(read(text), Err(format!("passwordFile: {} {reason}", file.path().display())));
        }
    }
}
