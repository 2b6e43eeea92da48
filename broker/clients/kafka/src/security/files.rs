//! Reads credentials from the files that the config names.

use super::aws::{AwsIam, AwsKey};
use super::credentials::{
    Certificates, Credentials, Identity, PrivateKey, Sasl, Secret, Tls, TokenSource, Unusable,
};
use std::io;
use std::path::{Path, PathBuf};
use tidemill_contract::config::{KafkaSasl, KafkaTls, SaslMechanism};
use tidemill_contract::input_file;

/// Largest file. All authorities of a system are a quarter of it.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file of credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{key}: {} cannot be read: {source}", path.display())]
    Read {
        /// As in the config file.
        key: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{key}: {} {reason}", path.display())]
    Content {
        /// As in the config file.
        key: &'static str,
        path: PathBuf,
        #[source]
        reason: Unusable,
    },
}

pub(super) fn read(tls: Option<&KafkaTls>, sasl: Option<&KafkaSasl>) -> Result<Credentials, FileError> {
    Ok(Credentials { tls: tls.map(read_tls).transpose()?, sasl: sasl.map(read_sasl).transpose()? })
}

fn read_tls(tls: &KafkaTls) -> Result<Tls, FileError> {
    let authorities = parse("kafka.tls.caFile", tls.ca_file.as_deref(), Certificates::parse)?;
    let certificates =
        parse("kafka.tls.certificateFile", tls.certificate_file.as_deref(), Certificates::parse)?;
    let password = parse("kafka.tls.keyPasswordFile", tls.key_password_file.as_deref(), Secret::parse)?;
    let key = |content: &[u8]| PrivateKey::parse(content, password);
    let key = parse("kafka.tls.keyFile", tls.key_file.as_deref(), key)?;
    let identity = certificates.zip(key).map(|(certificates, key)| Identity { certificates, key });
    Ok(Tls { authorities, identity })
}

/// The check of the config made sure that the keys of the mechanism are there.
fn read_sasl(sasl: &KafkaSasl) -> Result<Sasl, FileError> {
    if sasl.mechanism == SaslMechanism::AwsMskIam {
        let key = parse("kafka.sasl.credentialsFile", sasl.credentials_file.as_deref(), AwsKey::parse)?;
        return Ok(Sasl::AwsIam(AwsIam { region: sasl.region.clone().unwrap_or_default(), key }));
    }
    if sasl.mechanism == SaslMechanism::OAuthBearer {
        return Ok(Sasl::Token(TokenSource {
            endpoint: sasl.token_endpoint.clone().unwrap_or_default(),
            client_id: sasl.client_id.clone().unwrap_or_default(),
            client_secret: secret("kafka.sasl.clientSecretFile", sasl.client_secret_file.as_deref())?,
            scope: sasl.scope.clone(),
            extensions: sasl.extensions.clone(),
            authorities: parse("kafka.sasl.caFile", sasl.ca_file.as_deref(), Certificates::parse)?,
        }));
    }
    let username = match &sasl.username {
        Some(username) => username.clone(),
        None => secret("kafka.sasl.usernameFile", sasl.username_file.as_deref())?.reveal().to_owned(),
    };
    let password = secret("kafka.sasl.passwordFile", sasl.password_file.as_deref())?;
    Ok(Sasl::Password { mechanism: sasl.mechanism, username, password })
}

fn secret(key: &'static str, path: Option<&Path>) -> Result<Secret, FileError> {
    let missing = || FileError::Content { key, path: PathBuf::new(), reason: Unusable::Empty };
    parse(key, path, Secret::parse)?.ok_or_else(missing)
}

/// Reads `path`, if there is one.
fn parse<T>(
    key: &'static str,
    path: Option<&Path>,
    parse: impl FnOnce(&[u8]) -> Result<T, Unusable>,
) -> Result<Option<T>, FileError> {
    let Some(path) = path else { return Ok(None) };
    let content = input_file::read(path, FILE_BYTES_MAX).map_err(|source| FileError::Read {
        key,
        path: path.to_owned(),
        source,
    })?;
    parse(&content).map(Some).map_err(|reason| FileError::Content { key, path: path.to_owned(), reason })
}
