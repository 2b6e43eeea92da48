//! The JSON documents of the diagnostic routes. Brokers, the CLI and the console read them.

pub mod bans;
pub mod caller;
pub mod clients;
pub mod events;
pub mod explain;
pub mod findings;
pub mod listeners;
pub mod overview;
pub mod publish;
pub mod subscribers;
pub mod tenants;
pub mod topics;
pub mod traces;
pub mod users;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A broker whose data is not part of a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingBroker {
    /// The member ID.
    pub broker: String,
    /// The cause. It continues a sentence that starts with the member ID, as in `is unreachable`.
    pub reason: String,
}

/// Formats milliseconds since the Unix epoch as RFC 3339.
#[must_use]
pub fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// Decodes standard or URL-safe Base64. Padding is optional, and line breaks are skipped.
///
/// # Errors
///
/// The text is not Base64. A space is invalid, because form decoding can have replaced a `+` with it.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let decode = |text: &str| STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    decode(text).or_else(|_| decode(&text.replace(['\r', '\n'], "").replace('-', "+").replace('_', "/")))
}
