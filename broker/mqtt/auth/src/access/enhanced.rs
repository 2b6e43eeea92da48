//! MQTT 5 enhanced authentication with a token.

use super::tokens::Tokens;
use super::{AccessControl, Credentials, Guard, LoginError, Source};
use std::sync::Arc;
use tidemill_access::client::{Client, Grant};

impl AccessControl {
    pub fn accepts_method(&self, method: &str) -> bool {
        self.tokens().is_ok_and(|tokens| tokens.methods.iter().any(|own| own == method))
    }

    /// Like [`Self::log_in`], but no other source can accept the client.
    ///
    /// # Errors
    ///
    /// As [`Self::log_in`].
    pub async fn log_in_with_token(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        token: Option<&[u8]>,
    ) -> Result<Option<Box<Guard>>, LoginError> {
        self.check_early_bans(&credentials.claimed).await?;
        let login = self.tokens()?.authenticate(token, &credentials.claimed).await?;
        self.admit(credentials, login).await
    }

    /// Waits while the key of the token is unknown and the issuer is unavailable. Each attempt waits for a new fetch.
    ///
    /// # Errors
    ///
    /// [`LoginError`]: the token is missing or invalid.
    pub async fn verify_renewal(&self, token: Option<&[u8]>, claimed: &Client) -> Result<Grant, LoginError> {
        loop {
            match self.tokens()?.authenticate(token, claimed).await {
                Err(LoginError::Unavailable(_)) => tokio::task::yield_now().await,
                result => return result.map(|login| login.grant),
            }
        }
    }

    fn tokens(&self) -> Result<&Tokens, LoginError> {
        let found = self
            .sources
            .iter()
            .find_map(|source| if let Source::Tokens(tokens) = source { Some(&**tokens) } else { None });
        found.ok_or_else(|| LoginError::Wrong("auth.jwt is not configured".to_owned()))
    }
}
