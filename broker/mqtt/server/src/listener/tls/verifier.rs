//! Verifies the certificates of clients. rustls does that; three things are added.
//!
//! A certificate that is itself in `caFile` needs no issuer, even if it is marked as a CA.
//!
//! Revocation is a set of serial numbers, so that open connections can be checked against a new list at no cost. The file is
//! trusted as the authorities are: a list counts also if it is overdue.
//!
//! `openssl x509 -req` before OpenSSL 3.2 makes certificates of version 1, which rustls does not read, and many devices have
//! those. They have no extensions; one is taken if an authority of the file has signed it itself.

use super::diagnosis;
use openssl::pkey::PKey;
use openssl::x509::X509Crl;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::path::Path;
use tidemill_contract::config::{ClientCertificates, ListenerTls, TlsLibrary};
use tidemill_reload::FileError;
use tidemill_reload::pem;
use tidemill_tls::ClientCas;
use tidemill_tls::hints::explained;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ASN1Time, X509Certificate, X509Name, X509Version};
use xxhash_rust::xxh3::xxh3_128;

/// A longer list of CA names is not sent, because small devices cannot buffer it.
const CA_NAMES_BYTES_MAX: usize = 2_048;
const REPORTED_CHAIN_MAX: usize = 4;

/// A digest of issuer and serial number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Serial(u128);

impl Serial {
    /// Its own, and the one that stands for all of its issuer.
    pub(super) fn of(certificate: &X509Certificate<'_>) -> [Self; 2] {
        [Self::new(certificate.issuer(), &certificate.serial), Self::new(certificate.issuer(), "all")]
    }

    fn new(issuer: &X509Name<'_>, number: impl Display) -> Self {
        Self(xxh3_128(format!("{number} {issuer}").as_bytes()))
    }
}

#[derive(Debug)]
pub(super) struct Verifier {
    usual: ClientCas,
    sends_ca_names: bool,
    pub(super) library: TlsLibrary,
    /// Indexes into `authorities`, by subject.
    subjects: HashMap<Vec<u8>, usize>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    is_required: bool,
    revoked: HashSet<Serial>,
    /// When the first of the lists is overdue.
    pub(super) next_update: Option<ASN1Time>,
}

impl Verifier {
    pub(super) fn new(
        authorities: Vec<CertificateDer<'static>>,
        ca_file: &Path,
        files: &ListenerTls,
    ) -> Result<Self, FileError> {
        let usual = ClientCas::new(&authorities).map_err(|error| FileError::new(ca_file, error))?;
        let (mut revoked, mut updates) = (HashSet::new(), Vec::new());
        if let Some(path) = &files.crl_file {
            let known: Vec<_> = authorities.iter().filter_map(|one| parse(one).ok()).collect();
            let mut is_theirs = false;
            for der in pem::revocation_lists(path)? {
                let (_, list) = x509_parser::parse_x509_crl(&der)
                    .map_err(|_| FileError::new(path, "cannot parse a certificate revocation list"))?;
                revoked.extend(
                    list.iter_revoked_certificates().map(|entry| Serial::new(list.issuer(), entry.serial())),
                );
                updates.extend(list.next_update());
                is_theirs = is_theirs || is_signed_by_any(&der, &known);
            }
            if !is_theirs {
                return Err(FileError::new(
                    path,
                    "no revocation list in the file is signed by a CA in caFile",
                ));
            }
            revoke_authorities(&known, &mut revoked);
        }
        let name_bytes: usize = usual.root_hint_subjects().iter().map(|name| name.as_ref().len()).sum();
        let subject = |(index, one)| Some((parse(one).ok()?.subject().as_raw().to_vec(), index));
        Ok(Self {
            usual,
            sends_ca_names: name_bytes <= CA_NAMES_BYTES_MAX,
            library: files.library.unwrap_or(TlsLibrary::Rustls),
            subjects: authorities.iter().enumerate().filter_map(subject).collect(),
            authorities,
            algorithms: ring::default_provider().signature_verification_algorithms,
            is_required: files.client_certificates != Some(ClientCertificates::Optional),
            revoked,
            next_update: updates.into_iter().min(),
        })
    }

    pub(super) fn has_revoked(&self, serials: [Serial; 2]) -> bool {
        serials.iter().any(|serial| self.revoked.contains(serial))
    }

    /// Which of the CA certificates are valid now.
    pub(super) fn valid_authorities(&self) -> Vec<bool> {
        self.authorities.iter().map(|one| parse(one).is_ok_and(|one| one.validity().is_valid())).collect()
    }

    /// Records a rejected chain for the broker log.
    pub(super) fn report<'a>(&self, cause: &str, chain: impl IntoIterator<Item = &'a CertificateDer<'a>>) {
        let chain: Vec<_> =
            chain.into_iter().take(REPORTED_CHAIN_MAX).map_while(|one| parse(one).ok()).collect();
        let issuers = chain.iter().filter_map(|one| self.subjects.get(one.issuer().as_raw()));
        let issuers: Vec<_> = issuers.filter_map(|index| parse(&self.authorities[*index]).ok()).collect();
        diagnosis::reject_certificate(cause, &chain, &issuers, self.library);
    }

    fn check_chain(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match version_1(own) {
            _ if self.authorities.contains(own) => verify_listed(&parse(own)?)?,
            Some(own) => self.verify_version_1(&own)?,
            None => self.usual.verify_client_cert(own, between, now)?,
        };
        for certificate in between.iter().chain([own]) {
            if self.has_revoked(Serial::of(&parse(certificate)?)) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(verified)
    }

    fn check_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = version_1(own) else {
            return self.usual.verify_tls12_signature(message, own, signed);
        };
        let key = &own.public_key().subject_public_key.data;
        let named = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_signed = named
            .flat_map(|(_, all)| *all)
            .any(|one| one.verify_signature(key, message, signed.signature()).is_ok());
        Ok(is_signed.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature)?)
    }

    fn check_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = version_1(own) else {
            return self.usual.verify_tls13_signature(message, own, signed);
        };
        verify_tls13_signature_with_raw_key(message, &own.public_key().raw.into(), signed, &self.algorithms)
    }

    fn verify_version_1(&self, own: &X509Certificate<'_>) -> Result<ClientCertVerified, CertificateError> {
        if !own.validity().is_valid() {
            return Err(CertificateError::Expired);
        }
        if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&own.signature_algorithm.algorithm) {
            return Err(CertificateError::BadSignature);
        }
        let is_signed = self.authorities.iter().filter_map(|one| parse(one).ok()).any(|authority| {
            authority.subject().as_raw() == own.issuer().as_raw()
                && authority.validity().is_valid()
                && matches!(authority.name_constraints(), Ok(None))
                && own.verify_signature(Some(authority.public_key())).is_ok()
        });
        is_signed.then(ClientCertVerified::assertion).ok_or(CertificateError::UnknownIssuer)
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        if self.sends_ca_names { self.usual.root_hint_subjects() } else { &[] }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_chain(own, between, now)
            .inspect_err(|error| self.report(&explained(error), [own].into_iter().chain(between)))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12_signature(message, own, signed)
            .inspect_err(|error| self.report(&explained(error), [own]))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls13_signature(message, own, signed)
            .inspect_err(|error| self.report(&explained(error), [own]))
    }
}

/// Verifies a client certificate that is itself in `caFile`.
fn verify_listed(own: &X509Certificate<'_>) -> Result<ClientCertVerified, CertificateError> {
    if !own.validity().is_valid() {
        return Err(CertificateError::Expired);
    }
    let is_for_clients =
        own.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.client_auth));
    is_for_clients.then(ClientCertVerified::assertion).ok_or(CertificateError::InvalidPurpose)
}

fn is_signed_by_any(revocation_list: &[u8], authorities: &[X509Certificate<'_>]) -> bool {
    let mut keys = authorities.iter().filter_map(|one| PKey::public_key_from_der(one.public_key().raw).ok());
    X509Crl::from_der(revocation_list).is_ok_and(|list| keys.any(|key| list.verify(&key).unwrap_or(false)))
}

/// A client need not show an intermediate authority that is in the file, so all that a revoked one has issued is revoked.
fn revoke_authorities(authorities: &[X509Certificate<'_>], revoked: &mut HashSet<Serial>) {
    let mut revoke = |one: &X509Certificate<'_>| {
        Serial::of(one).iter().any(|serial| revoked.contains(serial))
            && revoked.insert(Serial::new(one.subject(), "all"))
    };
    while authorities.iter().any(&mut revoke) {}
}

pub(super) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, CertificateError> {
    x509_parser::parse_x509_certificate(certificate)
        .map(|(_, parsed)| parsed)
        .map_err(|_| CertificateError::BadEncoding)
}

fn version_1<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse(certificate)
        .ok()
        .filter(|parsed| parsed.version() == X509Version::V1 && parsed.extensions().is_empty())
}
