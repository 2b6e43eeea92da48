//! The TLS settings of outgoing connections, and the verification of client certificates. Callers read the files, and add
//! their config key or option to an error.

mod client_cas;
#[cfg(feature = "openssl")]
pub mod connector;
pub mod hints;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "openssl")]
pub mod verifier;

pub use client_cas::ClientCas;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// The certificates of a TLS client.
pub struct ClientTls {
    /// The trusted CA certificates. Invalid ones are skipped. `None` selects [`system_cas`].
    pub cas: Option<Vec<CertificateDer<'static>>>,
    /// The certificate chain of the client, and its private key.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// Allows an empty trust store. An HTTP client needs TLS settings even if its URL does not use TLS.
    pub is_plaintext: bool,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum TlsError {
    #[error("no trusted CA certificates were found")]
    EmptyTrustStore,
    #[error(transparent)]
    Identity(rustls::Error),
}

impl ClientTls {
    /// Returns settings for TLS 1.2 and 1.3 that verify the server.
    ///
    /// # Errors
    ///
    /// No CA certificate is valid, or the private key cannot be used with the client certificate.
    pub fn build(self) -> Result<ClientConfig, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.cas.unwrap_or_else(system_cas));
        if roots.is_empty() && !self.is_plaintext {
            return Err(TlsError::EmptyTrustStore);
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots);
        match self.identity {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(TlsError::Identity),
            None => Ok(builder.with_no_client_auth()),
        }
    }
}

/// Reads the CA certificates of the system. `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
#[must_use]
pub fn system_cas() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plaintext_client_may_have_an_empty_trust_store() {
        for cas in [vec![], vec![CertificateDer::from_slice(b"invalid")]] {
            let error = |is_plaintext| {
                ClientTls { cas: Some(cas.clone()), identity: None, is_plaintext }.build().err()
            };

            assert_eq!(error(false), Some(TlsError::EmptyTrustStore));
            assert_eq!(error(true), None);
        }
    }
}
