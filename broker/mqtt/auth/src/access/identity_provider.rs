//! Verifies the tokens of `admin.jwt`.

use super::LoginError;
use super::issuer::Issuer;
use std::sync::Arc;
use tidemill_access::client::Client;
use tidemill_access::token::{Terms, Token};
use tidemill_contract::config::AdminJwt;
use tidemill_diagnostics::documents::caller::{Caller, Role};
use tidemill_metrics::shortened;
use tidemill_reload::{FileError, Reloads};
use tidemill_runtime::clock::calendar_ms;

const SECTION: &str = "admin.jwt";

#[derive(Debug)]
pub struct IdentityProvider {
    config: AdminJwt,
    terms: Terms,
    issuer: Issuer,
}

impl IdentityProvider {
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open(config: &AdminJwt, reloads: &Arc<Reloads>) -> Result<Self, FileError> {
        let jwt = config.verification();
        Ok(Self {
            config: config.clone(),
            terms: Terms::new(&jwt).map_err(|error| FileError::new(SECTION, error))?,
            issuer: Issuer::open(SECTION, &config.jwks_url, &jwt, reloads)?,
        })
    }

    /// Refreshes the keys until it is dropped.
    pub async fn follow(&self) {
        self.issuer.follow().await;
    }

    /// The person, and the expiry time of the token in Unix milliseconds.
    ///
    /// # Errors
    ///
    /// [`LoginError::Denied`] if the token is valid but grants no role.
    pub async fn identify(&self, token: &Token<'_>) -> Result<(Caller, u64), LoginError> {
        let claims = self
            .issuer
            .verify(token, &self.terms)
            .await?
            .ok_or_else(|| LoginError::Wrong(token.why_unverified()))?;
        let grant = self
            .terms
            .authorize(&claims, &Client::default(), calendar_ms())
            .map_err(|error| LoginError::Wrong(error.to_string()))?;
        let ends_ms =
            grant.ends_ms.ok_or_else(|| LoginError::Wrong("the token has no claim exp".to_owned()))?;
        let name = format!("jwt:{}", shortened(grant.user.as_deref().unwrap_or_default()));
        let AdminJwt { role_claim, roles, .. } = &self.config;
        let mut granted = [(Role::Admin, &roles.admin), (Role::ReadOnly, &roles.read_only)].into_iter();
        match granted.find(|(_, values)| values.iter().any(|value| claims.contains(role_claim, value))) {
            Some((role, _)) => Ok((Caller { name, role }, ends_ms)),
            None => Err(LoginError::Denied(format!(
                "the claim {role_claim} of {name:?} has no value of admin.jwt.roles"
            ))),
        }
    }
}
