//! Checks the names and limits of bridges. The crate `tidemill-mapping` checks templates and runs `expect`.

use super::{BRIDGES_MAX, Bridge, InRoute, OutRoute, ROUTES_MAX, RouteSteps, TOPICS_MAX, buffer_name};
use crate::config::{Config, ConfigError, Kafka, conflict, missing};
use crate::names::Topics;
use crate::span::ConfigDuration;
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
            let same_name = self.streams.iter().find(|stream| stream.name == buffer_name(&bridge.name));
            same_name.map_or(Ok(()), |stream| bridge.check_against_stream(stream))?;
        }
        Ok(())
    }

    fn check_bridge(&self, bridge: &Bridge) -> Result<(), ConfigError> {
        require(
            "kafka",
            bridge.kafka.iter().count() + bridge.mqtt.iter().count() + bridge.http.iter().count() == 1,
            "set exactly one of kafka, mqtt and http",
        )?;
        let routes = bridge.out.len() + bridge.inbound.len();
        require("out", (1..=ROUTES_MAX).contains(&routes), "out and in together must have 1 to 64 routes")?;
        check_each("out", &bridge.out, |route| {
            if !is_capturable(&route.filter) {
                let allowed = "a topic filter of up to 256 bytes outside $share, $queue, $stream and $SYS";
                return Err(invalid("filter", &route.filter, allowed));
            }
            let (is_buffered, steps) = (bridge.buffer_stream().is_some(), RouteSteps::from(route));
            require("held", !route.held || is_buffered, "requires buffer")?;
            require("topic", bridge.http.is_some() || !route.topic.is_empty(), "is required")?;
            require(
                "filter",
                is_buffered || !self.is_event_topic(&route.filter),
                "client events require buffer",
            )?;
            steps.check(bridge)?;
            let key = if route.encode.is_some() { "encode" } else { "decode" };
            require(
                key,
                is_buffered || !steps.uses_registry(),
                "a schema from the registry requires buffer",
            )?;
            check_qos(route.qos)
        })?;
        require("keptBytes", bridge.kept_bytes <= Some(1 << 30), "must be at most 1GiB")?;
        check_each("in", &bridge.inbound, |route| {
            let topic = route.filter.as_ref().filter(|_| route.topic == "${topic}").unwrap_or(&route.topic);
            require(
                "topic",
                !self.is_event_topic(&topic.replacen("$$", "$", 1)),
                "$events is reserved for client events",
            )?;
            RouteSteps::from(route).check(bridge)?;
            check_qos(route.qos)
        })?;
        if let Some(registry) = &bridge.schema_registry {
            require("schemaRegistry", bridge.kafka.is_some(), "applies only to Kafka bridges")?;
            registry.check().map_err(|error| error.within("schemaRegistry".to_owned()))?;
        }
        if let Some(buffer) = bridge.buffer {
            require("buffer.bytes", buffer.bytes >= 1 << 20, "must be at least 1048576")?;
            let (value, most) = (buffer.partitions, self.partition_count());
            if !(1..=most).contains(&value) {
                return Err(ConfigError::BufferPartitions { value, most });
            }
        }
        if let Some(http) = &bridge.http {
            http.check().map_err(|error| error.within("http".to_owned()))?;
            return check_http_bridge(bridge);
        }
        let Some(mqtt) = &bridge.mqtt else { return self.check_kafka_bridge(bridge) };
        mqtt.check().map_err(|error| error.within("mqtt".to_owned()))?;
        check_mqtt_bridge(bridge)
    }

    fn is_event_topic(&self, topic: &str) -> bool {
        let mut levels = topic.split('/');
        // A placeholder or a wildcard can select the events of a tenant.
        self.client_events
            && match levels.next() {
                Some("$ts") => {
                    levels.nth(1).is_none_or(|level| level == "$events" || level.contains(['{', '+', '#']))
                }
                first => first == Some("$events"),
            }
    }

    fn check_kafka_bridge(&self, bridge: &Bridge) -> Result<(), ConfigError> {
        let no_address = missing(
            "kafka.bootstrapServers",
            "this broker does not store its messages in Kafka, so the bridge needs an address",
        );
        let mut kafka = bridge.connection(self.kafka.as_ref()).ok_or(no_address)?;
        let limit = kafka.client.remove(super::RECORD_LIMIT_PROPERTY);
        let is_valid = limit.is_none_or(|bytes| bytes.parse::<u32>().is_ok_and(|bytes| bytes >= 1_000));
        require("kafka.client.message.max.bytes", is_valid, "must be a number of at least 1000")?;
        kafka.check()?;
        check_schemes(&kafka)?;
        if let Some(create) = bridge.create_topics {
            require("createTopics.partitions", create.partitions > 0, "must be at least 1")?;
            require(
                "createTopics.replicationFactor",
                create.replication_factor != Some(0),
                "must be at least 1",
            )?;
        }
        check_each("out", &bridge.out, |route| self.check_route(route))?;
        let (written, mut read) = (bridge.topics(), BTreeSet::new());
        require("out", written.len() <= TOPICS_MAX, "a bridge can write at most 64 Kafka topics")?;
        if let Some(exactly_once) = &bridge.exactly_once {
            require("exactlyOnce", bridge.buffer.is_some(), "requires buffer")?;
            self.check_topic("exactlyOnce.cursorTopic", &exactly_once.cursor_topic)?;
        }
        check_each("in", &bridge.inbound, |route| {
            require("filter", route.filter.is_none(), "applies only to MQTT bridges; set from")?;
            let from = route.from.as_ref().ok_or(missing("from", "it names the Kafka topic"))?;
            self.check_topic("from", from)?;
            require("from", !written.contains(from), "a bridge cannot read a Kafka topic that it writes")?;
            require(
                "from",
                read.insert(from.clone()),
                "an earlier route reads the same topic; use a second bridge",
            )?;
            require(
                "group",
                route.group.as_deref().is_none_or(is_kafka_topic),
                "must have 1 to 249 letters, digits, '.', '_' or '-'",
            )?;
            require("rate", route.rate != Some(0), "must be at least 1")?;
            require(
                "expiry",
                route.expiry.is_none_or(|expiry| expiry >= ConfigDuration::from_secs(1)),
                "must be at least 1s",
            )
        })
    }

    fn check_topic(&self, key: &'static str, topic: &str) -> Result<(), ConfigError> {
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
        Ok(())
    }

    fn check_route(&self, route: &OutRoute) -> Result<(), ConfigError> {
        require("qos", route.qos.is_none(), "applies only to MQTT bridges")?;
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
        route.topics().iter().try_for_each(|topic| self.check_topic(key, topic))?;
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
                || [own.log(), own.state(), own.index(), own.retained(), own.backlog()]
                    .iter()
                    .any(|own| own == topic)
        };
        // The default prefix can start with a namespace.
        is_own(topic)
            || (kafka.topic_prefix.is_none() && topic.split_once('.').is_some_and(|(_, rest)| is_own(rest)))
    }
}

/// The Kafka client accepts only its security protocol as the scheme of an address.
fn check_schemes(kafka: &Kafka) -> Result<(), ConfigError> {
    let protocol = match (&kafka.sasl, &kafka.tls) {
        (None, None) => "PLAINTEXT",
        (None, Some(_)) => "SSL",
        (Some(_), None) => "SASL_PLAINTEXT",
        (Some(_), Some(_)) => "SASL_SSL",
    };
    let mut urls = kafka.bootstrap_servers.split(',').filter_map(|server| server.trim().split_once("://"));
    require(
        "kafka.bootstrapServers",
        urls.all(|(scheme, _)| scheme.eq_ignore_ascii_case(protocol)),
        "write host:port without a scheme; kafka.tls and kafka.sasl select the protocol",
    )
}

fn check_http_bridge(bridge: &Bridge) -> Result<(), ConfigError> {
    let reject =
        |(key, is_set): (&'static str, bool)| require(key, !is_set, "does not apply to HTTP bridges");
    [
        ("in", !bridge.inbound.is_empty()),
        ("createTopics", bridge.create_topics.is_some()),
        ("exactlyOnce", bridge.exactly_once.is_some()),
    ]
    .into_iter()
    .try_for_each(reject)?;
    check_each("out", &bridge.out, |OutRoute { topic, allowed, key, headers, tombstones, qos, .. }| {
        super::http::check_headers(headers)?;
        [
            ("topic", !topic.is_empty()),
            ("allowed", !allowed.is_empty()),
            ("key", key.is_some()),
            ("tombstones", *tombstones),
            ("qos", qos.is_some()),
        ]
        .into_iter()
        .try_for_each(reject)
    })
}

fn check_mqtt_bridge(bridge: &Bridge) -> Result<(), ConfigError> {
    let reject = |keys: &[(&'static str, bool)]| {
        keys.iter().try_for_each(|(key, is_set)| require(key, !is_set, "applies only to Kafka bridges"))
    };
    reject(&[
        ("createTopics", bridge.create_topics.is_some()),
        ("exactlyOnce", bridge.exactly_once.is_some()),
        ("buffer.partitions", bridge.buffer.is_some_and(|buffer| buffer.partitions > 1)),
    ])?;
    check_each("out", &bridge.out, |OutRoute { key, headers, tombstones, .. }| {
        reject(&[("key", key.is_some()), ("headers", !headers.is_empty()), ("tombstones", *tombstones)])
    })?;
    check_each(
        "in",
        &bridge.inbound,
        |InRoute { from, filter, retain, start, expiry, group, rate, .. }| {
            reject(&[
                ("from", from.is_some()),
                ("retain", *retain),
                ("start", start.is_some()),
                ("expiry", expiry.is_some()),
                ("group", group.is_some()),
                ("rate", rate.is_some()),
            ])?;
            let filter = filter.as_ref().ok_or(missing("filter", "it selects the remote topics"))?;
            if is_capturable(filter.strip_prefix("$SYS/").unwrap_or(filter)) {
                return Ok(());
            }
            Err(invalid(
                "filter",
                filter,
                "a topic filter of up to 256 bytes outside $share, $queue and $stream",
            ))
        },
    )
}

fn check_each<T>(
    key: &str,
    routes: &[T],
    mut check: impl FnMut(&T) -> Result<(), ConfigError>,
) -> Result<(), ConfigError> {
    routes
        .iter()
        .enumerate()
        .try_for_each(|(index, route)| check(route).map_err(|error| error.within(format!("{key}[{index}]"))))
}

fn check_qos(qos: Option<u8>) -> Result<(), ConfigError> {
    require("qos", qos <= Some(1), "must be 0 or 1")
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

/// Whether the first level of a topic or filter has a meaning for the broker. A route must not publish there.
#[must_use]
pub fn is_broker_topic(topic: &str) -> bool {
    let first = topic.split('/').next().unwrap_or_default();
    ["$SYS", "$dead", "$queue", "$share", "$stream", "$tidemill"].contains(&first)
}

pub(super) fn require(key: &'static str, holds: bool, reason: &'static str) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(conflict(key, reason)) }
}

pub(super) fn invalid(key: &'static str, value: &str, allowed: &'static str) -> ConfigError {
    ConfigError::Name { key: key.into(), value: value.escape_debug().to_string(), allowed }
}
