//! Checks the names and limits of bridges. The crate `tidemill-mapping` checks templates and runs `expect`.

use super::{BRIDGES_MAX, Bridge, OutRoute, ROUTES_MAX, TOPICS_MAX};
use crate::config::{Config, ConfigError, conflict};
use crate::names::Topics;
use crate::streams::{is_capturable, is_stream_name};
use std::collections::BTreeSet;

const NAME_BYTES_MAX: usize = 56;
const HEADERS_MAX: usize = 32;

impl Config {
    pub(crate) fn check_bridges(&self) -> Result<(), ConfigError> {
        require("bridges", self.bridges.len() <= BRIDGES_MAX, "at most 32 bridges are allowed")?;
        let mut names = BTreeSet::new();
        for bridge in &self.bridges {
            if !is_stream_name(&bridge.name) || bridge.name.len() > NAME_BYTES_MAX {
                let allowed =
                    "1 to 56 lowercase letters, digits or '-', starting and ending with a letter or digit";
                return Err(invalid("bridges[].name", &bridge.name, allowed));
            }
            require("name", names.insert(&bridge.name), "duplicate bridge name")
                .and_then(|()| self.check_bridge(bridge))
                .map_err(|error| error.within(format!("bridges[{}]", bridge.name)))?;
        }
        Ok(())
    }

    fn check_bridge(&self, bridge: &Bridge) -> Result<(), ConfigError> {
        let missing = ConfigError::Missing {
            key: "kafka.bootstrapServers",
            reason: "this broker does not store its messages in Kafka, so the bridge needs an address",
        };
        bridge.connection(self.kafka.as_ref()).ok_or(missing)?.check()?;
        if let Some(create) = bridge.create_topics {
            require("createTopics.partitions", create.partitions > 0, "must be at least 1")?;
            require(
                "createTopics.replicationFactor",
                create.replication_factor != Some(0),
                "must be at least 1",
            )?;
        }
        require("out", (1..=ROUTES_MAX).contains(&bridge.out.len()), "must have 1 to 64 routes")?;
        for (index, route) in bridge.out.iter().enumerate() {
            self.check_route(route).map_err(|error| error.within(format!("out[{index}]")))?;
        }
        require("out", bridge.topics().len() <= TOPICS_MAX, "a bridge can write at most 64 Kafka topics")
    }

    fn check_route(&self, route: &OutRoute) -> Result<(), ConfigError> {
        if !is_capturable(&route.filter) {
            let allowed = "a topic filter of up to 256 bytes outside $share, $queue, $stream and $SYS";
            return Err(invalid("filter", &route.filter, allowed));
        }
        let key = if route.topic.contains("${") {
            require(
                "allowed",
                !route.allowed.is_empty(),
                "must list the Kafka topics, because topic has placeholders",
            )?;
            "allowed"
        } else {
            require("allowed", route.allowed.is_empty(), "has no effect, because topic has no placeholders")?;
            "topic"
        };
        for topic in route.topics() {
            if !is_kafka_topic(topic) {
                return Err(invalid(
                    key,
                    topic,
                    "a Kafka topic name of 1 to 249 letters, digits, '.', '_' or '-'",
                ));
            }
            if self.is_internal_topic(topic) {
                return Err(invalid(key, topic, "a topic that is not internal to Kafka or to this cluster"));
            }
        }
        require("headers", route.headers.len() <= HEADERS_MAX, "at most 32 headers are allowed")?;
        let is_valid = |name: &str| {
            (1..=255).contains(&name.len()) && !name.contains(char::is_control) && !is_reserved_header(name)
        };
        if let Some(name) = route.headers.keys().find(|name| !is_valid(name)) {
            return Err(invalid("headers", name, "a name of 1 to 255 bytes that does not start with mqtt-"));
        }
        require("tombstones", !route.tombstones || route.key.as_deref() != Some("none"), "requires a key")
    }

    /// The address of the target is not compared, because one Kafka cluster can have many addresses.
    fn is_internal_topic(&self, topic: &str) -> bool {
        if topic.starts_with("__") {
            return true;
        }
        let Some(kafka) = &self.kafka else { return false };
        let own = Topics::new(kafka.topic_prefix.as_ref().unwrap_or(&self.cluster.0));
        let is_own = |topic: &str| {
            topic.starts_with(&own.stream(""))
                || [own.log(), own.state(), own.index(), own.retained()].iter().any(|own| own == topic)
        };
        // The default prefix can start with a namespace.
        is_own(topic)
            || (kafka.topic_prefix.is_none() && topic.split_once('.').is_some_and(|(_, rest)| is_own(rest)))
    }
}

/// Whether Kafka accepts `name` as the name of a topic.
fn is_kafka_topic(name: &str) -> bool {
    (1..=249).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Whether only the broker may set this header. Some consumers trim header names or ignore their case.
#[must_use]
pub fn is_reserved_header(name: &str) -> bool {
    name.trim_start().get(..5).is_some_and(|prefix| prefix.eq_ignore_ascii_case("mqtt-"))
}

fn require(key: &'static str, holds: bool, reason: &'static str) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(conflict(key, reason)) }
}

fn invalid(key: &'static str, value: &str, allowed: &'static str) -> ConfigError {
    ConfigError::Name { key: key.into(), value: value.escape_debug().to_string(), allowed }
}
