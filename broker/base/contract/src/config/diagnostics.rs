//! The memory for the records that the admin API reads.

use super::check::{ConfigError, range};
use crate::units;
use serde::{Deserialize, Serialize};

/// The sizes of the diagnostic records of each broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Diagnostics {
    /// The memory for the recent events of all clients.
    #[serde(deserialize_with = "units::bytes")]
    pub event_bytes: u32,
    /// The memory for the records of recent publishes and deliveries.
    #[serde(deserialize_with = "units::bytes")]
    pub message_bytes: u32,
}

impl Default for Diagnostics {
    fn default() -> Self {
        Self { event_bytes: 8 << 20, message_bytes: 8 << 20 }
    }
}

impl Diagnostics {
    pub(super) fn check(self) -> Result<(), ConfigError> {
        let check = |key, bytes: u32| range(key, bytes.into(), 1 << 16..=1 << 31, "65536 to 2147483648");
        check("diagnostics.eventBytes", self.event_bytes)?;
        check("diagnostics.messageBytes", self.message_bytes)
    }
}
