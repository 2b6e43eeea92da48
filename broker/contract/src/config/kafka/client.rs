//! Further settings of the Kafka client: which of them are refused, and why.

use super::super::check::{ConfigError, conflict};
use std::collections::BTreeMap;

const ORDER: &str = "it would lose, repeat or reorder acknowledged messages; the broker sets it itself";
const POSITION: &str =
    "the broker keeps its place in every partition itself; this would skip or hide records";
const GROUP: &str = "the broker joins no consumer group";
const TRANSACTION: &str = "the state of sessions is written in transactions of the broker's own";
const PACKET: &str = "it follows limits.maximumPacketBytes";
const TLS: &str = "use kafka.tls, whose files are read again when they change";
const VERIFIED: &str =
    "whoever answers could read and change all messages; trust an authority with kafka.tls.caFile";
const SASL: &str = "use kafka.sasl, whose secrets are files";
const EVENTS: &str = "the broker relies on the client's events as they are";
const VERSIONS: &str = "Kafka tells its version; transactions need a newer one than this would assume";

/// A setting by its full name, or by the beginning of its name if that ends with `.` or `_`.
const REFUSED: &[(&[&str], &str)] = &[
    (&["bootstrap.servers", "metadata.broker.list"], "use kafka.bootstrapServers"),
    (&["client.id"], "it names the broker, so that Kafka's logs and quotas can tell brokers apart"),
    (&["client.rack"], "use kafka.rack"),
    (&["compression.codec", "compression.type"], "use kafka.compression"),
    (&["security.protocol"], "it follows from kafka.tls and kafka.sasl"),
    (&["enable.ssl.certificate.verification", "ssl.endpoint.identification.algorithm"], VERIFIED),
    (&["ssl.ca.", "ssl.certificate.", "ssl.key.", "ssl.keystore.", "ssl_", "https.ca."], TLS),
    (&["sasl.", "enable.sasl.oauthbearer.unsecure.jwt"], SASL),
    (&["acks", "request.required.acks", "enable.idempotence", "enable.gapless.guarantee"], ORDER),
    (&["max.in.flight", "max.in.flight.requests.per.connection", "queuing.strategy"], ORDER),
    (&["retries", "message.send.max.retries", "message.timeout.ms", "delivery.timeout.ms"], ORDER),
    (&["socket.max.fails"], "a connection that owes an answer cannot be used again"),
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
        "a topic that Kafka makes by itself loses messages; see kafka.createTopics",
    ),
    (&["api.version.", "broker.version.fallback"], VERSIONS),
    (&["log_level", "log.queue"], "use the environment variable TIDEMILL_LOG"),
    (&["statistics.interval.ms", "enabled_events", "delivery.report.only.error"], EVENTS),
    (&["internal.termination.signal"], EVENTS),
    (&["plugin.library.paths", "ssl.engine."], "it would load foreign code into the broker"),
    (&["test."], "it is for tests of the client library"),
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
