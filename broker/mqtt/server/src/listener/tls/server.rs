//! Configures rustls or OpenSSL for a listener, and starts the session that suits a ClientHello.

use super::diagnosis::{USE_OPENSSL, unsupported_key, unsupported_signature};
use super::hello::Hello;
use super::tickets::SharedTickets;
use super::verifier::{Serial, Verifier, parse};
use crate::transport::session::Session;
use openssl::error::ErrorStack;
use openssl::pkey::PKey;
use openssl::ssl::{
    SslAcceptor, SslContext, SslContextBuilder, SslMethod, SslOptions, SslVerifyMode, SslVersion,
};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509StoreContextRef};
use rustls::ServerConfig;
use rustls::crypto::ring::{Ticketer, sign};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::io;
use std::sync::Arc;
use tidemill_contract::config::{ListenerTls, TlsLibrary};
use tidemill_reload::{FileError, read, read_secret};

const TICKET_KEY_BYTES_MIN: usize = 32;
/// In order of preference. `diagnosis::is_openssl_suite` describes the same set.
const OPENSSL_SUITES: &str =
    "ECDHE+AESGCM:ECDHE+CHACHA20:DHE+AESGCM:DHE+CHACHA20:ECDHE+AES:DHE+AES:kRSA+AES:!aNULL:!PSK:!DSS";
const OPENSSL_GROUPS: &str = "X25519:P-256:P-384:P-521:X448:ffdhe2048:ffdhe3072";
const BRAINPOOL_GROUPS: &str = "brainpoolP256r1:brainpoolP384r1:brainpoolP512r1";
/// OpenSSL evicts the oldest session from a full cache.
const CACHED_SESSIONS_MAX: i32 = 4_096;

pub(super) enum Server {
    Rustls { usual: Arc<ServerConfig>, without_tls13_tickets: Arc<ServerConfig> },
    Openssl(SslContext),
}

impl Server {
    pub(super) fn new(
        listener: &str,
        files: &ListenerTls,
        chain: Vec<CertificateDer<'static>>,
        key: &PrivateKeyDer<'_>,
        verifier: Option<Arc<Verifier>>,
    ) -> Result<Self, FileError> {
        if let Some(library @ (TlsLibrary::Openssl | TlsLibrary::OpensslLegacy)) = files.library {
            return openssl_context(library, &chain, key, verifier).map(Self::Openssl).map_err(|error| {
                let mut chain = chain.iter().filter_map(|one| parse(one).ok());
                let cause = chain
                    .find_map(|one| unsupported_key(&one, library).or(unsupported_signature(&one, library)));
                let cause = cause.unwrap_or_else(|| error.to_string());
                FileError::new(
                    &files.certificate_file,
                    format_args!("OpenSSL rejects the TLS files: {cause}"),
                )
            });
        }
        let key = sign::any_supported_type(key).map_err(|_| {
            let expected = "RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519";
            FileError::new(
                &files.key_file,
                format_args!("unsupported private key; use {expected}, or {USE_OPENSSL}"),
            )
        })?;
        let valid_authorities = verifier.as_ref().map(|verifier| verifier.valid_authorities());
        let builder = match verifier {
            None => ServerConfig::builder().with_no_client_auth(),
            Some(verifier) => ServerConfig::builder().with_client_cert_verifier(verifier),
        };
        let mut server =
            builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
        server.ticketer = match &files.ticket_key_file {
            None => Ticketer::new().map_err(|error| FileError::new("tickets", error))?,
            Some(path) => {
                // A ticket stands for a verified certificate, so it must end with the terms of that.
                let mut terms = format!("{listener:?} {:?}", files.client_certificates).into_bytes();
                for path in files.ca_file.iter().chain(&files.crl_file) {
                    terms.extend(read(path)?);
                }
                terms.extend(valid_authorities.into_iter().flatten().map(u8::from));
                Arc::new(SharedTickets::new(&read_secret(path, TICKET_KEY_BYTES_MIN)?, &terms))
            }
        };
        let usual = Arc::new(server.clone());
        server.send_tls13_tickets = 0;
        Ok(Self::Rustls { usual, without_tls13_tickets: Arc::new(server) })
    }

    /// The record limit applies to application data only, because Mbed TLS 2 cannot reassemble handshake messages.
    pub(super) fn start(&self, hello: &Hello) -> io::Result<Session> {
        match self {
            Self::Rustls { without_tls13_tickets, .. } if hello.prefers_plain_psk => {
                Session::rustls(without_tls13_tickets, hello.record_bytes)
            }
            Self::Rustls { usual, .. } => Session::rustls(usual, hello.record_bytes),
            Self::Openssl(context) => Session::openssl(context, hello.record_bytes),
        }
    }
}

fn openssl_context(
    library: TlsLibrary,
    chain: &[CertificateDer<'_>],
    key: &PrivateKeyDer<'_>,
    verifier: Option<Arc<Verifier>>,
) -> Result<SslContext, ErrorStack> {
    let is_legacy = library == TlsLibrary::OpensslLegacy;
    let mut builder = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    builder.clear_options(SslOptions::NO_TLSV1 | SslOptions::NO_TLSV1_1);
    builder.set_min_proto_version(Some(if is_legacy { SslVersion::TLS1 } else { SslVersion::TLS1_2 }))?;
    builder.set_security_level(if is_legacy { 0 } else { 1 });
    builder.set_cipher_list(OPENSSL_SUITES)?;
    // Some distributions build OpenSSL without the Brainpool curves.
    builder
        .set_groups_list(&format!("{OPENSSL_GROUPS}:{BRAINPOOL_GROUPS}"))
        .or_else(|_| builder.set_groups_list(OPENSSL_GROUPS))?;
    // Unlike a ticket, a cached session keeps the client's whole chain, which revocation needs.
    builder.set_options(
        SslOptions::NO_TICKET | SslOptions::NO_RENEGOTIATION | SslOptions::CIPHER_SERVER_PREFERENCE,
    );
    builder.set_session_id_context(b"tidemill")?;
    builder.set_session_cache_size(CACHED_SESSIONS_MAX);
    builder.set_num_tickets(1)?;
    for (index, certificate) in chain.iter().enumerate() {
        let certificate = X509::from_der(certificate)?;
        if index == 0 {
            builder.set_certificate(&certificate)?
        } else {
            builder.add_extra_chain_cert(certificate)?
        }
    }
    builder.set_private_key(&*PKey::private_key_from_der(key.secret_der())?)?;
    if let Some(verifier) = verifier {
        request_certificates(&mut builder, verifier)?;
    }
    Ok(builder.build().into_context())
}

fn request_certificates(builder: &mut SslContextBuilder, verifier: Arc<Verifier>) -> Result<(), ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    // As with rustls, every certificate in the file is a trust anchor.
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    for authority in &verifier.authorities {
        let authority = X509::from_der(authority)?;
        if !verifier.root_hint_subjects().is_empty() {
            builder.add_client_ca(&authority)?;
        }
        store.add_cert(authority)?;
    }
    builder.set_verify_cert_store(store.build())?;
    let mut mode = SslVerifyMode::PEER;
    mode.set(SslVerifyMode::FAIL_IF_NO_PEER_CERT, verifier.client_auth_mandatory());
    builder.set_verify_callback(mode, move |is_valid, context| {
        let Err(cause) = check_certificate(&verifier, is_valid, context) else { return true };
        let chain = context.chain().into_iter().flatten();
        let chain: Vec<_> = chain.filter_map(|one| one.to_der().ok().map(CertificateDer::from)).collect();
        verifier.report(&format!("invalid peer certificate: {cause}"), &chain);
        false
    });
    Ok(())
}

/// OpenSSL calls this for each error, and for each certificate of the chain that passed its checks.
fn check_certificate(
    verifier: &Verifier,
    is_valid: bool,
    context: &X509StoreContextRef,
) -> Result<(), &'static str> {
    let der =
        CertificateDer::from(context.current_cert().and_then(|one| one.to_der().ok()).ok_or("BadEncoding")?);
    let is_anchor = verifier.authorities.contains(&der);
    if !is_valid {
        return Err(context.error().error_string());
    }
    let certificate = parse(&der).map_err(|_| "BadEncoding")?;
    // Security level 0, which TLS 1.0 needs, would also accept MD5 and 512-bit keys.
    if unsupported_key(&certificate, verifier.library).is_some()
        || !is_anchor && unsupported_signature(&certificate, verifier.library).is_some()
    {
        return Err("insecure algorithm");
    }
    if verifier.has_revoked(Serial::of(&certificate)) { Err("Revoked") } else { Ok(()) }
}
