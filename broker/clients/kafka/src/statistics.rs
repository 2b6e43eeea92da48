//! Parses the statistics that librdkafka reports for a producer.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The statistics of librdkafka. They are read only if somebody asks.
pub struct Statistics<'a>(pub(crate) &'a [u8]);

#[derive(Default, Deserialize)]
struct Client {
    topics: BTreeMap<String, Topic>,
}

#[derive(Deserialize)]
struct Topic {
    partitions: BTreeMap<i32, Partition>,
}

#[derive(Deserialize)]
struct Partition {
    /// Where its records go; -1 if the client knows of none.
    broker: i32,
}

#[derive(Default, Deserialize)]
struct Connections {
    brokers: BTreeMap<String, Connection>,
}

#[derive(Deserialize)]
struct Connection {
    /// In µs.
    rtt: Window,
    /// In ms.
    throttle: Window,
}

#[derive(Deserialize)]
struct Window {
    sum: u64,
    cnt: u64,
}

/// The requests that Kafka has answered since the last statistics.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Requests {
    pub count: u64,
    /// On how many connections.
    pub connections: usize,
    /// Until their answers, all together.
    pub time: Duration,
    /// How long Kafka held the client back for its quota.
    pub throttled: Duration,
}

impl Statistics<'_> {
    #[must_use]
    pub fn requests(&self) -> Requests {
        let connections: Connections = serde_json::from_slice(self.0).unwrap_or_default();
        let mut requests = Requests::default();
        for Connection { rtt, throttle } in connections.brokers.into_values() {
            requests.count += rtt.cnt;
            requests.connections += usize::from(rtt.cnt > 0);
            requests.time += Duration::from_micros(rtt.sum);
            requests.throttled += Duration::from_millis(throttle.sum);
        }
        requests
    }

    /// The partitions that the producer cannot send to, because it knows no leader of theirs.
    #[must_use]
    pub fn leaderless(&self) -> Vec<i32> {
        let client: Client = serde_json::from_slice(self.0).unwrap_or_default();
        let partitions = client.topics.into_values().flat_map(|topic| topic.partitions);
        // The client keeps records of unknown partitions under a negative number.
        partitions.filter(|(id, partition)| *id >= 0 && partition.broker < 0).map(|(id, _)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_without_a_leader_are_found_in_what_librdkafka_tells() {
        let told = br#"{ "name": "p", "topics":{ "t": { "topic":"t", "age":5, "partitions":{
            "0": { "partition":0, "broker":1, "leader":1, "msgq_cnt":4},
            "3": { "partition":3, "broker":-1, "leader":-1, "msgq_cnt":4},
            "-1": { "partition":-1, "broker":-1, "leader":-1, "msgq_cnt":0} } } }, "tx":12 }"#;

        assert_eq!(Statistics(told).leaderless(), [3]);
        assert!(Statistics(b"").leaderless().is_empty());
    }
}
