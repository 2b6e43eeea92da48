//! Users with a JSON Web Token. Its keys come from files, or from the issuer; the last ones stay while that is away.

use super::issuer::Issuer;
use super::{Credentials, Finding, Login, LoginError};
use ring::agreement::{ECDH_P256, ECDH_P384, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral};
use ring::rand::SystemRandom;
use std::path::Path;
use std::sync::Arc;
use tidemill_access::client::Client;
use tidemill_access::token::keys::{self, Key};
use tidemill_access::token::{Terms, Token};
use tidemill_contract::config::{Jwt, TokenPlace};
use tidemill_reload::{Current, FileError, Reloads, read, read_secret};
use tidemill_runtime::clock::calendar_ms;

/// RFC 7518 section 3.2.
const SECRET_BYTES_MIN: usize = 32;

#[derive(Debug)]
pub(super) struct Tokens {
    terms: Terms,
    pub(super) place: TokenPlace,
    pub(super) methods: Vec<String>,
    of_files: Current<Vec<Key>>,
    issuer: Option<Issuer>,
}

impl Tokens {
    pub(super) fn open(config: &Jwt, reloads: &Arc<Reloads>) -> Result<Box<Self>, FileError> {
        let (keys_file, secret_file) = (config.keys_file.clone(), config.secret_file.clone());
        let is_base64 = config.secret_base64;
        let of_files = reloads.watch(
            "auth.jwt",
            keys_file.iter().chain(&secret_file).cloned().collect(),
            move |_| {
                let mut all = Vec::new();
                if let Some(path) = &keys_file {
                    all = public_keys(path)?;
                }
                if let Some(path) = &secret_file {
                    all.push(shared_secret(path, is_base64)?);
                }
                Ok(all)
            },
        )?;
        let issuer = config.jwks_url.as_ref().map(|url| Issuer::open("auth.jwt", url, config, reloads));
        let terms = Terms::new(config).map_err(|error| FileError::new("the config", error))?;
        Ok(Box::new(Self {
            terms,
            place: config.from,
            methods: config.methods.clone(),
            of_files,
            issuer: issuer.transpose()?,
        }))
    }

    pub(super) async fn identify(&self, credentials: &Credentials<'_>) -> Result<Finding, LoginError> {
        let claimed = &credentials.claimed;
        let (text, user) = match self.place {
            TokenPlace::Password => (credentials.password, claimed.user.clone()),
            TokenPlace::Username => (claimed.user.as_deref().map(str::as_bytes), None),
        };
        self.verify(text, &Client { user, ..claimed.clone() }).await
    }

    /// Verifies the Authentication Data of CONNECT or AUTH.
    pub(super) async fn authenticate(
        &self,
        data: Option<&[u8]>,
        claimed: &Client,
    ) -> Result<Login, LoginError> {
        match self.verify(data, claimed).await? {
            Finding::Known(login) => Ok(login),
            Finding::Unknown(reason) => Err(LoginError::Wrong(reason.into_owned())),
        }
    }

    async fn verify(&self, text: Option<&[u8]>, claimed: &Client) -> Result<Finding, LoginError> {
        let Some(token) = text.and_then(Token::parse) else {
            return Ok(Finding::Unknown(
                "the credentials contain no JWT (expected three parts, without a Bearer prefix)".into(),
            ));
        };
        let claims = match (token.verify(&self.of_files.get()), &self.issuer) {
            (None, Some(issuer)) => issuer.verify(&token, &self.terms).await?,
            (claims, _) => claims,
        };
        let Some(claims) = claims else {
            return Ok(Finding::Unknown(token.why_unverified().into()));
        };
        let grant = self.terms.authorize(&claims, claimed, calendar_ms());
        let grant = grant.map_err(|error| LoginError::Wrong(error.to_string()))?;
        Ok(Finding::Known(Login::new("jwt", grant)))
    }

    /// Returns only if there is no issuer.
    pub(super) async fn follow_issuer(&self) {
        if let Some(issuer) = &self.issuer {
            issuer.follow().await;
        }
    }
}

fn public_keys(path: &Path) -> Result<Vec<Key>, FileError> {
    let set = keys::parse(&read(path)?).map_err(|error| FileError::new(path, error))?;
    if let Some(first) = set.skipped.first() {
        tracing::warn!(
            target: crate::LOG_TARGET,
            first,
            count = set.skipped.len(),
            "skipped entries of auth.jwt.keysFile: {}",
            keys::KeysError::NoKeys
        );
    }
    if set.keys.is_empty() {
        tracing::warn!(target: crate::LOG_TARGET, "auth.jwt.keysFile contains no keys");
    }
    Ok(set.keys)
}

fn shared_secret(path: &Path, is_base64: bool) -> Result<Key, FileError> {
    let mut secret = read_secret(path, 1)?;
    if keys::has_public_key_or(&secret, is_curve_point)
        || keys::has_public_key_or(&read(path)?, is_curve_point)
    {
        return Err(FileError::new(
            path,
            "the file contains a public key or PEM data, so anyone could sign tokens; put public keys in \
             auth.jwt.keysFile, as PEM or JWKS",
        ));
    }
    if is_base64 {
        let invalid =
            || FileError::new(path, "the secret is not valid Base64; correct it or remove secretBase64");
        secret = str::from_utf8(&secret).ok().and_then(keys::from_base64).ok_or_else(invalid)?;
    }
    if secret.len() < SECRET_BYTES_MIN {
        tracing::warn!(
            target: crate::LOG_TARGET,
            "auth.jwt.secretFile is shorter than 32 bytes: the secret could be brute-forced from a single token"
        );
    }
    Key::secret(&secret).ok_or_else(|| FileError::new(path, "the secret is empty"))
}

/// Whether `bytes` are the two coordinates of a P-256 or P-384 public key, with or without the prefix 4. A key agreement
/// verifies that the point is on the curve, so a random secret of the same length is accepted.
fn is_curve_point(bytes: &[u8]) -> bool {
    let (curve, coordinates) = match bytes.len() {
        64 | 65 => (&ECDH_P256, &bytes[bytes.len() - 64..]),
        96 | 97 => (&ECDH_P384, &bytes[bytes.len() - 96..]),
        _ => return false,
    };
    let point = UnparsedPublicKey::new(curve, [&[4], coordinates].concat());
    EphemeralPrivateKey::generate(curve, &SystemRandom::new())
        .and_then(|key| agree_ephemeral(key, &point, |_| ()))
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raw_curve_point_is_rejected_as_a_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let is_accepted = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            shared_secret(file.path(), false).is_ok()
        };
        for curve in [&ECDH_P256, &ECDH_P384] {
            let key = EphemeralPrivateKey::generate(curve, &SystemRandom::new()).unwrap();
            let mut point = key.compute_public_key().unwrap().as_ref().to_vec();
            let hex: String = point.iter().map(|byte| format!("{byte:02x}:")).collect();

            assert_eq!([&point[..], &point[1..], hex.as_bytes()].map(is_accepted), [false; 3]);
            point[9] ^= 1;
            assert!(is_accepted(&point));
        }
    }
}
