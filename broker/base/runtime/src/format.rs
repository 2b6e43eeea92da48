//! The log message that all stores share for a migration.

use tidemill_core::format::STORAGE_FORMAT;

/// Logs that this process has marked a store of the format `previous` with the current format.
pub fn log_migration(previous: u16) {
    tracing::info!(
        format = STORAGE_FORMAT,
        previous,
        "storage format is active; older releases cannot open the store"
    );
}
