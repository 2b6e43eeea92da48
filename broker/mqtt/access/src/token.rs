//! JSON Web Tokens (RFC 7519): the signature first, then the claims.

pub mod keys;

use crate::client::{Client, Grant, NAMES};
use crate::emqx::{one_or_more, rules_of, time_ms, value_at};
use crate::template::Template;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, crypto};
use keys::Key;
use serde_json::Value;
use tidemill_contract::config::Jwt;

/// The issuer's clock may be this far ahead.
const NOT_BEFORE_LEEWAY_MS: u64 = 30_000;
/// Claims whose value is a space-separated list.
const SCOPES: [&str; 2] = ["scope", "scp"];
const LOGGED_CHARS_MAX: usize = 200;

/// A text in the form of a token. Nothing of it is proved yet.
pub struct Token<'a> {
    header: Value,
    signed: &'a str,
    payload: Vec<u8>,
    signature: &'a str,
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
    #[error("the token claim {name} is {found}; expected {expected}")]
    Claim { name: String, found: String, expected: String },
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

impl Claims {
    /// Whether `claim` is `value`, or is a list that contains it.
    #[must_use]
    pub fn contains(&self, claim: &str, value: &str) -> bool {
        has_value(&self.0, claim, value)
    }
}

impl<'a> Token<'a> {
    /// `None` if it is none: it may be a password.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (signed, signature) = str::from_utf8(bytes).ok()?.trim().rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header = serde_json::from_slice(&decode(header)?).ok()?;
        let signature = decode(signature).map(|_| signature.trim_end_matches('='))?;
        Some(Self { header, signed, payload: decode(payload)?, signature })
    }

    /// The claims, if one of `keys` has signed them.
    #[must_use]
    pub fn verify(&self, keys: &[Key]) -> Option<Claims> {
        // Extensions that must be understood are not.
        let name = self.header["alg"].as_str().filter(|_| self.header["crit"].is_null())?;
        let (algorithm, signed) = (algorithm_of(name)?, self.signed.as_bytes());
        let mut named = keys.iter().filter(|key| key.may_be(self.header["kid"].as_str(), name));
        // It is an error if the algorithm is for another kind of key.
        named
            .find(|key| crypto::verify(self.signature, signed, &key.material, algorithm).unwrap_or(false))?;
        serde_json::from_slice(&self.payload).ok().filter(Value::is_object).map(Claims)
    }

    /// Explains for the log why no key verifies the token.
    #[must_use]
    pub fn why_unverified(&self) -> String {
        let cause = match self.header["alg"].as_str().unwrap_or("none") {
            "none" => "unsigned tokens are not accepted",
            name if algorithm_of(name).is_none() => {
                "the token's algorithm is not supported; configure the issuer to use RS256 or ES256"
            }
            _ if !self.header["crit"].is_null() => "the token has a crit header, which is not supported",
            _ => "the token is not signed by a known key",
        };
        format!("{cause} (alg {}, kid {})", logged(&self.header["alg"]), logged(&self.header["kid"]))
    }
}

/// What the config wants of claims.
#[derive(Debug)]
pub struct Terms {
    config: Jwt,
    /// Each claim must match one of its templates.
    wanted: Vec<(String, Vec<Template>)>,
}

impl Terms {
    /// # Errors
    ///
    /// [`TermsError`]: the broker must not start.
    pub fn new(config: &Jwt) -> Result<Self, TermsError> {
        let wanted = config.claims.iter().map(|(claim, value)| {
            let templates =
                alternatives(value).map_err(|reason| TermsError { claim: claim.clone(), reason })?;
            Ok((claim.clone(), templates))
        });
        Ok(Self { config: config.clone(), wanted: wanted.collect::<Result<_, _>>()? })
    }

    /// Compares `iss` with the `issuer` of a discovery document, unless the config has its own condition for `iss`.
    ///
    /// # Errors
    ///
    /// [`TokenError`]: reject the client. Some providers sign the tokens of all tenants with the same keys.
    pub fn check_issuer(&self, Claims(claims): &Claims, issuer: &str) -> Result<(), TokenError> {
        if claims["iss"] == issuer || self.config.claims.contains_key("iss") {
            return Ok(());
        }
        let issuer = logged(&issuer.into());
        Err(mismatch(
            claims,
            "iss",
            format!("{issuer} from the discovery document, or set auth.jwt.claims.iss"),
        ))
    }

    /// Judges the token of a client whose CONNECT says that it is `claimed`.
    ///
    /// # Errors
    ///
    /// [`TokenError`]: refuse the client.
    pub fn authorize(
        &self,
        Claims(claims): &Claims,
        claimed: &Client,
        now_ms: u64,
    ) -> Result<Grant, TokenError> {
        let ends_ms = time_ms(claims, "exp").map_err(TokenError::Content)?;
        if ends_ms.is_some_and(|ends_ms| ends_ms <= now_ms) {
            return Err(TokenError::Expired);
        }
        if time_ms(claims, "nbf").map_err(TokenError::Content)? > Some(now_ms + NOT_BEFORE_LEEWAY_MS) {
            return Err(TokenError::Early);
        }
        for (claim, templates) in &self.wanted {
            let mut wanted =
                templates.iter().filter_map(|template| template.fill(|name| claimed.value_of(name)));
            if !wanted.any(|wanted| has_value(claims, claim, &wanted)) {
                return Err(mismatch(claims, claim, logged(&self.config.claims[claim])));
            }
        }
        // An alternative without the placeholder matches for every username.
        let has_name = |template: &Template| template.names().any(|name| name == "username");
        let proves_name = self.wanted.iter().any(|(_, templates)| templates.iter().all(has_name));
        let user = match &self.config.user_claim {
            Some(claim) => {
                let name = only_text_of(value_at(claims, claim));
                Some(name.ok_or_else(|| mismatch(claims, claim, "a username".to_owned()))?.into())
            }
            None if proves_name || self.config.trust_user_name => claimed.user.clone(),
            None => text_of(&claims["sub"]).map(Into::into),
        };
        let tenant = self.config.tenant_claim.as_ref().map(|claim| {
            tenant_of(value_at(claims, claim))
                .map(Into::into)
                .ok_or_else(|| mismatch(claims, claim, "exactly one tenant".to_owned()))
        });
        let rules = rules_of(claims, self.config.acl_claim.as_deref().unwrap_or("acl"), "the token");
        let claimed_user = claimed.user.clone().filter(|_| user.is_none());
        Ok(Grant {
            user,
            rules: rules.map_err(TokenError::Content)?,
            claimed_user,
            ends_ms,
            tenant: tenant.transpose()?,
            is_restricted: false,
        })
    }
}

fn alternatives(value: &Value) -> Result<Vec<Template>, String> {
    let texts: Option<Vec<_>> = one_or_more(value)
        .iter()
        .map(|value| value.as_str().map(str::to_owned).or_else(|| text_of(value)))
        .collect();
    let texts = texts.filter(|texts| !texts.is_empty()).ok_or(
        "expected a value or a list of values; write a nested claim as a path, such as realm_access.roles",
    )?;
    texts.iter().map(|text| Template::parse(text, NAMES)).collect()
}

fn has_value(claims: &Value, claim: &str, wanted: &str) -> bool {
    let mut texts = one_or_more(value_at(claims, claim)).iter().filter_map(text_of);
    texts.any(|text| {
        text == wanted || SCOPES.contains(&claim) && text.split_ascii_whitespace().any(|word| word == wanted)
    })
}

fn mismatch(claims: &Value, name: &str, expected: String) -> TokenError {
    TokenError::Claim { name: name.to_owned(), found: logged(value_at(claims, name)), expected }
}

/// JSON escapes line breaks, so the value cannot add log lines.
fn logged(value: &Value) -> String {
    if value.is_null() {
        "missing".to_owned()
    } else {
        value.to_string().chars().take(LOGGED_CHARS_MAX).collect()
    }
}

/// Keycloak writes an organization as `["NAME"]`, or with its attributes as `{"NAME": {...}}`.
fn tenant_of(value: &Value) -> Option<String> {
    let Value::Object(tenants) = value else { return only_text_of(value) };
    let (name, attributes) = tenants.iter().next()?;
    (tenants.len() == 1 && attributes.is_object()).then(|| name.clone())
}

/// A value, or the only entry of a list.
fn only_text_of(value: &Value) -> Option<String> {
    let [only] = one_or_more(value) else { return None };
    text_of(only)
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn algorithm_of(name: &str) -> Option<Algorithm> {
    if name == "Ed25519" { Some(Algorithm::EdDSA) } else { name.parse().ok() }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
