//! TLS of one listener, from files that may change. A connection keeps what it began with, unless its certificate is revoked.

mod names;
mod tickets;
mod verifier;

use crate::access::{Certificate, LoginEnd};
use crate::metrics::Metrics;
use crate::reload::{Current, FileError, Reloads, read, read_secret};
use crate::transport::pem;
use rustls::crypto::ring::{Ticketer, sign};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, HandshakeKind, ServerConfig};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tickets::SharedTickets;
use tidemill_contract::config::{CertificateName, ListenerTls};
use tidemill_runtime::clock::system_ms;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use verifier::{Serial, Verifier, parse};
use x509_parser::certificate::Validity;
use x509_parser::time::ASN1Time;

const EXPIRY_EVERY: Duration = Duration::from_secs(2);
const DAY_SECS: f64 = 86_400.0;
const TICKET_KEY_BYTES_MIN: usize = 32;

#[derive(Debug)]
pub(super) struct Tls {
    listener: String,
    user_name: Option<CertificateName>,
    loaded: Current<Loaded>,
    reloads: Arc<Reloads>,
    metrics: Metrics,
}

struct Loaded {
    server: Arc<ServerConfig>,
    verifier: Option<Arc<Verifier>>,
    /// For each kind of file, when its first part expires.
    ends: Vec<(&'static str, ASN1Time)>,
    /// Of the broker's own certificate.
    own_validity: Validity,
    /// Subject and validity of each certificate in `caFile`.
    authorities: Vec<(String, Validity)>,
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
                loaded.warn_of_authorities(&name, ASN1Time::now(), None);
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
        let mut checked = ASN1Time::now();
        loop {
            let (loaded, now) = (self.loaded.get(), ASN1Time::now());
            loaded.warn_of_authorities(&self.listener, now, Some(std::mem::replace(&mut checked, now)));
            for (file, end) in &loaded.ends {
                let days = (end.timestamp() as f64 - system_ms() as f64 / 1_000.0) / DAY_SECS;
                self.metrics
                    .access()
                    .expiry_days
                    .with_label_values(&[self.listener.as_str(), file])
                    .set(days);
            }
            self.reloads.complain(&key, loaded.date_fault().map(|fault| format!("the certificate {fault}")));
            tokio::time::sleep(EXPIRY_EVERY).await;
        }
    }

    pub(super) async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(Box<TlsStream<TcpStream>>, Option<Certificate>)> {
        let stream = Box::new(TlsAcceptor::from(Arc::clone(&self.loaded.get().server)).accept(socket).await?);
        let (_, session) = stream.get_ref();
        let kind = if session.handshake_kind() == Some(HandshakeKind::Resumed) { "resumed" } else { "full" };
        self.metrics.access().handshakes.with_label_values(&[kind]).inc();
        let certificate =
            self.identify(session.peer_certificates().unwrap_or_default()).map_err(io::Error::other)?;
        Ok((stream, certificate))
    }

    fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<Option<Certificate>, rustls::Error> {
        let chain = chain.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let Some(own) = chain.first() else { return Ok(None) };
        // A resumed session is not verified again.
        if !own.validity().is_valid() {
            return Err(CertificateError::Expired.into());
        }
        let common_name = names::common_name(own.subject()).unwrap_or_default();
        let subject = names::subject(own.subject()).unwrap_or_default();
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
        Ok(Some(Certificate { user: user.map(Into::into), common_name, subject, withdrawal }))
    }
}

impl Loaded {
    /// Why clients that verify the broker's certificate reject it now.
    fn date_fault(&self) -> Option<String> {
        date_fault(&self.own_validity, ASN1Time::now())
    }

    /// Logs the CA certificates that are not valid at `now`, except those that were not valid at the previous check either.
    /// They stay trusted (RFC 5280 section 6.1.1), because rejecting them would disconnect all their devices at once.
    fn warn_of_authorities(&self, listener: &str, now: ASN1Time, checked: Option<ASN1Time>) {
        for (subject, validity) in &self.authorities {
            if let Some(fault) = date_fault(validity, now)
                && checked.is_none_or(|checked| validity.is_valid_at(checked))
            {
                tracing::warn!(
                    listener,
                    subject,
                    "a CA certificate in caFile {fault}; its clients are accepted until you remove it from the file"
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
    let chain = pem::certificates(&files.certificate_file)?;
    let mut ends = vec![("certificate", first_end(&chain, &files.certificate_file)?)];
    let key = sign::any_supported_type(&pem::key(&files.key_file)?).map_err(|_| {
        FileError::new(
            &files.key_file,
            "unsupported private key; expected RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        )
    })?;
    let own = chain.first().and_then(|own| parse(own).ok());
    let own = own.filter(|own| key.public_key().is_some_and(|public| *public == *own.public_key().raw));
    let own = own.ok_or_else(|| {
        FileError::new(&files.key_file, "the private key does not match the first certificate")
    })?;
    let own_validity = own.validity().clone();
    let (mut verifier, mut validities) = (None, Vec::new());
    let builder = match &files.ca_file {
        None => ServerConfig::builder().with_no_client_auth(),
        Some(path) => {
            let authorities = pem::certificates(path)?;
            ends.push(("ca", first_end(&authorities, path)?));
            let parsed = authorities.iter().filter_map(|one| parse(one).ok());
            validities.extend(parsed.map(|one| (one.subject().to_string(), one.validity().clone())));
            let verifier = verifier.insert(Arc::new(Verifier::new(authorities, path, files)?));
            ends.extend(verifier.next_update.map(|time| ("crl", time)));
            ServerConfig::builder().with_client_cert_verifier(Arc::clone(verifier) as _)
        }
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
            Arc::new(SharedTickets::new(&read_secret(path, TICKET_KEY_BYTES_MIN)?, &terms))
        }
    };
    Ok(Loaded { server: Arc::new(server), verifier, ends, own_validity, authorities: validities })
}

fn first_end(certificates: &[CertificateDer<'_>], path: &Path) -> Result<ASN1Time, FileError> {
    let ends = certificates.iter().map(|one| parse(one).ok().map(|one| one.validity().not_after));
    ends.min().flatten().ok_or_else(|| FileError::new(path, "cannot parse a certificate"))
}
