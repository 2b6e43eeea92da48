//! Reads the files that the spec names as brokers will, because a broker does not start with an unusable one.

use crate::controller::broker_config::access::Mounts;
use crate::controller::broker_config::databases::{CA, CERTIFICATE, KEY, PASSWORD, USERNAME};
use crate::controller::dereference::access::ObservedAccess;
use crate::controller::rules;
use crate::controller::validate::ValidatedCluster;
use axum::http::HeaderName;
use k8s_openapi::jiff::Timestamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use tidemill_access::rules::RuleSet;
use tidemill_access::{mosquitto, password_file, token};
use tidemill_contract::rules::RulesFile;
use tidemill_contract::text::{decode, decode_strict};

/// What the usable files have, and what is wrong with the others.
#[derive(Debug, Default)]
pub(crate) struct NamedFiles {
    /// The file of each user.
    pub(super) users: BTreeMap<String, String>,
    /// Of `acl.files`, without their tests.
    pub(super) rules: Vec<RuleSet>,
    pub(super) expect: Vec<String>,
    pub(super) mosquitto_rules: Option<RuleSet>,
    pub(crate) faults: Vec<String>,
}

pub(crate) fn read_files(cluster: &ValidatedCluster, observed: &ObservedAccess) -> NamedFiles {
    let (config, mut reader, mut files) =
        (&cluster.config, Reader::new(&cluster.mounts, observed), NamedFiles::default());
    let of_mosquitto = config.auth.mosquitto.clone().unwrap_or_default();
    for path in config.auth.password_files.iter().chain(&of_mosquitto.password_file) {
        reader.read(path, |name, bytes| {
            let users = password_file::parse(&decode(bytes)?)?;
            files.users.extend(users.into_keys().map(|user| (user, name.to_owned())));
            Ok(())
        });
    }
    for path in &config.acl.files {
        reader.read(path, |name, bytes| {
            let RulesFile { rules, expect } = rules::parse(bytes)?;
            files.rules.push(RuleSet::compile(&RulesFile { rules, expect: Vec::new() }, name)?);
            files.expect.extend(expect);
            Ok(())
        });
    }
    if let Some(path) = &of_mosquitto.acl_file {
        files.mosquitto_rules = reader.read(path, |name, bytes| Ok(mosquitto::parse(&decode(bytes)?, name)?));
    }
    if let Some(path) = config.auth.jwt.as_ref().and_then(|jwt| jwt.keys_file.as_ref()) {
        reader.read(path, |_, bytes| Ok(token::keys::parse(bytes)?));
    }
    for tls in config.listeners.0.iter().filter_map(|listener| listener.tls.as_ref()) {
        reader.check_tls(tls.ca_file.as_deref(), &tls.certificate_file, &tls.key_file);
    }
    if let Some(path) = config.admin.jwt.as_ref().and_then(|jwt| jwt.ca_file.as_ref()) {
        reader.read(path, |_, bytes| certificate(bytes));
    }
    if let Some(path) = &config.admin.read_only_token_file {
        reader.read(path, |_, bytes| check_token(bytes));
    }
    if let Some(path) = config.tracing.otlp.as_ref().and_then(|otlp| otlp.ca_file.as_ref()) {
        reader.read(path, |_, bytes| certificate(bytes));
    }
    if let Some(path) = config.tracing.otlp.as_ref().and_then(|otlp| otlp.headers_file.as_ref()) {
        reader.read(path, |_, bytes| check_headers(bytes));
    }
    NamedFiles { faults: reader.faults.into_iter().collect(), ..files }
}

/// The CA files of listeners with which brokers would reject every client certificate.
pub(crate) fn check_client_cas(
    cluster: &ValidatedCluster,
    observed: &ObservedAccess,
    now: Timestamp,
) -> Vec<String> {
    // `read_files` reports the missing and the unreadable files.
    let mut reader = Reader { faults: BTreeSet::new(), ..Reader::new(&cluster.mounts, observed) };
    let has_expired = |der: &CertificateDer<'_>| {
        x509_parser::parse_x509_certificate(der)
            .is_ok_and(|(_, ca)| ca.validity().not_after.timestamp() < now.as_second())
    };
    for listener in &cluster.config.listeners.0 {
        let Some(path) = listener.tls.as_ref().and_then(|tls| tls.ca_file.as_ref()) else { continue };
        reader.read(path, |_, bytes| {
            let text = decode(bytes).unwrap_or_default();
            let cas: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).flatten().collect();
            if cas.is_empty() || !cas.iter().all(has_expired) {
                return Ok(());
            }
            let name = &listener.name;
            Err(format!("every CA certificate has expired; renew tls.caFile of the listener {name}").into())
        });
    }
    reader.faults.into_iter().collect()
}

/// The problems with the Secrets of a database.
pub(crate) fn check_store_secrets(cluster: &ValidatedCluster, observed: &ObservedAccess) -> Vec<String> {
    let mut reader = Reader::new(&cluster.store_mounts, observed);
    // The reader skips the keys that are not mounted.
    for secret in cluster.store_mounts.keys.keys() {
        reader.check_tls(Some(&secret.path(CA)), &secret.path(CERTIFICATE), &secret.path(KEY));
        for key in [USERNAME, PASSWORD] {
            reader.read(&secret.path(key), |_, bytes| {
                // The broker also ignores blank lines.
                if decode_strict(bytes).unwrap_or_default().trim().lines().count() != 1 {
                    return Err("must be one line of UTF-8 text that is not empty".into());
                }
                Ok(())
            });
        }
    }
    reader.faults.into_iter().collect()
}

/// Whatever a parser says; it only becomes a message.
type Fault = Box<dyn Error>;

struct Reader<'a> {
    /// What messages call each file, and its content, by its path in a pod.
    files: BTreeMap<PathBuf, (String, &'a [u8])>,
    faults: BTreeSet<String>,
}

impl<'a> Reader<'a> {
    fn new(mounts: &Mounts, observed: &'a ObservedAccess) -> Self {
        let (mut files, mut faults) = (BTreeMap::new(), BTreeSet::new());
        for (source, keys) in &mounts.keys {
            for key in keys {
                match observed.file(source, key) {
                    Ok(bytes) => {
                        files.insert(source.path(key), (format!("{key} of {source}"), bytes));
                    }
                    Err(missing) => {
                        faults.insert(missing.to_string());
                    }
                }
            }
        }
        Self { files, faults }
    }

    /// `None` also for the files that the operator writes.
    fn read<T>(&mut self, path: &Path, parse: impl FnOnce(&str, &[u8]) -> Result<T, Fault>) -> Option<T> {
        let (name, bytes) = self.files.get(path)?;
        parse(name, bytes).map_err(|fault| self.faults.insert(format!("{name}: {fault}"))).ok()
    }

    fn check_tls(&mut self, ca_file: Option<&Path>, certificate_file: &Path, key_file: &Path) {
        if let Some(path) = ca_file {
            self.read(path, |_, bytes| certificate(bytes));
        }
        let Some(first) = self.read(certificate_file, |_, bytes| certificate(bytes)) else { return };
        self.read(key_file, |_, bytes| {
            let key = PrivateKeyDer::from_pem_slice(decode(bytes)?.as_bytes());
            let key = key.map_err(|_| "no private key in PEM format found")?;
            // Other errors are left to the brokers, which may take certificates that this check cannot read.
            match CertifiedKey::from_der(vec![first], key, &rustls::crypto::ring::default_provider()) {
                Err(rustls::Error::InconsistentKeys(_)) => {
                    Err("the private key does not match the certificate".into())
                }
                Ok(_) | Err(_) => Ok(()),
            }
        });
    }
}

fn check_token(bytes: &[u8]) -> Result<(), Fault> {
    let text = decode(bytes)?;
    if text.trim().len() < 16 || text.trim().contains(char::is_control) {
        return Err(
            "the token must be one line of at least 16 bytes; create one with `openssl rand -hex 32`".into(),
        );
    }
    Ok(())
}

/// Detects a file in another format, such as `Name=value` or a bare token. The brokers check the details.
fn check_headers(bytes: &[u8]) -> Result<(), Fault> {
    let text = decode(bytes)?;
    let lines = text.split(['\n', '\r']).map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    let is_header =
        |line: &str| line.split_once(':').is_some_and(|(name, _)| HeaderName::try_from(name.trim()).is_ok());
    if lines.peek().is_none() || !lines.all(is_header) {
        return Err("the file must contain one HTTP header per line, as `Name: value`".into());
    }
    Ok(())
}

fn certificate(bytes: &[u8]) -> Result<CertificateDer<'static>, Fault> {
    CertificateDer::from_pem_slice(decode(bytes)?.as_bytes())
        .map_err(|_| "no certificate in PEM format found".into())
}
