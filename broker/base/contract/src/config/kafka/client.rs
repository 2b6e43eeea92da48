//! Further settings of the Kafka client: which of them are refused, and why.

use super::super::check::{ConfigError, conflict};
use std::collections::BTreeMap;

const ORDER: &str =
    "the broker sets this property; another value could lose, duplicate or reorder acknowledged messages";
const POSITION: &str = "the broker manages its own offsets; this property could skip or hide records";
const GROUP: &str = "the broker does not join a consumer group";
const TRANSACTION: &str = "the broker manages the transactions that store session state";
const PACKET: &str = "the broker derives this property from limits.maximumPacketBytes";
const TLS: &str = "use kafka.tls, which reloads its files when they change";
const VERIFIED: &str = "without certificate verification, an attacker could read and modify all messages; set \
     kafka.tls.caFile to trust a CA";
const SASL: &str = "use kafka.sasl, which reads secrets from files";
const EVENTS: &str = "the broker depends on its own settings for Kafka client events";
const VERSIONS: &str =
    "the client detects the Kafka version; transactions require a newer version than the fallback";

/// A setting by its full name, or by the beginning of its name if that ends with `.` or `_`.
const REFUSED: &[(&[&str], &str)] = &[
    (&["bootstrap.servers", "metadata.broker.list"], "use kafka.bootstrapServers"),
    (&["client.id"], "the broker sets this property so that Kafka logs and quotas can identify each broker"),
    (&["client.rack"], "use kafka.rack"),
    (&["compression.codec", "compression.type"], "use kafka.compression"),
    (&["security.protocol"], "the broker derives this property from kafka.tls and kafka.sasl"),
    (&["enable.ssl.certificate.verification", "ssl.endpoint.identification.algorithm"], VERIFIED),
    (&["ssl.ca.", "ssl.certificate.", "ssl.key.", "ssl.keystore.", "ssl_", "https.ca."], TLS),
    (&["sasl.", "enable.sasl.oauthbearer.unsecure.jwt"], SASL),
    (&["acks", "request.required.acks", "enable.idempotence", "enable.gapless.guarantee"], ORDER),
    (&["max.in.flight", "max.in.flight.requests.per.connection", "queuing.strategy"], ORDER),
    (&["retries", "message.send.max.retries", "message.timeout.ms", "delivery.timeout.ms"], ORDER),
    (&["socket.max.fails"], "a connection cannot be reused after a request times out"),
    (&["transactional.id", "transaction.timeout.ms"], TRANSACTION),
    (&["isolation.level", "auto.offset.reset", "enable.partition.eof", "check.crcs"], POSITION),
    (&["offset.store.", "topic.blacklist"], POSITION),
    (&["group.", "session.timeout.ms", "heartbeat.interval.ms", "max.poll.interval.ms"], GROUP),
    (&["partition.assignment.strategy", "coordinator.query.interval.ms"], GROUP),
    (&["enable.auto.commit", "auto.commit.", "enable.auto.offset.store"], GROUP),
    (&["message.max.bytes", "receive.message.max.bytes", "fetch.max.bytes"], PACKET),
    (&["queue.buffering.max.messages", "queue.buffering.max.kbytes"], PACKET),
    (
        &["allow.auto.create.topics"],
        "an automatically created topic can lose messages; see kafka.createTopics",
    ),
    (&["api.version.", "broker.version.fallback"], VERSIONS),
    (&["log_level", "log.queue"], "use the environment variable TIDEMILL_LOG"),
    (&["statistics.interval.ms", "enabled_events", "delivery.report.only.error"], EVENTS),
    (&["internal.termination.signal"], EVENTS),
    (&["plugin.library.paths", "ssl.engine."], "loading external code into the broker is not supported"),
    (&["test."], "this property is only for testing the client library"),
];

/// `(name, least, most)` in milliseconds.
const BOUNDS: &[(&str, u32, u32)] = &[
    ("socket.timeout.ms", 3_000, 60_000),
    ("request.timeout.ms", 3_000, 60_000),
    ("socket.connection.setup.timeout.ms", 2_000, 30_000),
    ("reconnect.backoff.ms", 10, 10_000),
    ("reconnect.backoff.max.ms", 10, 10_000),
    ("retry.backoff.ms", 10, 10_000),
    ("retry.backoff.max.ms", 10, 10_000),
    ("topic.metadata.refresh.interval.ms", 1_000, 300_000),
    ("linger.ms", 0, 1_000),
    ("queue.buffering.max.ms", 0, 1_000),
    ("fetch.wait.max.ms", 1, 5_000),
    ("fetch.queue.backoff.ms", 0, 1_000),
    ("fetch.error.backoff.ms", 0, 5_000),
];

/// Refuses settings that would break what the broker promises. Whether a name exists is known to the client library only.
pub(super) fn check(settings: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    for (name, value) in settings {
        let key = || format!("kafka.client.{name}");
        // librdkafka also accepts its topic properties with the prefix `topic.`. Compression is safe under that name.
        let plain = name.strip_prefix("topic.").filter(|plain| !plain.starts_with("compression."));
        let is_named = |listed: &str| is(name, listed) || plain.is_some_and(|plain| is(plain, listed));
        if let Some((_, reason)) = REFUSED.iter().find(|(names, _)| names.iter().copied().any(is_named)) {
            return Err(conflict(key(), reason));
        }
        let Some((_, least, most)) = BOUNDS.iter().find(|(bounded, ..)| is_named(bounded)) else { continue };
        if !value.parse::<u32>().is_ok_and(|value| (*least..=*most).contains(&value)) {
            return Err(ConfigError::Milliseconds {
                key: key(),
                value: value.clone(),
                least: *least,
                most: *most,
            });
        }
    }
    Ok(())
}

fn is(name: &str, refused: &str) -> bool {
    name == refused || (refused.ends_with(['.', '_']) && name.starts_with(refused))
}
