//! The keys that sign tokens. The kind of a key says which algorithms it is for, whatever a token claims.

use super::{decode, logged};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde_json::Value;
use tidemill_contract::text;
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::{PublicKey, RSAPublicKey};

const RSA_BYTES_MIN: usize = 256;
/// The DER object identifiers of RSA, elliptic-curve and Ed25519 keys. They also reveal a key in a container or a fragment.
const KEY_ALGORITHMS: [&[u8]; 3] = [
    b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01",
    b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01",
    b"\x30\x05\x06\x03\x2b\x65\x70",
];
const PUBLIC_KEY_MARKS: [&str; 8] = [
    "-----BEGIN",
    "Public-Key:",
    "BEGIN SSH2",
    "ssh-rsa",
    "ssh-ed25519",
    "ecdsa-sha2-",
    "<RSAKeyValue",
    "X509Certificate>",
];
/// Nested encodings that are decoded, such as base64 DER in a Kubernetes Secret.
const ENCODINGS_MAX: u8 = 2;

pub struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    pub(super) material: DecodingKey,
}

/// A key file or a response of the issuer cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    #[error("expected JWKS or PEM with a public key: RSA of 2048 bits or more, P-256, P-384 or Ed25519")]
    NoKeys,
    #[error("the PEM block in line {0} is corrupt or truncated; export the key again or remove the block")]
    Block(usize),
}

#[derive(Debug, Default)]
pub struct KeySet {
    pub keys: Vec<Key>,
    /// Identifies the entries that are not supported public keys.
    pub skipped: Vec<String>,
}

/// The response of an issuer.
#[derive(Debug)]
pub enum Published {
    /// Empty if the issuer has withdrawn all supported keys.
    Keys(Vec<Key>),
    Discovery {
        issuer: String,
        jwks_uri: String,
    },
}

impl Published {
    /// # Errors
    ///
    /// [`KeysError`]: keep the previous keys.
    pub fn parse(bytes: &[u8]) -> Result<Self, KeysError> {
        let document: Value = serde_json::from_str(&text::decode_lossy(bytes)).unwrap_or_default();
        if let Some(entries) = document["keys"].as_array() {
            return Ok(Self::Keys(of_jwks(entries).keys));
        }
        match document["issuer"].as_str().zip(document["jwks_uri"].as_str()) {
            Some((issuer, uri)) => {
                Ok(Self::Discovery { issuer: issuer.to_owned(), jwks_uri: uri.to_owned() })
            }
            None => parse(bytes).map(|set| Self::Keys(set.keys)),
        }
    }
}

/// Reads a JWKS document, a single JWK or PEM. Only `{"keys": []}` results in an empty set.
///
/// # Errors
///
/// [`KeysError`]: keep the previous keys.
pub fn parse(bytes: &[u8]) -> Result<KeySet, KeysError> {
    let text = text::decode(bytes).map_err(|_| KeysError::NoKeys)?;
    let set = match serde_json::from_str::<Value>(&text) {
        Ok(document) => match document["keys"].as_array() {
            Some(entries) if entries.is_empty() => return Ok(KeySet::default()),
            Some(entries) => of_jwks(entries),
            None => of_jwks(crate::emqx::one_or_more(&document)),
        },
        Err(_) => of_pem(&text)?,
    };
    if set.keys.is_empty() { Err(KeysError::NoKeys) } else { Ok(set) }
}

/// Decodes either Base64 alphabet. Whitespace and padding are ignored.
#[must_use]
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text: String = text.split_whitespace().collect();
    decode(&text.replace('+', "-").replace('/', "_")).filter(|bytes| !bytes.is_empty())
}

/// Whether `bytes` contain a public key or a certificate: PEM, DER, JWK, OpenSSH or XML, also inside another document or
/// encoded as base64 or hex. Anyone could sign tokens with such an HMAC secret.
#[must_use]
pub fn has_public_key(bytes: &[u8]) -> bool {
    has_public_key_or(bytes, |_| false)
}

/// Like [`has_public_key`], but also true if `is_key` accepts the bytes or one of their decodings.
#[must_use]
pub fn has_public_key_or(bytes: &[u8], is_key: fn(&[u8]) -> bool) -> bool {
    has_public_key_within(bytes, ENCODINGS_MAX, is_key)
}

fn has_public_key_within(bytes: &[u8], encodings: u8, is_key: fn(&[u8]) -> bool) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let is_base64 = |letter: char| letter.is_ascii_alphanumeric() || "+/-_".contains(letter);
    let words: Vec<_> = text.split(|letter| !is_base64(letter)).filter(|word| !word.is_empty()).collect();
    let has_word = |wanted| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    let is_jwk = has_word("kty") && ["RSA", "EC", "OKP"].into_iter().any(has_word);
    let is_der = KEY_ALGORITHMS.iter().any(|id| bytes.windows(id.len()).any(|window| window == *id))
        || SubjectPublicKeyInfo::from_der(bytes).is_ok()
        || X509Certificate::from_der(bytes).is_ok()
        || RSAPublicKey::from_der(bytes).is_ok_and(|(_, key)| key.modulus.len() >= 64);
    if is_jwk || is_der || is_key(bytes) || PUBLIC_KEY_MARKS.iter().any(|mark| text.contains(mark)) {
        return true;
    }
    // Encoded text is often wrapped into lines.
    let joined = words.concat();
    let mut decoded = words.iter().copied().chain([&*joined]).flat_map(decodings);
    encodings > 0 && decoded.any(|bytes| has_public_key_within(&bytes, encodings - 1, is_key))
}

/// `word` as base64 and as hex, where it is valid.
fn decodings(word: &str) -> impl Iterator<Item = Vec<u8>> {
    let pairs = word.as_bytes().chunks(2);
    let hex = pairs.map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect();
    [STANDARD_NO_PAD.decode(word).ok().or_else(|| decode(word)), hex].into_iter().flatten()
}

fn of_jwks(entries: &[Value]) -> KeySet {
    let mut set = KeySet::default();
    for (jwk, number) in entries.iter().zip(1..).filter(|(jwk, _)| jwk["use"] != "enc") {
        match of_jwk(jwk) {
            Some(key) => set.keys.push(key),
            None => set.skipped.push(format!("key {number} (kid {})", logged(&jwk["kid"]))),
        }
    }
    set
}

fn of_jwk(jwk: &Value) -> Option<Key> {
    let bytes = |name: &str| from_base64(jwk[name].as_str()?);
    let text = |name: &str| jwk[name].as_str().map(str::to_owned);
    let material = match (jwk["kty"].as_str().unwrap_or_default(), jwk["crv"].as_str()) {
        _ if jwk["n"].is_null() && jwk["x"].is_null() => {
            let der = from_base64(jwk["x5c"][0].as_str()?)?;
            of_key_info(X509Certificate::from_der(&der).ok()?.1.public_key())?
        }
        ("RSA", _) => rsa(&bytes("n")?, &bytes("e")?)?,
        ("EC", Some("P-256" | "P-384")) => curve(&[vec![4], bytes("x")?, bytes("y")?].concat())?,
        ("OKP", Some("Ed25519")) => ed25519(&bytes("x")?)?,
        _ => return None,
    };
    Some(Key { id: text("kid"), algorithm: text("alg"), material })
}

/// A block can begin in the line in which the previous block ends, as it does after `cat`.
fn of_pem(text: &str) -> Result<KeySet, KeysError> {
    let (mut set, mut start) = (KeySet::default(), None);
    let mut body = String::new();
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#')) {
        for part in line.split("-----") {
            if let Some(label) = part.strip_prefix("BEGIN ") {
                if let Some((_, unfinished)) = start.replace((label, number)) {
                    return Err(KeysError::Block(unfinished));
                }
                body.clear();
            } else if part.starts_with("END ") {
                let (label, first) = start.take().ok_or(KeysError::Block(number))?;
                match of_block(label, &body, first)? {
                    Some(material) => set.keys.push(Key::of(material)),
                    None => set.skipped.push(format!("the PEM block in line {first}")),
                }
            } else {
                body.push_str(part);
            }
        }
    }
    start.map_or(Ok(set), |(_, unfinished)| Err(KeysError::Block(unfinished)))
}

/// `None` if the block is not a public key of a supported type.
fn of_block(label: &str, body: &str, line: usize) -> Result<Option<DecodingKey>, KeysError> {
    let der = from_base64(body).unwrap_or_default();
    let material = match label {
        "CERTIFICATE" | "TRUSTED CERTIFICATE" => {
            X509Certificate::from_der(&der).map(|(_, certificate)| of_key_info(certificate.public_key()))
        }
        "PUBLIC KEY" => SubjectPublicKeyInfo::from_der(&der).map(|(_, info)| of_key_info(&info)),
        "RSA PUBLIC KEY" => RSAPublicKey::from_der(&der).map(|(_, key)| rsa(key.modulus, key.exponent)),
        _ => Ok(None),
    };
    material.map_err(|_| KeysError::Block(line))
}

fn of_key_info(info: &SubjectPublicKeyInfo<'_>) -> Option<DecodingKey> {
    if let PublicKey::RSA(key) = info.parsed().ok()? {
        return rsa(key.modulus, key.exponent);
    }
    let point = &info.subject_public_key.data;
    if info.algorithm.algorithm == OID_SIG_ED25519 { ed25519(point) } else { curve(point) }
}

/// A point of P-256 or P-384, not compressed.
fn curve(point: &[u8]) -> Option<DecodingKey> {
    matches!(point.len(), 65 | 97).then(|| DecodingKey::from_ec_der(point))
}

/// jsonwebtoken panics when it verifies a token with a shorter key.
fn ed25519(point: &[u8]) -> Option<DecodingKey> {
    (point.len() == 32).then(|| DecodingKey::from_ed_der(point))
}

fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<DecodingKey> {
    let [n, e] = [modulus, exponent]
        .map(|number| number.iter().copied().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
    (n.len() >= RSA_BYTES_MIN).then(|| DecodingKey::from_rsa_raw_components(&n, &e))
}

impl Key {
    /// The key of HS256, HS384 and HS512. `None` if `bytes` is empty.
    #[must_use]
    pub fn secret(bytes: &[u8]) -> Option<Self> {
        DecodingKey::from_secret(bytes).ok().map(Self::of)
    }

    fn of(material: DecodingKey) -> Self {
        Self { id: None, algorithm: None, material }
    }

    pub(super) fn may_be(&self, id: Option<&str>, algorithm: &str) -> bool {
        self.id.as_deref().zip(id).is_none_or(|(own, named)| own == named)
            && self.algorithm.as_deref().is_none_or(|own| own == algorithm)
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Key").field("id", &self.id).finish_non_exhaustive()
    }
}
