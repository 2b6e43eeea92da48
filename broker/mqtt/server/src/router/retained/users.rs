//! Stores users in the retained log, below [`USERS_PREFIX`](tidemill_core::retained::USERS_PREFIX).

use super::Router;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::sync::Arc;
use tidemill_auth::access::users::UserRecord;
use tidemill_store::AppendError;

/// The username follows in Base64, because it can contain wildcards.
const ID_PREFIX: &str = "users/";

pub(super) fn name_of(id: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(id.strip_prefix(ID_PREFIX)?).ok()?).ok()
}

impl Router {
    /// Stores or deletes users with different names. Returns the offset after the last change.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: some of the changes can be stored.
    pub async fn store_users(
        self: &Arc<Self>,
        changes: &[(String, Option<UserRecord>)],
    ) -> Result<u64, AppendError> {
        let changes = changes.iter().map(|(name, record)| {
            let payload = record.as_ref().map(UserRecord::encode).unwrap_or_default();
            (format!("{ID_PREFIX}{}", URL_SAFE_NO_PAD.encode(name)), payload.into())
        });
        self.store_internal(changes.collect()).await
    }
}
