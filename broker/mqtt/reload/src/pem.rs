//! Reads certificates, keys and revocation lists. No message quotes a file.

use crate::{FileError, read};
use openssl::bn::BigNumContext;
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::pkey::PKey;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::path::Path;

const DER_SEQUENCE: u8 = 0x30;

/// # Errors
///
/// [`FileError`] if the file cannot be read or has no valid PEM section of this type.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    sections(path, "a certificate", "x509")
}

/// # Errors
///
/// As [`certificates`].
pub fn revocation_lists(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    sections(path, "a certificate revocation list", "crl")
}

/// # Errors
///
/// [`FileError`] if the file cannot be read or has no valid PEM section of this type.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let key = sections(path, "an unencrypted private key", "pkey")?.swap_remove(0);
    Ok(normalized_ec_key(&key).unwrap_or(key))
}

/// Encodes an EC key with a named curve and an uncompressed public key, which is the only form that ring reads.
fn normalized_ec_key(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let key = PKey::private_key_from_der(key.secret_der()).ok()?.ec_key().ok()?;
    let group = EcGroup::from_curve_name(key.group().curve_name()?).ok()?;
    let (mut public, mut context) = (EcPoint::new(&group).ok()?, BigNumContext::new().ok()?);
    public.mul_generator2(&group, key.private_key(), &mut context).ok()?;
    let key = EcKey::from_private_components(&group, key.private_key(), &public).ok()?;
    Some(PrivateKeyDer::Pkcs8(PKey::from_ec_key(key).ok()?.private_key_to_pkcs8().ok()?.into()))
}

/// At least one. `command` is the subcommand of `openssl` that converts this type.
fn sections<T: PemObject>(path: &Path, what: &str, command: &str) -> Result<Vec<T>, FileError> {
    let bytes = read(path)?;
    let text = tidemill_contract::text::decode_lossy(&bytes);
    // People indent it, and join files that lack their last line break.
    let text: String =
        text.replace("-----BEGIN", "\n-----BEGIN").lines().flat_map(|line| [line.trim(), "\n"]).collect();
    let all =
        T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
    let has_trusted = command == "x509" && text.contains("BEGIN TRUSTED CERTIFICATE");
    if has_trusted && all.is_some() {
        tracing::warn!(target: crate::LOG_TARGET, file = %path.display(), "skipped a TRUSTED CERTIFICATE; convert it with `openssl x509 -in FILE`");
    }
    all.ok_or_else(|| {
        let cause = if has_trusted {
            "the file has a TRUSTED CERTIFICATE; convert it with `openssl x509 -in FILE`".to_owned()
        } else if command == "pkey" && text.contains("ENCRYPTED") {
            "the key has a passphrase; remove it with `openssl pkey -in FILE`".to_owned()
        } else if bytes.starts_with(&[DER_SEQUENCE]) && str::from_utf8(&bytes).is_err() {
            format!(
                "the file is DER or PKCS #12; convert it with `openssl {command} -inform der -in FILE` or \
                 `openssl pkcs12 -nodes -in FILE`"
            )
        } else {
            "the PEM data is missing, incomplete or invalid".to_owned()
        };
        FileError::new(path, format_args!("expected {what} in PEM format; {cause}"))
    })
}
