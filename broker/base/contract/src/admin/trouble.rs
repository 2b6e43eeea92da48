//! Health issues of a running broker. A broker reports them in `/v1/status` and in its member Lease, which the
//! operator reads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Starts the reason of a health issue that blocks no client.
pub const UNDEFINED_STREAMS: &str = "the store has streams without a definition";

/// A current health issue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Trouble", rename_all = "camelCase")]
pub struct HealthIssue {
    /// The affected component.
    pub affected: Affected,
    /// The numbers of the affected partition groups or partitions. Absent for other components.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub numbers: Vec<u16>,
    /// The time at which the health issue started (RFC 3339, in whole seconds).
    #[schemars(extend("format" = "date-time"))]
    pub since: String,
    /// The cause.
    pub reason: String,
}

/// The component that a health issue affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub enum Affected {
    /// The store of the message log is unavailable.
    Storage,
    /// Kafka topics are missing or have the wrong settings, or the database does not match the config.
    Topics,
    /// Publishes that must be stored are blocked.
    Appends,
    /// The broker cannot renew its Lease, cannot join the cluster, or cannot take over from failed brokers.
    Membership,
    /// The persistent sessions in some partition groups are unavailable.
    PartitionGroups,
    /// The persistent sessions in some partitions are unavailable.
    Partitions,
    /// The clock of the machine is wrong. The broker uses the time of the other brokers.
    Clock,
    /// A certificate, password or ACL file is invalid, or an authentication or authorization service is
    /// unavailable.
    Access,
    /// The broker uses more memory than `limits.memoryBytes`. It rejects new clients and throttles
    /// publishers.
    Memory,
    /// The message log, the archive or the definition of a stream has a problem.
    Streams,
    /// The changed config file is invalid, or it changes a key that needs a restart.
    Config,
    /// A bridge cannot write to its target.
    Bridges,
    /// The last backup has failed.
    Backups,
}

impl Affected {
    /// All, with the names that metrics use.
    pub const NAMES: [(Self, &str); 13] = [
        (Self::Storage, "storage"),
        (Self::Topics, "topics"),
        (Self::Appends, "appends"),
        (Self::Membership, "membership"),
        (Self::PartitionGroups, "partition_groups"),
        (Self::Partitions, "partitions"),
        (Self::Clock, "clock"),
        (Self::Access, "access"),
        (Self::Memory, "memory"),
        (Self::Streams, "streams"),
        (Self::Config, "config"),
        (Self::Bridges, "bridges"),
        (Self::Backups, "backups"),
    ];
}

impl fmt::Display for HealthIssue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.numbers.iter().map(u16::to_string).collect();
        let numbers = numbers.join(", ");
        match self.affected {
            Affected::Storage
            | Affected::Topics
            | Affected::Membership
            | Affected::Clock
            | Affected::Access
            | Affected::Memory
            | Affected::Config
            | Affected::Bridges
            | Affected::Backups
            | Affected::Streams => {}
            Affected::Appends => formatter.write_str("durable publishes are blocked: ")?,
            Affected::PartitionGroups => {
                write!(formatter, "sessions in partition groups {numbers} are blocked: ")?
            }
            Affected::Partitions => write!(formatter, "sessions in partitions {numbers} are blocked: ")?,
        }
        write!(formatter, "{} (since {})", self.reason, self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trouble_is_told_in_one_line() {
        let trouble = |affected, numbers: &[u16], reason: &str| HealthIssue {
            affected,
            numbers: numbers.to_vec(),
            since: "2026-11-30T18:02:11Z".to_owned(),
            reason: reason.to_owned(),
        };

        assert_eq!(
            trouble(Affected::Storage, &[], "Kafka at kafka:9092 does not answer").to_string(),
            "Kafka at kafka:9092 does not answer (since 2026-11-30T18:02:11Z)"
        );
        assert_eq!(
            trouble(Affected::PartitionGroups, &[0, 3], "the state is being loaded").to_string(),
            "sessions in partition groups 0, 3 are blocked: the state is being loaded (since 2026-11-30T18:02:11Z)"
        );
    }

    #[test]
    fn a_trouble_is_written_like_this_in_the_status_and_in_a_lease() {
        let text =
            r#"{"affected":"partitions","numbers":[7],"since":"2026-11-30T18:02:11Z","reason":"refused"}"#;

        let trouble: HealthIssue = serde_json::from_str(text).unwrap();

        assert_eq!((trouble.affected, trouble.numbers.as_slice()), (Affected::Partitions, &[7][..]));
        assert_eq!(serde_json::to_string(&trouble).unwrap(), text);
    }
}
