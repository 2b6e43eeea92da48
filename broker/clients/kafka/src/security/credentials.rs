//! The TLS and SASL credentials of a Kafka client.

use super::aws::AwsIam;
use openssl::error::ErrorStack;
use rdkafka::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::fmt;
use tidemill_contract::cloud::credentials::CredentialsError;
use tidemill_contract::config::SaslMechanism;
use tidemill_contract::text::decode_strict;
use tidemill_tls::connector::{OpensslConnector, system_ca_location};

/// How connections are protected, and who the client is. Without both, connections are plain text.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    pub tls: Option<Tls>,
    pub sasl: Option<Sasl>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tls {
    /// Who is trusted. `None`: the authorities of the system.
    pub authorities: Option<Certificates>,
    /// The client certificate.
    pub identity: Option<Identity>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The client's own one first, then those between it and the authority.
    pub certificates: Certificates,
    pub key: PrivateKey,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sasl {
    /// `PLAIN` or `SCRAM`.
    Password { mechanism: SaslMechanism, username: String, password: Secret },
    /// `OAUTHBEARER`.
    Token(TokenSource),
    /// `AWS_MSK_IAM`, which uses `OAUTHBEARER` in the Kafka protocol.
    AwsIam(AwsIam),
}

/// Where tokens come from, for client credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSource {
    /// `https://host/path`.
    pub endpoint: String,
    pub client_id: String,
    pub client_secret: Secret,
    pub scope: Option<String>,
    /// SASL extensions, which Kafka receives with each token.
    pub extensions: BTreeMap<String, String>,
    /// Who is trusted at the endpoint. `None`: the authorities of the system.
    pub authorities: Option<Certificates>,
}

/// What a file or a Secret holds cannot be used. The message goes behind its name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("is not valid UTF-8; save it as plain UTF-8")]
    NotText,
    #[error("is empty")]
    Empty,
    #[error("has more than one line; it must contain only the value")]
    SeveralLines,
    #[error("is a binary keystore; convert it to PEM, for example with openssl pkcs12")]
    Keystore,
    #[error("has no certificate in PEM format (-----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    #[error("contains a malformed certificate")]
    DamagedCertificate,
    #[error("has no private key in PEM format (-----BEGIN PRIVATE KEY-----)")]
    NoPrivateKey,
    #[error("is encrypted; set kafka.tls.keyPasswordFile to the file that contains its password")]
    NoPasswordForKey,
    #[error("is not a valid AWS credentials file: {0}")]
    AwsKey(CredentialsError),
}

/// A password. It shows in no log.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("<secret>")
    }
}

impl Secret {
    /// Reads the single line of a file. Its end is no part of it, nor are lines without a character that shows.
    ///
    /// # Errors
    ///
    /// [`Unusable`] if there is not exactly one line.
    pub fn parse(content: &[u8]) -> Result<Self, Unusable> {
        let text = text(content)?;
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        let line = lines.next().ok_or(Unusable::Empty)?;
        if lines.next().is_some() {
            return Err(Unusable::SeveralLines);
        }
        Ok(Self(line.to_owned()))
    }

    /// What is secret. The caller keeps it out of logs and errors.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// One or more certificates in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificates(String);

impl fmt::Debug for Certificates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("<certificates>")
    }
}

impl Certificates {
    /// # Errors
    ///
    /// [`Unusable`] if there is none, or one that cannot be read.
    pub fn parse(content: &[u8]) -> Result<Self, Unusable> {
        let certificates = Self(pem(content)?);
        match certificates.iter().collect::<Option<Vec<_>>>() {
            None => Err(Unusable::DamagedCertificate),
            Some(found) if found.is_empty() => Err(Unusable::NoCertificate),
            Some(_) => Ok(certificates),
        }
    }

    /// `None` stands for a damaged one.
    fn iter(&self) -> impl Iterator<Item = Option<CertificateDer<'static>>> {
        CertificateDer::pem_slice_iter(self.0.as_bytes()).map(Result::ok)
    }

    /// As rustls takes them.
    pub(super) fn to_der(&self) -> Vec<CertificateDer<'static>> {
        self.iter().flatten().collect()
    }
}

/// A private key in PEM format, and its password if it is encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivateKey {
    pem: Secret,
    password: Option<Secret>,
}

impl PrivateKey {
    /// # Errors
    ///
    /// [`Unusable`] if there is no key, or an encrypted one without a password.
    pub fn parse(content: &[u8], password: Option<Secret>) -> Result<Self, Unusable> {
        let pem = pem(content)?;
        if !pem.lines().any(|line| line.starts_with("-----BEGIN ") && line.ends_with("PRIVATE KEY-----")) {
            return Err(Unusable::NoPrivateKey);
        }
        // As PKCS#8 and as OpenSSL's older format say it.
        if password.is_none() && pem.contains("ENCRYPTED") {
            return Err(Unusable::NoPasswordForKey);
        }
        Ok(Self { pem: Secret(pem), password })
    }
}

fn text(content: &[u8]) -> Result<String, Unusable> {
    // DER begins so: a PKCS#12 keystore, or a certificate or key that is not PEM. JKS has a number of its own.
    if content.starts_with(&[0x30, 0x82]) || content.starts_with(&[0xfe, 0xed, 0xfe, 0xed]) {
        return Err(Unusable::Keystore);
    }
    decode_strict(content).map_err(|_| Unusable::NotText)
}

/// OpenSSL finds only what begins at the beginning of a line.
fn pem(content: &[u8]) -> Result<String, Unusable> {
    let text = text(content)?;
    let lines: Vec<_> = text.trim().lines().map(str::trim).collect();
    if lines.is_empty() { Err(Unusable::Empty) } else { Ok(lines.join("\n") + "\n") }
}

impl Credentials {
    /// Puts everything but tokens into the configuration of a client.
    pub(super) fn configure(&self, config: &mut ClientConfig) {
        let protocol = match (&self.tls, &self.sasl) {
            (None, None) => "plaintext",
            (Some(_), None) => "ssl",
            (None, Some(_)) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        config.set("security.protocol", protocol);
        if let Some(tls) = &self.tls {
            tls.configure(config);
        }
        match &self.sasl {
            None => {}
            Some(Sasl::Password { mechanism, username, password }) => {
                config
                    .set("sasl.mechanism", mechanism.name())
                    .set("sasl.username", username)
                    .set("sasl.password", password.reveal());
            }
            Some(Sasl::Token(_) | Sasl::AwsIam(_)) => {
                config.set("sasl.mechanism", SaslMechanism::OAuthBearer.name());
            }
        }
    }
}

impl Tls {
    pub(crate) fn connector(&self) -> Result<OpensslConnector, ErrorStack> {
        let identity = self.identity.as_ref().map(|Identity { certificates, key }| {
            [&*certificates.0, key.pem.reveal(), key.password.as_ref().map_or("", Secret::reveal)]
        });
        OpensslConnector::for_kafka(self.authorities.as_ref().map(|cas| &*cas.0), identity)
    }

    fn configure(&self, config: &mut ClientConfig) {
        config
            .set("enable.ssl.certificate.verification", "true")
            .set("ssl.endpoint.identification.algorithm", "https");
        if let Some(authorities) = &self.authorities {
            config.set("ssl.ca.pem", &authorities.0);
        } else if let Some(path) = system_ca_location() {
            config.set("ssl.ca.location", path.to_string_lossy());
        }
        if let Some(Identity { certificates, key }) = &self.identity {
            config.set("ssl.certificate.pem", &certificates.0).set("ssl.key.pem", key.pem.reveal());
            if let Some(password) = &key.password {
                config.set("ssl.key.password", password.reveal());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate_and_key() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["kafka".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn the_end_of_the_line_and_a_byte_order_mark_are_no_part_of_a_password() {
        for content in ["päss word", "päss word\n", "päss word\r\n  \r\n", "\u{feff}päss word\n"] {
            assert_eq!(Secret::parse(content.as_bytes()).unwrap().reveal(), "päss word");
        }
        assert_eq!(Secret::parse(b" a "), Ok(Secret(" a ".to_owned())));
        assert_eq!(Secret::parse(b"\n"), Err(Unusable::Empty));
        assert_eq!(Secret::parse(b"a\nb\n"), Err(Unusable::SeveralLines));
        assert_eq!(Secret::parse(b"\xff\xfea\0"), Ok(Secret("a".to_owned())));
        assert_eq!(Secret::parse(b"#p\xe4ss"), Err(Unusable::NotText));
    }

    #[test]
    fn certificates_are_read_as_editors_and_windows_save_them() {
        let (pem, _) = certificate_and_key();
        let two = format!("{pem}{pem}");
        let expected = Certificates::parse(two.as_bytes()).unwrap();
        assert_eq!(expected.to_der().len(), 2);

        for saved in [
            two.replace('\n', "\r\n"),
            format!("\u{feff}{two}"),
            two.lines().map(|line| format!("    {line}  \n")).collect(),
            two.trim_end().to_owned(),
        ] {
            assert_eq!(Certificates::parse(saved.as_bytes()), Ok(expected.clone()), "{saved}");
        }
    }

    #[test]
    fn what_is_no_certificate_or_key_is_told_as_what_it_is() {
        let (pem, key) = certificate_and_key();
        let damaged = pem.replacen("MI", "M!", 1);
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");

        for (content, reason) in [
            (&b"\x30\x82\x01\x02"[..], Unusable::Keystore),
            (b"", Unusable::Empty),
            (key.as_bytes(), Unusable::NoCertificate),
            (damaged.as_bytes(), Unusable::DamagedCertificate),
        ] {
            assert_eq!(Certificates::parse(content), Err(reason));
        }
        assert_eq!(PrivateKey::parse(pem.as_bytes(), None), Err(Unusable::NoPrivateKey));
        assert_eq!(PrivateKey::parse(encrypted.as_bytes(), None), Err(Unusable::NoPasswordForKey));
        assert!(PrivateKey::parse(key.as_bytes(), None).is_ok());
    }

    #[test]
    fn no_secret_shows_when_credentials_are_printed() {
        let (pem, key) = certificate_and_key();
        let secret = |text: &[u8]| Secret::parse(text).unwrap();
        let certificates = Certificates::parse(pem.as_bytes()).unwrap();
        let key = PrivateKey::parse(key.as_bytes(), Some(secret(b"hunter1"))).unwrap();
        let password = Sasl::Password {
            mechanism: SaslMechanism::Plain,
            username: "u".to_owned(),
            password: secret(b"hunter2"),
        };
        let identity = Some(Identity { certificates, key });
        let credentials =
            Credentials { tls: Some(Tls { authorities: None, identity }), sasl: Some(password) };

        let printed = format!("{credentials:?} {:?}", crate::Security::with(credentials.clone()));

        assert!(!printed.contains("hunter") && !printed.contains("BEGIN"), "{printed}");
    }
}
