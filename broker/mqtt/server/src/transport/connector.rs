//! Outgoing TLS connections with OpenSSL, which accepts X.509 version 1 and a hostname in the Common Name.

use super::TlsStream;
use super::session::Session;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::ssl::{SslConnector, SslMethod, SslOptions, SslVerifyMode, SslVersion};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509StoreContextRef, X509VerifyResult};
use rustls::CertificateError;
use std::io;
use tidemill_contract::config::TlsLibrary;
use tidemill_tls::{ClientTls, TlsError, system_cas};
use tokio::net::TcpStream;

/// Verification results of OpenSSL.
const HOSTNAME_MISMATCH: i32 = 62;
const IP_ADDRESS_MISMATCH: i32 = 64;

/// A TLS client that always verifies the certificate chain of the server.
#[derive(Debug)]
pub struct OpensslConnector {
    connector: SslConnector,
    verifies_hostname: bool,
}

impl OpensslConnector {
    /// # Errors
    ///
    /// No CA certificate is valid, or the private key cannot be used with the client certificate.
    pub fn new(tls: ClientTls, library: TlsLibrary, verifies_hostname: bool) -> io::Result<Self> {
        let is_legacy = library == TlsLibrary::OpensslLegacy;
        let mut builder = SslConnector::builder(SslMethod::tls_client())?;
        builder.set_min_proto_version(Some(if is_legacy { SslVersion::TLS1 } else { SslVersion::TLS1_2 }))?;
        builder.set_security_level(if is_legacy { 0 } else { 1 });
        builder.set_options(SslOptions::NO_RENEGOTIATION);
        let cas = tls.cas.unwrap_or_else(system_cas);
        let cas: Vec<_> = cas.iter().filter_map(|ca| X509::from_der(ca).ok()).collect();
        if cas.is_empty() {
            return Err(io::Error::other(TlsError::EmptyTrustStore));
        }
        let mut store = X509StoreBuilder::new()?;
        // As with rustls, every certificate in the file is a trust anchor.
        store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        cas.into_iter().try_for_each(|ca| store.add_cert(ca))?;
        builder.set_cert_store(store.build());
        if let Some((chain, key)) = &tls.identity
            && let Some((own, issuers)) = chain.split_first()
        {
            builder.set_certificate(&*X509::from_der(own)?)?;
            issuers.iter().try_for_each(|issuer| builder.add_extra_chain_cert(X509::from_der(issuer)?))?;
            let key = PKey::private_key_from_der(key.secret_der())?;
            let matched = builder.set_private_key(&key).and_then(|()| builder.check_private_key());
            matched.map_err(|_| io::Error::other("the private key does not match the certificate"))?;
        }
        Ok(Self { connector: builder.build(), verifies_hostname })
    }

    /// # Errors
    ///
    /// The handshake fails. A wrong hostname is wrapped as the equivalent [`rustls::Error`].
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<TlsStream> {
        let mut tls = self.connector.configure()?.verify_hostname(self.verifies_hostname).into_ssl(host)?;
        let host = host.to_owned();
        tls.set_verify_callback(SslVerifyMode::PEER, move |is_valid, context| {
            is_valid || accept_address_in_common_name(context, &host)
        });
        let mut stream = TlsStream::new(socket, Session::openssl_client(tls)?);
        // This queues the ClientHello.
        stream.receive(&[])?;
        let Err(error) = stream.finish_handshake().await else { return Ok(stream) };
        Err(match stream.session.verification_error() {
            Some(cause) if [HOSTNAME_MISMATCH, IP_ADDRESS_MISMATCH].contains(&cause.as_raw()) => {
                io::Error::other(rustls::Error::from(CertificateError::NotValidForName))
            }
            Some(cause) => io::Error::other(format!("invalid peer certificate: {cause}")),
            None => error,
        })
    }
}

/// OpenSSL compares only DNS names with the Common Name. Mosquitto also compares IP addresses.
fn accept_address_in_common_name(context: &mut X509StoreContextRef, host: &str) -> bool {
    let is_accepted = context.error().as_raw() == IP_ADDRESS_MISMATCH
        && context.current_cert().is_some_and(|own| {
            let mut names = own.subject_name().entries_by_nid(Nid::COMMONNAME);
            own.subject_alt_names().is_none() && names.any(|name| name.data().as_slice() == host.as_bytes())
        });
    if is_accepted {
        context.set_error(X509VerifyResult::OK);
    }
    is_accepted
}
