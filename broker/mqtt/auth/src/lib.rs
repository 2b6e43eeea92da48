//! Authenticates and authorizes clients, and enforces the quotas of tenants.

pub mod access;
pub mod quota;

/// The manual lists these log lines under the target `tidemill_server`.
const LOG_TARGET: &str = "tidemill_server::access";
