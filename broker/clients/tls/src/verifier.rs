//! Verifies a server certificate against a private CA with the rules of OpenSSL, as `psql` does.
//!
//! Unlike rustls, OpenSSL accepts X.509 version 1, a self-signed CA certificate, and a host in the Common Name.

use crate::connector::{expect_host, has_only_common_name, parsable, trust_store};
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::verify::X509VerifyParam;
use openssl::x509::{X509, X509PurposeId, X509StoreContext};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Rejects SHA-1, and RSA keys below 2,048 bits.
const SECURITY_LEVEL: i32 = 2;

#[derive(Debug)]
pub struct PrivateCaVerifier {
    strict: Arc<WebPkiServerVerifier>,
    cas: Vec<CertificateDer<'static>>,
    verifies_hostname: bool,
}

impl PrivateCaVerifier {
    /// `None` if no CA certificate is valid.
    #[must_use]
    pub fn new(cas: Vec<CertificateDer<'static>>, verifies_hostname: bool) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(cas.clone());
        let strict = WebPkiServerVerifier::builder_with_provider(roots.into(), default_provider().into())
            .build()
            .ok()?;
        Some(Self { strict, cas, verifies_hostname })
    }

    /// Why OpenSSL rejects the certificate.
    fn rejection(
        &self,
        own: &[u8],
        issuers: &[CertificateDer<'_>],
        host: Option<&str>,
    ) -> Result<Option<&'static str>, ErrorStack> {
        let (own, mut rules) = (X509::from_der(own)?, X509VerifyParam::new()?);
        rules.set_purpose(X509PurposeId::SSL_SERVER)?;
        rules.set_auth_level(SECURITY_LEVEL);
        // OpenSSL does not compare an IP address with the Common Name.
        if let Some(host) = host.filter(|host| !has_only_common_name(&own, host)) {
            expect_host(&mut rules, host)?;
        }
        let (mut store, mut chain) = (trust_store(&parsable(&self.cas))?, Stack::new()?);
        store.set_param(&rules)?;
        issuers.iter().try_for_each(|issuer| chain.push(X509::from_der(issuer)?))?;
        X509StoreContext::new()?.init(&store.build(), &own, &chain, |context| {
            Ok((!context.verify_cert()?).then(|| context.error().error_string()))
        })
    }
}

impl ServerCertVerifier for PrivateCaVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.strict.verify_server_cert(own, issuers, name, ocsp, now).or_else(|error| {
            let host = name.to_str();
            let rejection = |host| self.rejection(own, issuers, host).unwrap_or(Some("bad encoding"));

            let Some(cause) = rejection(self.verifies_hostname.then_some(&*host)) else {
                return Ok(ServerCertVerified::assertion());
            };
            if !matches!(error, Error::InvalidCertificate(CertificateError::Other(_))) {
                return Err(error);
            }
            Err(match rejection(None) {
                None => CertificateError::NotValidForName.into(),
                Some(_) => Error::General(format!("invalid peer certificate: {cause}")),
            })
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.strict.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = X509::from_der(own).and_then(|own| own.public_key()?.public_key_to_der());
        let key = key.map_err(|_| CertificateError::BadEncoding)?.into();
        let algorithms = default_provider().signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}
