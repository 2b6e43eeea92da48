//! The settings that all databases have in common.

use std::time::Duration;
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partitioning;

/// Who uses a store, and how it is partitioned.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The store records this name, and rejects the brokers of another cluster.
    pub cluster: String,
    /// The member ID of this broker, for the report of a loss.
    pub member: String,
    pub partitioning: Partitioning,
    /// The ID of the store that this broker used before its restart. Another ID is reported as a loss.
    pub previous_id: Option<String>,
    pub retention: Retention,
    pub older_format: OlderFormat,
}

impl Settings {
    #[must_use]
    pub fn new(cluster: &str, member: &str, partitioning: Partitioning) -> Self {
        let (cluster, member) = (cluster.to_owned(), member.to_owned());
        Self {
            cluster,
            member,
            partitioning,
            previous_id: None,
            retention: Retention::default(),
            older_format: OlderFormat::Migrate,
        }
    }
}

/// How long obsolete data is kept. Only tests change the defaults.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// A retained message after its replacement. A fence can invalidate the replacement during this time.
    pub replaced: Duration,
    /// A record that clears a retained topic. A broker reloads all retained messages if it is 12 hours behind.
    pub cleared: Duration,
    /// The log of a deleted stream. Other brokers can append to it until they learn of the deletion.
    pub deleted_logs: Duration,
    /// The pause between two rounds of cleaning.
    pub clean_every: Duration,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            replaced: Duration::from_mins(15),
            cleared: Duration::from_hours(24),
            deleted_logs: Duration::from_mins(10),
            clean_every: Duration::from_secs(30),
        }
    }
}
