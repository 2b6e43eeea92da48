//! Reads certificates, keys and revocation lists. No message quotes a file.

use crate::reload::{FileError, read};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::path::Path;

/// # Errors
///
/// [`FileError`] if the file cannot be read or has no valid PEM section of this type.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    sections(path, "a certificate")
}

pub(crate) fn revocation_lists(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    sections(path, "a certificate revocation list")
}

/// # Errors
///
/// [`FileError`] if the file cannot be read or has no valid PEM section of this type.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    sections(path, "an unencrypted private key").map(|mut keys| keys.swap_remove(0))
}

/// At least one.
fn sections<T: PemObject>(path: &Path, what: &str) -> Result<Vec<T>, FileError> {
    let bytes = read(path)?;
    let text = tidemill_access::text::decode(&bytes)
        .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    // People indent it, and join files that lack their last line break.
    let text: String =
        text.replace("-----BEGIN", "\n-----BEGIN").lines().flat_map(|line| [line.trim(), "\n"]).collect();
    let all =
        T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| {
        FileError::new(
            path,
            format_args!("expected {what} in PEM format; the PEM data is missing, incomplete or invalid"),
        )
    })
}
