//! A certificate authority and peer certificates for broker processes without an operator.

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::path::{Path, PathBuf};
use tidemill_contract::config::{PeerTls, StoreTls};

/// A temporary certificate authority with its files in one folder.
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority and writes `ca.crt` into `folder`.
    ///
    /// # Errors
    ///
    /// When the folder cannot be written.
    pub fn create(folder: &Path) -> Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "tidemill test authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        std::fs::write(folder.join("ca.crt"), certificate.pem()).context("write ca.crt")?;
        Ok(Self { folder: folder.to_owned(), issuer: Issuer::new(params, key) })
    }

    /// Creates the certificate of `member`, a host name, an address or any other name, and returns the paths of its
    /// three files.
    ///
    /// # Errors
    ///
    /// When the folder cannot be written.
    pub fn member(&self, member: &str) -> Result<PeerTls> {
        let mut params = CertificateParams::new(vec![member.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, member);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let tls = PeerTls {
            ca_file: self.folder.join("ca.crt"),
            certificate_file: self.folder.join(format!("{member}.crt")),
            key_file: self.folder.join(format!("{member}.key")),
        };
        std::fs::write(&tls.certificate_file, certificate.pem()).context("write the certificate")?;
        std::fs::write(&tls.key_file, key.serialize_pem()).context("write the key")?;
        Ok(tls)
    }
}

/// The `tls` section of a database that uses these files.
#[must_use]
pub fn store_tls(files: PeerTls) -> StoreTls {
    let [ca_file, certificate_file, key_file] =
        [files.ca_file, files.certificate_file, files.key_file].map(Some);
    StoreTls { verify_hostname: None, ca_file, certificate_file, key_file }
}
