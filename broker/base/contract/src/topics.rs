//! The settings that the Kafka topics of a cluster must have, and those with which they do best. The operator creates
//! and alters topics accordingly, and a broker refuses to start on topics that are weaker.

mod comparison;

pub use comparison::{Alteration, TopicReport, commands, compare_topics};

use crate::names::Topics;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// Space for the fields that a record has in addition to the MQTT packet.
pub const RECORD_OVERHEAD_BYTES: u32 = 64 * 1024;
/// Segment size of the log. Kafka deletes trimmed records only in whole segments.
const LOG_SEGMENT_BYTES: u64 = 128 << 20;
/// The age at which the next append to the message log starts a new segment. Kafka never deletes the last one.
pub const LOG_SEGMENT_AGE: Duration = Duration::from_secs(600);
/// Segment size of the retained topic. Earlier releases also set it for the state topic.
const RETAINED_SEGMENT_BYTES: u64 = 32 << 20;
/// Kafka never compacts the active segment, and a failover reads all of it: about 5,000 commits. Doubling this size after
/// a rejection never gives [`RETAINED_SEGMENT_BYTES`].
const STATE_SEGMENT_BYTES: u64 = 1_536 << 10;
/// Largest segment size that is tried when Kafka rejects the preferred one. Kafka's default is twice as large.
pub const FALLBACK_SEGMENT_BYTES_MAX: u64 = 512 << 20;
/// How old a segment of a compacted topic gets before Kafka may compact it, and how long it may then wait: 4 hours.
const COMPACTED_AGE_MS: u32 = 4 * 60 * 60 * 1_000;
/// Kafka's own topic for transactions. It must have as many replicas as the topics of the cluster.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// The numbers that all topics of a cluster share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicNumbers {
    /// Partitions of every topic.
    pub partitions: u16,
    /// Replicas of every partition.
    pub replication_factor: i16,
    /// `min.insync.replicas`.
    pub min_in_sync_replicas: i16,
    /// Largest MQTT packet in bytes.
    pub maximum_packet_bytes: u32,
}

/// The desired state of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Full name.
    pub name: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Replicas of each partition.
    pub replication_factor: i32,
    /// Settings without which a promise would be broken.
    pub settings: BTreeMap<&'static str, String>,
    /// Settings that save time, disk or CPU. Brokers also accept a topic without them, because some Kafkas do not let
    /// their users choose them.
    pub preferences: BTreeMap<&'static str, String>,
    /// The keys of `preferences` whose values are lower limits that a guarantee relies on. Brokers report a lower value
    /// but still start, because earlier releases accepted it.
    pub minimums: &'static [&'static str],
}

impl Topic {
    /// The command of Kafka that makes it. `connection` is as for [`commands`].
    #[must_use]
    pub fn creation_command(&self, connection: &str) -> String {
        let Self { name, partitions, replication_factor, settings, preferences, .. } = self;
        let settings: Vec<_> = settings
            .iter()
            .chain(preferences)
            .map(|(key, value)| format!("--config {key}={value}"))
            .collect();
        format!(
            "kafka-topics.sh {connection} --create --topic {name} --partitions {partitions} \
             --replication-factor {replication_factor} {}",
            settings.join(" ")
        )
    }
}

/// What Kafka calls a topic, besides its name: a topic that is deleted and made again has another id. In the form that
/// Kafka's tools print.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub String);

impl TopicId {
    /// Takes the two halves of the id. `None` for zero, which means that the topic has no id.
    #[must_use]
    pub fn from_bits(high: u64, low: u64) -> Option<Self> {
        const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let bits = (u128::from(high) << 64) | u128::from(low);
        // 22 digits of 6 bits: the last one has only 2 bits of the id, followed by zeros.
        let digit = |place: u32| match place {
            21 => (bits << 4) & 63,
            _ => (bits >> (122 - 6 * place)) & 63,
        };
        let text = (0..22).map(|place| char::from(DIGITS[digit(place) as usize])).collect();
        (bits != 0).then_some(Self(text))
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The present state of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedTopic {
    /// `None` if this Kafka gives its topics no ids.
    pub id: Option<TopicId>,
    /// Number of partitions.
    pub partitions: usize,
    /// The fewest replicas of any partition. 0 if the service does not report replicas.
    pub replication_factor: usize,
    /// Effective topic configuration.
    pub settings: BTreeMap<String, String>,
    /// The settings that were made for this topic. It has the others from the Kafka brokers.
    pub own_settings: BTreeSet<String>,
}

/// Settings of a topic from which only owners delete records, and Kafka does not by time or size.
const KEPT: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
/// Settings of a topic that keeps the last record of each key.
const COMPACTED: [(&str, &str); 1] = [("cleanup.policy", "compact")];

/// The topics that every cluster has, in the order in which they are created.
#[must_use]
pub fn desired_topics(topics: &Topics, numbers: TopicNumbers) -> Vec<Topic> {
    let mut log = kept_topic(topics.log(), numbers);
    log.preferences.insert("segment.ms", LOG_SEGMENT_AGE.as_millis().to_string());
    vec![
        log,
        compacted_topic(topics.state(), numbers, STATE_SEGMENT_BYTES),
        kept_topic(topics.index(), numbers),
        retained_topic(topics.retained(), numbers),
        backlog_topic(topics, numbers),
    ]
}

/// The topic of the backlog log.
#[must_use]
pub fn backlog_topic(topics: &Topics, numbers: TopicNumbers) -> Topic {
    kept_topic(topics.backlog(), numbers)
}

/// The topic of the stream `name`. It has the settings of the backlog log.
#[must_use]
pub fn stream_topic(topics: &Topics, name: &str, numbers: TopicNumbers) -> Topic {
    kept_topic(topics.stream(name), numbers)
}

fn kept_topic(name: String, numbers: TopicNumbers) -> Topic {
    topic(name, numbers, &KEPT, LOG_SEGMENT_BYTES)
}

/// Compacted early and in small steps, because a takeover reads the whole partition.
fn compacted_topic(name: String, numbers: TopicNumbers, segment_bytes: u64) -> Topic {
    let mut topic = topic(name, numbers, &COMPACTED, segment_bytes);
    topic.preferences.extend([
        ("segment.ms", COMPACTED_AGE_MS.to_string()),
        ("min.cleanable.dirty.ratio", "0.1".to_owned()),
        // Kafka refuses a minimum above the maximum, and its brokers may have a minimum of their own.
        ("min.compaction.lag.ms", "0".to_owned()),
        ("max.compaction.lag.ms", COMPACTED_AGE_MS.to_string()),
        // A day, which is Kafka's default. Redpanda keeps tombstones forever without it. A reader or a Kafka replica that
        // is further behind can miss a deletion, so a broker reloads the retained topic after half of this time.
        ("delete.retention.ms", "86400000".to_owned()),
    ]);
    topic
}

fn retained_topic(name: String, numbers: TopicNumbers) -> Topic {
    let mut topic = compacted_topic(name, numbers, RETAINED_SEGMENT_BYTES);
    // 15 minutes: longer than it takes to notice a dead broker and to search for its QoS 2 publishes.
    topic.preferences.insert("min.compaction.lag.ms", "900000".to_owned());
    topic.minimums = &["min.compaction.lag.ms", "delete.retention.ms"];
    topic
}

fn topic(name: String, numbers: TopicNumbers, own: &[(&'static str, &str)], segment_bytes: u64) -> Topic {
    let record_bytes = u64::from(numbers.maximum_packet_bytes) + u64::from(RECORD_OVERHEAD_BYTES);
    let mut settings = BTreeMap::from([
        ("max.message.bytes", record_bytes.to_string()),
        // Kafka sets the time of a record, so the clocks of MQTT brokers do not matter.
        ("message.timestamp.type", "LogAppendTime".to_owned()),
        ("min.insync.replicas", numbers.min_in_sync_replicas.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ]);
    settings.extend(own.iter().map(|(key, value)| (*key, (*value).to_owned())));
    let preferences = BTreeMap::from([
        // Otherwise Kafka's brokers compress again what producers have compressed as `kafka.compression` says.
        ("compression.type", "producer".to_owned()),
        // A record must fit into a segment.
        ("segment.bytes", segment_bytes.max(record_bytes).to_string()),
    ]);
    Topic {
        name,
        partitions: i32::from(numbers.partitions),
        replication_factor: i32::from(numbers.replication_factor),
        settings,
        preferences,
        minimums: &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMBERS: TopicNumbers = TopicNumbers {
        partitions: 32,
        replication_factor: 3,
        min_in_sync_replicas: 2,
        maximum_packet_bytes: 1 << 20,
    };

    fn desired(numbers: TopicNumbers) -> Vec<Topic> {
        desired_topics(&Topics::new("messaging.demo"), numbers)
    }

    #[test]
    fn the_five_topics_have_the_policies_that_keep_what_is_owed() {
        let topics = desired(NUMBERS);

        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!(
            names,
            [
                "messaging.demo.log",
                "messaging.demo.state",
                "messaging.demo.index",
                "messaging.demo.retained",
                "messaging.demo.backlog"
            ]
        );
        let setting = |index: usize, key: &str| topics[index].settings.get(key).cloned().unwrap_or_default();
        assert_eq!(setting(0, "retention.ms"), "-1");
        assert_eq!(setting(0, "retention.bytes"), "-1");
        assert_eq!(topics[0].preferences["segment.bytes"], "134217728");
        assert_eq!(setting(1, "cleanup.policy"), "compact");
        assert_eq!(setting(2, "cleanup.policy"), "delete");
        assert_eq!(setting(3, "cleanup.policy"), "compact");
        assert_eq!(setting(0, "max.message.bytes"), "1114112");
    }

    #[test]
    fn what_a_takeover_reads_is_compacted_early_and_in_small_segments() {
        for (topic, segment_bytes) in [(&desired(NUMBERS)[1], "1572864"), (&desired(NUMBERS)[3], "33554432")]
        {
            assert_eq!(topic.preferences["segment.bytes"], segment_bytes);
            assert_eq!(topic.preferences["delete.retention.ms"], "86400000");
            assert_eq!(topic.preferences["segment.ms"], "14400000");
            assert_eq!(topic.preferences["min.cleanable.dirty.ratio"], "0.1");
            assert_eq!(topic.preferences["max.compaction.lag.ms"], "14400000");
        }
    }

    #[test]
    fn the_largest_record_fits_into_a_segment() {
        let large = desired(TopicNumbers { maximum_packet_bytes: 60_000_000, ..NUMBERS });

        assert_eq!(large[1].preferences["segment.bytes"], "60065536");
        assert_eq!(large[0].preferences["segment.bytes"], "134217728");
    }

    #[test]
    fn a_stream_is_kept_like_the_backlog_log_and_has_a_name_of_its_own() {
        let log = &desired(NUMBERS)[4];

        let stream = stream_topic(&Topics::new("messaging.demo"), "orders", NUMBERS);

        assert_eq!(stream, Topic { name: "messaging.demo.stream-orders".to_owned(), ..log.clone() });
    }

    #[test]
    fn a_topic_id_reads_as_in_the_tools_of_kafka() {
        let id = |high, low| TopicId::from_bits(high, low).map(|id| id.to_string());

        assert_eq!(id(0, 0), None);
        // Of Kafka's own topic for metadata.
        assert_eq!(id(0, 1).unwrap(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(id(u64::MAX, u64::MAX).unwrap(), "_____________________w");
    }
}
