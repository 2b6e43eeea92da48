//! JSON Web Tokens (RFC 7519): the signature first, then the claims.

pub mod keys;

use crate::client::{Client, Grant, NAMES};
use crate::emqx::{rules_of, time_ms};
use crate::template::Template;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keys::Key;
use serde_json::Value;
use tidemill_contract::config::Jwt;

/// The issuer's clock may be this far ahead.
const NOT_BEFORE_LEEWAY_MS: u64 = 30_000;

/// A text in the form of a token. Nothing of it is proved yet.
pub struct Token<'a> {
    header: Value,
    signed: &'a str,
    payload: Vec<u8>,
    signature: Vec<u8>,
}

/// The claims of a token whose signature is right.
pub struct Claims(Value);

/// A token with a right signature lets nobody in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token claim {0} is missing or does not match the configuration")]
    Claim(String),
    #[error("the token is invalid: {0}")]
    Content(String),
}

/// A value of `auth.jwt.claims` is no template.
#[derive(Debug, thiserror::Error)]
#[error("auth.jwt.claims.{claim}: {reason}")]
pub struct TermsError {
    claim: String,
    reason: String,
}

impl<'a> Token<'a> {
    /// `None` if it is none: it may be a password.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (signed, signature) = str::from_utf8(bytes).ok()?.trim().rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header = serde_json::from_slice(&decode(header)?).ok()?;
        Some(Self { header, signed, payload: decode(payload)?, signature: decode(signature)? })
    }

    /// The claims, if one of `keys` has signed them.
    #[must_use]
    pub fn verify(&self, keys: &[Key]) -> Option<Claims> {
        // Extensions that must be understood are not.
        let algorithm = self.header["alg"].as_str().filter(|_| self.header["crit"].is_null())?;
        let mut named = keys.iter().filter(|key| key.may_be(self.header["kid"].as_str(), algorithm));
        named.find(|key| key.has_signed(algorithm, self.signed.as_bytes(), &self.signature))?;
        serde_json::from_slice(&self.payload).ok().filter(Value::is_object).map(Claims)
    }
}

/// What the config wants of claims.
#[derive(Debug)]
pub struct Terms {
    config: Jwt,
    wanted: Vec<(String, Template)>,
}

impl Terms {
    /// # Errors
    ///
    /// [`TermsError`]: the broker must not start.
    pub fn new(config: &Jwt) -> Result<Self, TermsError> {
        let wanted = config.claims.iter().map(|(claim, text)| {
            let template =
                Template::parse(text, NAMES).map_err(|reason| TermsError { claim: claim.clone(), reason })?;
            Ok((claim.clone(), template))
        });
        Ok(Self { config: config.clone(), wanted: wanted.collect::<Result<_, _>>()? })
    }

    /// Judges the token of a client whose CONNECT says that it is `claimed`.
    ///
    /// # Errors
    ///
    /// [`TokenError`]: refuse the client.
    pub fn judge(&self, Claims(claims): &Claims, claimed: &Client, now_ms: u64) -> Result<Grant, TokenError> {
        let ends_ms = time_ms(claims, "exp").map_err(TokenError::Content)?;
        if ends_ms.is_some_and(|ends_ms| ends_ms <= now_ms) {
            return Err(TokenError::Expired);
        }
        if time_ms(claims, "nbf").map_err(TokenError::Content)? > Some(now_ms + NOT_BEFORE_LEEWAY_MS) {
            return Err(TokenError::Early);
        }
        for (claim, template) in &self.wanted {
            let wanted = template.fill(|name| claimed.value_of(name));
            let is_wanted = |value: &Value| wanted.is_some() && text_of(value) == wanted;
            if !is_wanted(&claims[claim])
                && !claims[claim].as_array().is_some_and(|all| all.iter().any(is_wanted))
            {
                return Err(TokenError::Claim(claim.clone()));
            }
        }
        let proves_name =
            self.wanted.iter().any(|(_, template)| template.names().any(|name| name == "username"));
        let user = match &self.config.user_claim {
            Some(claim) => {
                Some(text_of(&claims[claim]).ok_or_else(|| TokenError::Claim(claim.clone()))?.into())
            }
            None if proves_name || self.config.trust_user_name => claimed.user.clone(),
            None => text_of(&claims["sub"]).map(Into::into),
        };
        let rules = rules_of(claims, self.config.acl_claim.as_deref().unwrap_or("acl"), "the token");
        let claimed_user = claimed.user.clone().filter(|_| user.is_none());
        Ok(Grant { user, rules: rules.map_err(TokenError::Content)?, claimed_user, ends_ms })
    }
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
