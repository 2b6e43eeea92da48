//! What keeps users of a broker from being served although it runs. Brokers tell it in `/v1/status` and in their member
//! leases, where the operator reads it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that does not work now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trouble {
    /// What does not work.
    pub affected: Affected,
    /// The partition groups or partitions; absent if `affected` is something else.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub numbers: Vec<u16>,
    /// When it began, RFC 3339 in whole seconds.
    pub since: String,
    /// The cause.
    pub reason: String,
}

/// What does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Affected {
    /// The storage of the log: Kafka in a cluster. It does not answer.
    Storage,
    /// Topics in Kafka: they are missing, or keep records less safely than they must.
    Topics,
    /// Publishes that have to be stored: none is acknowledged.
    Appends,
    /// Persistent sessions whose client ids belong to these partition groups.
    PartitionGroups,
    /// The same for single partitions.
    Partitions,
    /// The clock of the broker's machine. The broker goes by the clocks of the others.
    Clock,
    /// Certificates, users or rules: a file is broken, or a service that is asked does not answer.
    Access,
    /// The process is above its watermark: new clients are refused, publishers are slowed.
    Memory,
    /// A stream: its log, its archive or its definition.
    Streams,
}

impl Affected {
    /// All, with the names that metrics use.
    pub const NAMES: [(Self, &str); 9] = [
        (Self::Storage, "storage"),
        (Self::Topics, "topics"),
        (Self::Appends, "appends"),
        (Self::PartitionGroups, "partition_groups"),
        (Self::Partitions, "partitions"),
        (Self::Clock, "clock"),
        (Self::Access, "access"),
        (Self::Memory, "memory"),
        (Self::Streams, "streams"),
    ];
}

impl fmt::Display for Trouble {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.numbers.iter().map(u16::to_string).collect();
        let numbers = numbers.join(", ");
        match self.affected {
            Affected::Storage
            | Affected::Topics
            | Affected::Clock
            | Affected::Access
            | Affected::Memory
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
        let trouble = |affected, numbers: &[u16], reason: &str| Trouble {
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

        let trouble: Trouble = serde_json::from_str(text).unwrap();

        assert_eq!((trouble.affected, trouble.numbers.as_slice()), (Affected::Partitions, &[7][..]));
        assert_eq!(serde_json::to_string(&trouble).unwrap(), text);
    }
}
