//! TLS of one listener, from files that may change. A connection keeps what it began with, unless its certificate is revoked.

mod diagnosis;
mod hello;
mod names;
mod server;
mod tickets;
mod verifier;

pub(super) use hello::HANDSHAKE;

use crate::transport::TlsStream;
use hello::{Hello, TLS_1_3};
use openssl::pkey::{Id, PKey};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use server::Server;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::{Certificate, LoginEnd};
use tidemill_contract::config::{CertificateName, ListenerTls, TlsLibrary};
use tidemill_metrics::Metrics;
use tidemill_reload::pem;
use tidemill_reload::{Current, FileError, Reloads};
use tidemill_runtime::clock::system_ms;
use tokio::net::TcpStream;
use verifier::{Serial, Verifier, parse};
use x509_parser::certificate::Validity;
use x509_parser::time::ASN1Time;

const EXPIRY_EVERY: Duration = Duration::from_secs(2);
const DAY_SECS: f64 = 86_400.0;
const NO_VALID_CA: &str = "tls.caFile has no valid CA certificate, so all client certificates are rejected";

#[derive(Debug)]
pub(super) struct Tls {
    listener: String,
    user_name: Option<CertificateName>,
    loaded: Current<Loaded>,
    reloads: Arc<Reloads>,
    metrics: Metrics,
}

struct Loaded {
    server: Server,
    library: TlsLibrary,
    has_rsa_key: bool,
    verifier: Option<Arc<Verifier>>,
    /// For each kind of file, when its first part expires.
    ends: Vec<(&'static str, ASN1Time)>,
    /// Of the broker's own certificate.
    own_validity: Validity,
    /// Subject and validity of each certificate in `caFile`.
    authorities: Vec<(String, Validity)>,
    loaded_at: ASN1Time,
}

impl Tls {
    pub(super) fn open(
        listener: &str,
        config: &ListenerTls,
        reloads: &Arc<Reloads>,
        metrics: &Metrics,
    ) -> Result<Self, FileError> {
        let optional = [&config.ca_file, &config.crl_file, &config.ticket_key_file].into_iter().flatten();
        let paths = optional.chain([&config.certificate_file, &config.key_file]).cloned().collect();
        let (name, files) = (listener.to_owned(), config.clone());
        let loaded = reloads.watch(
            &format!("TLS files of listener '{listener}'"),
            paths,
            move |former: Option<&Loaded>| {
                let loaded = load(&name, &files)?;
                if let Some(fault) = loaded.date_fault()
                    && former.is_some_and(|former| former.date_fault().is_none())
                {
                    return Err(FileError::new(
                        &files.certificate_file,
                        format_args!("the certificate {fault}"),
                    ));
                }
                loaded.warn_of_authorities(&name);
                Ok(loaded)
            },
        )?;
        if let Some(fault) = loaded.get().date_fault() {
            tracing::warn!(listener, "the certificate {fault}");
        }
        let (reloads, metrics) = (Arc::clone(reloads), metrics.clone());
        Ok(Self { listener: listener.to_owned(), user_name: config.user_name, loaded, reloads, metrics })
    }

    /// Keeps metric and status up to date, until it is dropped.
    pub(super) async fn watch_expiry(&self) {
        let key = format!("listener '{}'", self.listener);
        let mut checked = self.loaded.get().loaded_at;
        loop {
            let (loaded, now) = (self.loaded.get(), ASN1Time::now());
            let previous = std::mem::replace(&mut checked, now);
            // A resumed session is not verified again. A reload ends the sessions of a CA that has expired.
            if loaded.authorities.iter().any(|(_, ca)| ca.is_valid_at(previous) && !ca.is_valid_at(now)) {
                self.reloads.ask();
            }
            for (file, end) in &loaded.ends {
                let days = (end.timestamp() as f64 - system_ms() as f64 / 1_000.0) / DAY_SECS;
                self.metrics
                    .access()
                    .expiry_days
                    .with_label_values(&[self.listener.as_str(), file])
                    .set(days);
            }
            let own = loaded.date_fault().map(|fault| format!("the certificate {fault}"));
            let has_no_ca =
                loaded.verifier.is_some() && !loaded.authorities.iter().any(|(_, ca)| ca.is_valid_at(now));
            self.reloads.complain(&key, own.or(has_no_ca.then(|| NO_VALID_CA.to_owned())));
            tokio::time::sleep(EXPIRY_EVERY).await;
        }
    }

    /// `None` if the client behaved like a health check.
    pub(super) async fn accept(
        &self,
        mut socket: TcpStream,
    ) -> io::Result<Option<(Box<TlsStream>, Option<Certificate>)>> {
        let (hello, records) = Hello::read(&mut socket)
            .await
            .map_err(|error| io::Error::other(format!("the TLS ClientHello is incomplete: {error}")))?;
        let loaded = self.loaded.get();
        let mut stream = Box::new(TlsStream::new(socket, loaded.server.start(&hello)?));
        stream.receive(&records).map_err(|error| {
            io::Error::other(diagnosis::rejected_hello(&error, &hello, loaded.library, loaded.has_rsa_key))
        })?;
        if let Err(error) = stream.finish_handshake().await {
            // In these handshakes the client finishes first. HAProxy's check then resets the connection.
            if (hello.version == TLS_1_3 || stream.session.is_resumed())
                && matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
            {
                tracing::debug!(listener = self.listener, "connection reset during the TLS handshake");
                return Ok(None);
            }
            return Err(io::Error::other(diagnosis::failed_handshake(&error)));
        }
        let kind = if stream.session.is_resumed() { "resumed" } else { "full" };
        self.metrics.access().handshakes.with_label_values(&[kind]).inc();
        let certificate = self.identify(&stream.session.client_chain()?).map_err(io::Error::other)?;
        Ok(Some((stream, certificate)))
    }

    fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<Option<Certificate>, rustls::Error> {
        let chain = chain.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let Some(own) = chain.first() else { return Ok(None) };
        // A resumed session is not verified again.
        if !own.validity().is_valid() {
            return Err(CertificateError::Expired.into());
        }
        let common_name = names::common_name(own.subject()).unwrap_or_default();
        let printed = names::openssl_subject(own.subject());
        let subject = names::subject(own.subject()).or_else(|| printed.clone()).unwrap_or_default();
        let alias =
            printed.filter(|alias| self.user_name == Some(CertificateName::Subject) && *alias != subject);
        let user = self.user_name.map(|name| match name {
            CertificateName::CommonName => common_name.as_str(),
            CertificateName::Subject => subject.as_str(),
        });
        if user.is_some_and(str::is_empty) {
            return Err(rustls::Error::General(
                "the client certificate does not contain the name selected by tls.userName".to_owned(),
            ));
        }
        let (serials, loaded): (Vec<_>, _) = (chain.iter().map(Serial::of).collect(), self.loaded.clone());
        let withdrawal = Box::new(move || {
            let verifier = loaded.get().verifier.clone()?;
            serials.iter().any(|serial| verifier.has_revoked(*serial)).then_some(LoginEnd::Revoked)
        });
        Ok(Some(Certificate {
            user: user.map(Into::into),
            alias: alias.map(Into::into),
            common_name,
            subject,
            withdrawal,
        }))
    }
}

/// The common name in the subject of a certificate.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    names::common_name(parse(certificate).ok()?.subject())
}

impl Loaded {
    /// Why clients that verify the broker's certificate reject it now.
    fn date_fault(&self) -> Option<String> {
        date_fault(&self.own_validity, ASN1Time::now())
    }

    /// Logs the CA certificates that are not valid now.
    fn warn_of_authorities(&self, listener: &str) {
        for (subject, validity) in &self.authorities {
            if let Some(fault) = date_fault(validity, ASN1Time::now()) {
                tracing::warn!(
                    listener,
                    subject,
                    "a CA certificate in caFile {fault}; its clients are rejected"
                );
            }
        }
    }
}

fn date_fault(validity: &Validity, now: ASN1Time) -> Option<String> {
    if validity.not_after < now {
        return Some("has expired".to_owned());
    }
    (now < validity.not_before).then(|| format!("is not valid before {}", validity.not_before))
}

fn load(listener: &str, files: &ListenerTls) -> Result<Loaded, FileError> {
    let loaded_at = ASN1Time::now();
    let chain = pem::certificates(&files.certificate_file)?;
    let mut ends = vec![("certificate", first_end(&chain, &files.certificate_file)?)];
    let key = pem::key(&files.key_file)?;
    let private = PKey::private_key_from_der(key.secret_der()).ok();
    // OpenSSL 3.0 cannot read PKCS #8 version 2, and ring cannot read all key types.
    let public = rustls::crypto::ring::sign::any_supported_type(&key)
        .ok()
        .and_then(|key| Some(key.public_key()?.to_vec()))
        .or_else(|| private?.public_key_to_der().ok())
        .and_then(|der| PKey::public_key_from_der(&der).ok())
        .ok_or_else(|| FileError::new(&files.key_file, "cannot parse the private key"))?;
    let own = chain.first().and_then(|own| parse(own).ok());
    let own = own.filter(|own| {
        PKey::public_key_from_der(own.public_key().raw).is_ok_and(|own| own.public_eq(&public))
    });
    let own = own.ok_or_else(|| {
        FileError::new(&files.key_file, "the private key does not match the first certificate")
    })?;
    let own_validity = own.validity().clone();
    let (mut verifier, mut validities) = (None, Vec::new());
    let library = files.library.unwrap_or(TlsLibrary::Rustls);
    if let Some(path) = &files.ca_file {
        let authorities = pem::certificates(path)?;
        ends.push(("ca", first_end(&authorities, path)?));
        for authority in authorities.iter().filter_map(|one| parse(one).ok()) {
            let subject = authority.subject().to_string();
            if let Some(key) = diagnosis::unsupported_key(&authority, library) {
                tracing::warn!(listener, subject, "a CA certificate in caFile has {key}");
            }
            validities.push((subject, authority.validity().clone()));
        }
        let verifier = verifier.insert(Arc::new(Verifier::new(authorities, path, files)?));
        ends.extend(verifier.next_update.map(|time| ("crl", time)));
    }
    let server = Server::new(listener, files, chain, &key, verifier.clone())?;
    let has_rsa_key = [Id::RSA, Id::RSA_PSS].contains(&public.id());
    Ok(Loaded {
        server,
        library,
        has_rsa_key,
        verifier,
        ends,
        own_validity,
        authorities: validities,
        loaded_at,
    })
}

fn first_end(certificates: &[CertificateDer<'_>], path: &Path) -> Result<ASN1Time, FileError> {
    let ends = certificates.iter().map(|one| parse(one).ok().map(|one| one.validity().not_after));
    ends.min().flatten().ok_or_else(|| FileError::new(path, "cannot parse a certificate"))
}
