//! The memory for the records that the admin API reads.

use super::check::{ConfigError, range};
use super::sections::without_defaults;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Memory for the diagnostic records of each broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct Diagnostics {
    /// Memory in bytes for the recent events of all clients, 64 KiB to 2 GiB. Default: 8 MiB.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 65_536, max = 2_147_483_648_u32))]
    pub event_bytes: u32,
    /// Memory in bytes for the records of recent publishes and deliveries, 64 KiB to 2 GiB. Default: 8 MiB.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 65_536, max = 2_147_483_648_u32))]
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
