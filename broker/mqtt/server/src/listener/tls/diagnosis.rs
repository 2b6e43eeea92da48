//! Explains a failed handshake: what the client offered, and which setting would accept it.

use super::hello::{Hello, TLS_1_0, TLS_1_2, TLS_1_3};
use super::names;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey};
use openssl::ssl::{Ssl, SslContext, SslMethod};
use rustls::pki_types::ServerName;
use std::cell::Cell;
use std::io;
use std::sync::LazyLock;
use tidemill_contract::config::TlsLibrary;
use tidemill_tls::hints::{UNKNOWN_CA, explained, tls_error};
use x509_parser::prelude::X509Certificate;

pub(super) const USE_OPENSSL: &str = "set tls.library: openssl";
const USE_LEGACY: &str = "set tls.library: opensslLegacy";
const SUITES_SHOWN: usize = 4;

thread_local! {
    /// Neither library returns a rejected certificate, and a custom error would change the alert that the client gets.
    /// Verification sets this, and [`failed_handshake`] takes it in the same poll.
    static REJECTED: Cell<Option<String>> = const { Cell::new(None) };
}

/// `has_rsa_key` refers to the certificate of the listener.
pub(super) fn rejected_hello(
    error: &io::Error,
    hello: &Hello,
    library: TlsLibrary,
    has_rsa_key: bool,
) -> String {
    if let Some(rejection) = REJECTED.take() {
        return rejection;
    }
    let Some(minor) = hello.version.checked_sub(TLS_1_0) else {
        return format!("{error}: the client offered no TLS version");
    };
    let suites = suite_names(&hello.suites).unwrap_or_default();
    let mut remedies = Vec::new();
    let mut needs_openssl = matches!(tls_error(error), Some(rustls::Error::PeerIncompatible(_)));
    if hello.version < TLS_1_3 {
        let usable: Vec<_> = suites.iter().filter(|name| is_openssl_suite(name)).collect();
        if usable.is_empty() {
            remedies.push("enable an AES or ChaCha20 cipher suite with certificates in the client");
            needs_openssl = false;
        } else if usable.iter().all(|name| name.contains("_RSA_") != has_rsa_key) {
            remedies.push(if has_rsa_key {
                "give the listener a certificate with an EC key"
            } else {
                "give the listener a certificate with an RSA key"
            });
            needs_openssl = !usable.iter().any(|name| is_rustls_suite(name));
        }
    }
    let invalid_name = hello.server_name.as_deref().filter(|name| ServerName::try_from(*name).is_err());
    if hello.version < TLS_1_2 && library != TlsLibrary::OpensslLegacy {
        remedies.push(USE_LEGACY);
    } else if library == TlsLibrary::Rustls && (needs_openssl || invalid_name.is_some()) {
        remedies.push(USE_OPENSSL);
    }
    let mut text = format!("{error}: the client offered TLS 1.{minor} with ");
    if let Some(name) = invalid_name {
        text += &format!("the invalid server name {:?}", format!("{name:.80}"));
    } else {
        let more = if suites.len() > SUITES_SHOWN { ", ..." } else { "" };
        text += &format!("the cipher suites [{}{more}]", suites[..suites.len().min(SUITES_SHOWN)].join(", "));
    }
    if remedies.is_empty() { text } else { format!("{text}; {}", remedies.join(" and ")) }
}

/// The IANA names of the cipher suites that OpenSSL knows.
fn suite_names(suites: &[u8]) -> Option<Vec<&'static str>> {
    static CONTEXT: LazyLock<Option<SslContext>> =
        LazyLock::new(|| Some(SslContext::builder(SslMethod::tls_server()).ok()?.build()));
    let lists = Ssl::new(CONTEXT.as_ref()?).ok()?.bytes_to_cipher_list(suites, false).ok()?;
    Some(lists.suites.iter().filter_map(|suite| suite.standard_name()).collect())
}

fn is_openssl_suite(name: &str) -> bool {
    name.split_once("_WITH_").is_some_and(|(exchange, cipher)| {
        ["TLS_ECDHE_ECDSA", "TLS_ECDHE_RSA", "TLS_DHE_RSA", "TLS_RSA"].contains(&exchange)
            && (cipher.starts_with("AES") || cipher.starts_with("CHACHA20"))
    })
}

fn is_rustls_suite(name: &str) -> bool {
    name.starts_with("TLS_ECDHE") && (name.contains("GCM") || name.contains("CHACHA20"))
}

/// Explains an error after the ClientHello was accepted.
pub(super) fn failed_handshake(error: &io::Error) -> String {
    if let Some(rejection) = REJECTED.take() {
        rejection
    } else if error.get_ref().is_none() {
        format!(
            "the client disconnected during the TLS handshake ({error}); check that it trusts the broker's \
             certificate and that certificateFile includes the intermediate CA certificates"
        )
    } else if tls_error(error) == Some(&rustls::Error::NoCertificatesPresented) {
        format!(
            "{error}: the listener requires a client certificate; for a P-521 or Brainpool key, {USE_OPENSSL}"
        )
    } else if error.to_string().ends_with("alert unknown ca") {
        format!("{error}: {UNKNOWN_CA}")
    } else {
        explained(error)
    }
}

/// Records why the first certificate of `chain` is rejected. `issuers` are the matching certificates of `caFile`.
pub(super) fn reject_certificate(
    cause: &str,
    chain: &[X509Certificate<'_>],
    issuers: &[X509Certificate<'_>],
    library: TlsLibrary,
) {
    let Some(own) = chain.first() else { return };
    let [subject, issuer] =
        [own.subject(), own.issuer()].map(|name| names::openssl_subject(name).unwrap_or_default());
    let signatures = chain
        .iter()
        .filter(|one| one.subject() != one.issuer())
        .map(|one| unsupported_signature(one, library));
    let keys = chain.iter().chain(issuers).map(|one| unsupported_key(one, library));
    let dates = issuers.iter().map(|one| {
        (!one.validity().is_valid())
            .then(|| "a CA certificate that has expired or is not yet valid; renew it in caFile".to_owned())
    });
    let remedy =
        signatures.chain(keys).chain(dates).flatten().next().map(|text| format!("; the chain has {text}"));
    REJECTED.set(Some(format!(
        "{cause} (subject {subject:.120}, issuer {issuer:.120}){}",
        remedy.unwrap_or_default()
    )));
}

/// Describes a signature that `library` rejects, with the remedy.
pub(super) fn unsupported_signature(
    certificate: &X509Certificate<'_>,
    library: TlsLibrary,
) -> Option<String> {
    let algorithm = names::nid(&certificate.signature_algorithm.algorithm)?;
    let digest = algorithm.signature_algorithms()?.digest;
    let remedy = if [Nid::MD2, Nid::MD4, Nid::MD5].contains(&digest) {
        "replace the certificate"
    } else if digest == Nid::SHA1 && library != TlsLibrary::OpensslLegacy {
        USE_LEGACY
    } else if (digest == Nid::SHA224 || algorithm == Nid::ECDSA_WITH_SHA512) && library == TlsLibrary::Rustls
    {
        USE_OPENSSL
    } else {
        return None;
    };
    Some(format!("an unsupported signature ({}); {remedy}", algorithm.long_name().ok()?))
}

/// Describes a public key that `library` rejects, with the remedy.
pub(super) fn unsupported_key(certificate: &X509Certificate<'_>, library: TlsLibrary) -> Option<String> {
    let key = PKey::public_key_from_der(certificate.public_key().raw).ok()?;
    let curve = key.ec_key().ok().and_then(|key| key.group().curve_name());
    let suits_rustls = matches!(curve, Some(Nid::X9_62_PRIME256V1 | Nid::SECP384R1))
        || matches!((key.id(), key.bits()), (Id::ED25519, _) | (Id::RSA, 2_048..=8_192));
    let remedy = if key.security_bits() < 80 {
        "replace the certificate"
    } else if !suits_rustls && library == TlsLibrary::Rustls {
        USE_OPENSSL
    } else {
        return None;
    };
    let kind = curve.unwrap_or(Nid::from_raw(key.id().as_raw())).short_name().unwrap_or("unknown");
    Some(format!("an unsupported key ({kind}, {} bits); {remedy}", key.bits()))
}
