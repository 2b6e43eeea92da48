//! Outgoing TLS connections with OpenSSL, which accepts X.509 version 1 and a hostname in the Common Name.

use crate::{ClientTls, TlsError, system_cas};
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{
    Ssl, SslConnector, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslVerifyMode,
    SslVersion,
};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParamRef};
use openssl::x509::{X509, X509Ref, X509VerifyResult};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use tidemill_contract::config::TlsLibrary;

/// Verification results of OpenSSL.
const HOSTNAME_MISMATCH: i32 = 62;
const IP_ADDRESS_MISMATCH: i32 = 64;

/// A TLS client that always verifies the certificate chain of the server. The caller performs the I/O.
#[derive(Debug)]
pub struct OpensslConnector {
    context: SslContext,
    host_check: HostCheck,
}

#[derive(Debug, PartialEq)]
enum HostCheck {
    Off,
    /// OpenSSL compares only DNS names with the Common Name.
    Openssl,
    /// Mosquitto also compares IP addresses, and rejects partial wildcards.
    Mosquitto,
}

impl OpensslConnector {
    /// Accepts the same certificates as Mosquitto.
    ///
    /// # Errors
    ///
    /// No CA certificate is valid, or the private key cannot be used with the client certificate.
    pub fn for_mqtt(tls: ClientTls, library: TlsLibrary, verifies_hostname: bool) -> io::Result<Self> {
        let is_legacy = library == TlsLibrary::OpensslLegacy;
        let mut builder = SslConnector::builder(SslMethod::tls_client())?;
        builder.set_min_proto_version(Some(if is_legacy { SslVersion::TLS1 } else { SslVersion::TLS1_2 }))?;
        builder.set_security_level(if is_legacy { 0 } else { 1 });
        builder.set_options(SslOptions::NO_RENEGOTIATION);
        let cas = parsable(&tls.cas.unwrap_or_else(system_cas));
        if cas.is_empty() {
            return Err(io::Error::other(TlsError::EmptyTrustStore));
        }
        builder.set_cert_store(trust_store(&cas)?.build());
        if let Some((chain, key)) = &tls.identity {
            set_chain(&mut builder, chain.iter().map(|der| X509::from_der(der)).collect::<Result<_, _>>()?)?;
            set_key(&mut builder, &PKey::private_key_from_der(key.secret_der())?)
                .map_err(|_| io::Error::other("the private key does not match the certificate"))?;
        }
        let host_check = if verifies_hostname { HostCheck::Mosquitto } else { HostCheck::Off };
        Ok(Self { context: builder.build().into_context(), host_check })
    }

    /// Accepts the same certificates as librdkafka. `cas` is PEM, and `None` selects [`system_ca_location`].
    /// `identity` has the certificate chain and the private key as PEM, and the password of the key.
    ///
    /// # Errors
    ///
    /// A certificate or the private key cannot be used.
    pub fn for_kafka(cas: Option<&str>, identity: Option<[&str; 3]>) -> Result<Self, ErrorStack> {
        let mut builder = SslContext::builder(SslMethod::tls_client())?;
        builder.set_verify(SslVerifyMode::PEER);
        builder.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
        if let Some(cas) = cas {
            for ca in X509::stack_from_pem(cas.as_bytes())? {
                builder.cert_store_mut().add_cert(ca)?;
            }
        } else {
            match system_ca_location() {
                Some(path) if path.is_dir() => builder.load_verify_locations(None, Some(&path))?,
                Some(path) => builder.set_ca_file(path)?,
                None => builder.set_default_verify_paths()?,
            }
        }
        if let Some([chain, key, password]) = identity.map(|texts| texts.map(str::as_bytes)) {
            set_chain(&mut builder, X509::stack_from_pem(chain)?)?;
            set_key(&mut builder, &PKey::private_key_from_pem_passphrase(key, password)?)?;
        }
        Ok(Self { context: builder.build(), host_check: HostCheck::Openssl })
    }

    /// The state of a new connection to `host`, which is a DNS name or an IP address.
    ///
    /// # Errors
    ///
    /// `host` is invalid.
    pub fn start(&self, host: &str) -> io::Result<Ssl> {
        if host.is_empty() {
            // OpenSSL would accept any name.
            return Err(io::Error::other("the hostname is empty"));
        }
        let mut tls = Ssl::new(&self.context)?;
        tls.set_connect_state();
        if host.parse::<IpAddr>().is_err() {
            tls.set_hostname(host)?;
        }
        if self.host_check != HostCheck::Off {
            expect_host(tls.param_mut(), host)?;
        }
        if self.host_check == HostCheck::Mosquitto {
            tls.param_mut().set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
            let host = host.to_owned();
            tls.set_verify_callback(SslVerifyMode::PEER, move |is_valid, context| {
                let is_common_name = context.error().as_raw() == IP_ADDRESS_MISMATCH
                    && context.current_cert().is_some_and(|own| has_only_common_name(own, &host));
                if is_common_name {
                    context.set_error(X509VerifyResult::OK);
                }
                is_valid || is_common_name
            });
        }
        Ok(tls)
    }

    /// The error for a rejected server certificate. A wrong hostname is wrapped as the equivalent [`rustls::Error`].
    #[must_use]
    pub fn rejection(cause: X509VerifyResult) -> io::Error {
        if [HOSTNAME_MISMATCH, IP_ADDRESS_MISMATCH].contains(&cause.as_raw()) {
            io::Error::other(rustls::Error::from(CertificateError::NotValidForName))
        } else {
            io::Error::other(format!("invalid peer certificate: {cause}"))
        }
    }
}

/// The file or directory with the CAs of the system. OpenSSL's default path is wrong on some systems.
#[must_use]
pub fn system_ca_location() -> Option<PathBuf> {
    let system = openssl_probe::probe();
    system.cert_file.or_else(|| system.cert_dir.into_iter().next())
}

pub(crate) fn parsable(cas: &[CertificateDer<'_>]) -> Vec<X509> {
    cas.iter().filter_map(|ca| X509::from_der(ca).ok()).collect()
}

/// As with rustls, every certificate is a trust anchor.
pub(crate) fn trust_store(cas: &[X509]) -> Result<X509StoreBuilder, ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    cas.iter().try_for_each(|ca| store.add_cert(ca.clone()))?;
    Ok(store)
}

pub(crate) fn expect_host(rules: &mut X509VerifyParamRef, host: &str) -> Result<(), ErrorStack> {
    match host.parse() {
        Ok(address) => rules.set_ip(address),
        Err(_) => rules.set_host(host),
    }
}

/// Whether `host` is the Common Name of a certificate that has no subjectAltName.
pub(crate) fn has_only_common_name(own: &X509Ref, host: &str) -> bool {
    let mut names = own.subject_name().entries_by_nid(Nid::COMMONNAME);
    own.subject_alt_names().is_none() && names.any(|name| name.data().as_slice() == host.as_bytes())
}

fn set_chain(builder: &mut SslContextBuilder, chain: Vec<X509>) -> Result<(), ErrorStack> {
    let mut chain = chain.into_iter();
    chain.next().map(|own| builder.set_certificate(&own)).transpose()?;
    chain.try_for_each(|issuer| builder.add_extra_chain_cert(issuer))
}

fn set_key(builder: &mut SslContextBuilder, key: &PKey<Private>) -> Result<(), ErrorStack> {
    builder.set_private_key(key)?;
    builder.check_private_key()
}
