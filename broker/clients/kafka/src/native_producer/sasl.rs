//! The SASL mechanisms PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).

use super::connection::Connection;
use super::messages::{Failure, check};
use crate::{Sasl, Security};
use base64::prelude::{BASE64_STANDARD as BASE64, Engine as _};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use ring::rand::{SystemRandom, generate};
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use std::time::Duration;
use tidemill_contract::config::SaslMechanism;

/// Kafka requires the minimum. The maximum limits the CPU time that a server can demand.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=1_000_000;

/// Returns the lifetime of the session, if it is limited.
pub(super) async fn log_in(
    connection: &mut Connection,
    security: &Security,
) -> Result<Option<Duration>, Failure> {
    let credentials = security.credentials().map_err(|error| failure(connection, error))?;
    let response = match credentials.sasl {
        None => return Ok(None),
        Some(Sasl::Password { mechanism: SaslMechanism::Plain, username, password }) => {
            start(connection, SaslMechanism::Plain, format!("\0{username}\0{}", password.reveal())).await?
        }
        Some(Sasl::Password { mechanism, username, password }) => {
            let nonce = generate::<[u8; 24]>(&SystemRandom::new())
                .map_err(|_| failure(connection, "no random numbers"))?;
            let scram = Scram::new(mechanism, &username, hex::encode(nonce.expose()));
            let challenge = start(connection, mechanism, format!("n,,{}", scram.first)).await?;
            let (proof, signature) = scram
                .respond(&challenge.auth_bytes, password.reveal())
                .ok_or_else(|| failure(connection, "the SCRAM challenge is invalid"))?;
            let response = authenticate(connection, proof).await?;
            if response.auth_bytes.split(|byte| *byte == b',').next() != Some(signature.as_bytes()) {
                return Err(failure(connection, "the SCRAM signature of the server is wrong"));
            }
            response
        }
        Some(Sasl::Token(_) | Sasl::AwsIam(_)) => {
            let login = security.login().ok_or_else(|| failure(connection, "there is no token yet"))?;
            let token = login.token.map_err(|error| failure(connection, error))?;
            let extensions: Vec<_> =
                login.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
            let message = format!("n,,\x01auth=Bearer {}\x01{}\x01", token.value, extensions.concat());
            let response = start(connection, SaslMechanism::OAuthBearer, message).await?;
            // A challenge means that the token was rejected. Kafka names the cause after this acknowledgment.
            if response.auth_bytes.first().is_some_and(|byte| *byte != 0) {
                authenticate(connection, "\x01".to_owned()).await?;
                return Err(failure(connection, "the token was rejected"));
            }
            response
        }
    };
    Ok(u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
}

async fn start(
    connection: &mut Connection,
    mechanism: SaslMechanism,
    message: String,
) -> Result<SaslAuthenticateResponse, Failure> {
    let response =
        connection.call(SaslHandshakeRequest::default().with_mechanism(mechanism.name().into())).await?;
    check(response.error_code).map_err(|error| failure(connection, error))?;
    authenticate(connection, message).await
}

async fn authenticate(
    connection: &mut Connection,
    message: String,
) -> Result<SaslAuthenticateResponse, Failure> {
    let response =
        connection.call(SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await?;
    check(response.error_code)
        .map_err(|error| failure(connection, response.error_message.as_deref().unwrap_or(&error)))?;
    Ok(response)
}

fn failure(connection: &Connection, cause: impl std::fmt::Display) -> Failure {
    connection.address.failure(format_args!("SASL authentication failed: {cause:.300}; check kafka.sasl"))
}

struct Scram {
    mechanism: SaslMechanism,
    nonce: String,
    /// `client-first-message-bare`.
    first: String,
}

impl Scram {
    fn new(mechanism: SaslMechanism, username: &str, nonce: String) -> Self {
        let first = format!("n={},r={nonce}", username.replace('=', "=3D").replace(',', "=2C"));
        Self { mechanism, nonce, first }
    }

    /// Returns the final message of the client, and the expected one of the server. Kafka does not normalize passwords.
    fn respond(&self, challenge: &[u8], password: &str) -> Option<(String, String)> {
        let challenge = str::from_utf8(challenge).ok()?;
        let mut attributes = challenge.split(',');
        let mut next = |name| attributes.next()?.strip_prefix(name);
        let nonce = next("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64.decode(next("s=")?).ok()?;
        let iterations =
            next("i=")?.parse::<NonZeroU32>().ok().filter(|count| ITERATIONS.contains(&count.get()))?;

        let (derivation, mac) = if self.mechanism == SaslMechanism::ScramSha512 {
            (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512)
        } else {
            (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256)
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, password.as_bytes(), &mut salted);
        let last = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{last}", self.first);
        let client_key = sign(&salted, "Client Key");
        let signature =
            sign(digest::digest(mac.digest_algorithm(), client_key.as_ref()).as_ref(), &transcript);
        let proof: Vec<_> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
        let server_signature = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        Some((format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(server_signature))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_matches_the_example_of_rfc_7677_and_rejects_other_challenges() {
        let scram = Scram::new(SaslMechanism::ScramSha256, "user", "rOprNGfwEbeRWgbNEkqO".to_owned());
        let challenge =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

        let (proof, signature) = scram.respond(challenge.as_bytes(), "pencil").unwrap();
        assert!(proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{proof}");
        assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (valid, invalid) in [("r=r", "r=x"), ("4096", "1"), ("4096", "4000000000"), (",s=", ",x=")] {
            assert_eq!(scram.respond(challenge.replace(valid, invalid).as_bytes(), "pencil"), None);
        }
        assert_eq!(Scram::new(SaslMechanism::ScramSha256, "a=b,c", "x".to_owned()).first, "n=a=3Db=2Cc,r=x");
    }
}
