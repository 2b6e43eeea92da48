//! The definition of a stream: the same in the config file, in `spec.streams` and in the admin API.

mod archive;
mod catalog;
mod words;

pub use archive::{Location, Scheme, StreamArchive};
pub use catalog::{Catalog, MadeStream};
pub use words::{Deliveries, StreamKey};

use crate::config::{ConfigError, DNS_NAME, conflict, invalid_name};
use crate::span::ConfigDuration;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Each has a topic in Kafka, or a thread and open files.
pub const STREAMS_MAX: usize = 256;
/// The longest time that a consumer may have a message, or put it off.
pub const VISIBILITY_MAX: ConfigDuration = ConfigDuration::from_secs(12 * 3_600);
const FILTERS_MAX: usize = 64;
const FILTER_BYTES_MAX: usize = 256;
const DAY_SECS: u32 = 86_400;

/// The definition of a stream: a queue that stores the messages that match its topic filters.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
// Responses also use this schema, so it must allow the fields of later releases. `skip_serializing_if` keeps
// the empty defaults of `name` and `filters` out of the schema, because they are not valid values.
#[schemars(!deny_unknown_fields, extend("required" = ["filters"]))]
pub struct Stream {
    /// The name of the stream: 1 to 63 characters from `a-z`, `0-9` and `-`.
    #[schemars(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The isolated tenant whose topics the filters match. It cannot change.
    pub tenant: Option<String>,
    /// The topic filters of the messages to store. A stream has 1 to 64 filters.
    #[schemars(skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The ordering key: `topic`, `clientId`, a topic level such as `level:2`, or `none`. Messages with the
    /// same key stay in order. The key cannot change.
    pub key: StreamKey,
    /// The number of partitions, up to the partition count of the session message log. It cannot change.
    pub partitions: u16,
    /// The delivery guarantee of messages that do not specify one.
    pub deliveries: Deliveries,
    /// The number of deliveries after which an unacknowledged `untilAcked` message becomes a dead letter.
    pub max_attempts: u16,
    /// The time that a consumer has to acknowledge a message. A receive request can override it.
    pub visibility_timeout: ConfigDuration,
    /// A consumer is deleted this long after its last request.
    pub consumer_expiry: ConfigDuration,
    /// The age at which messages move to the archive.
    pub hot_for: ConfigDuration,
    /// The size of the message log in bytes above which the oldest messages move to the archive, regardless
    /// of their age.
    #[serde(deserialize_with = "units::bytes")]
    pub hot_bytes: u64,
    /// The interval at which the broker archives old messages that do not fill an archive segment.
    pub purge_every: ConfigDuration,
    /// The retention limits for the message log and the archive together.
    pub retention: Retention,
    /// The location of the archive. Without an archive, messages stay in the message log.
    pub archive: Option<StreamArchive>,
}

/// The retention limits of a stream. The broker deletes the oldest messages when either limit is exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(inline, !deny_unknown_fields)]
pub struct Retention {
    /// The maximum age of messages. The default is `7d`, or no limit with an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<ConfigDuration>,
    /// The maximum size of the stream in bytes. The default is `hotBytes`, or no limit with an archive.
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

impl Default for Stream {
    fn default() -> Self {
        Self {
            name: String::new(),
            tenant: None,
            filters: Vec::new(),
            key: StreamKey::Topic,
            partitions: 1,
            deliveries: Deliveries::UntilAcked,
            max_attempts: 20,
            visibility_timeout: ConfigDuration::from_secs(30),
            consumer_expiry: ConfigDuration::from_secs(7 * DAY_SECS),
            hot_for: ConfigDuration::from_secs(DAY_SECS),
            hot_bytes: 10 << 30,
            purge_every: ConfigDuration::from_secs(6 * 3_600),
            retention: Retention::default(),
            archive: None,
        }
    }
}

impl Stream {
    /// The retention with its defaults; `None` is no limit.
    #[must_use]
    pub fn kept(&self) -> Retention {
        let Retention { time, bytes } = self.retention;
        if self.archive.is_some() {
            return self.retention;
        }
        Retention {
            time: time.or(Some(ConfigDuration::from_secs(7 * DAY_SECS))),
            bytes: bytes.or(Some(self.hot_bytes)),
        }
    }

    fn check(&self, partitions_max: u16) -> Result<(), ConfigError> {
        if !is_stream_name(&self.name) {
            return Err(invalid_name("streams[].name", &self.name, DNS_NAME));
        }
        if let Some(filter) = self.filters.iter().find(|filter| !is_capturable(filter)) {
            let allowed = "a topic filter of up to 256 bytes outside $share, $queue, $stream and $SYS";
            return Err(invalid_name(self.key_of("filters"), filter, allowed));
        }
        let second = ConfigDuration::from_secs(1);
        let rules = [
            ("filters", (1..=FILTERS_MAX).contains(&self.filters.len()), "must have 1 to 64 topic filters"),
            (
                "partitions",
                (1..=partitions_max).contains(&self.partitions),
                "must be at least 1 and at most the partition count of the session message log",
            ),
            (
                "tenant",
                self.tenant.as_deref().is_none_or(is_stream_name),
                "must be the name of an isolated tenant",
            ),
            (
                "filters",
                self.tenant.is_none() || self.filters.iter().all(|filter| filter.split('/').count() <= 126),
                "must have at most 126 levels",
            ),
            ("maxAttempts", self.max_attempts > 0, "must be at least 1"),
            (
                "visibilityTimeout",
                self.visibility_timeout.ms() > 0 && self.visibility_timeout <= VISIBILITY_MAX,
                "must be 1ms to 12h",
            ),
            ("consumerExpiry", self.consumer_expiry >= second, "must be at least 1s"),
            ("hotBytes", self.hot_bytes >= 1 << 20, "must be at least 1048576"),
            ("purgeEvery", self.purge_every >= second, "must be at least 1s"),
            ("retention.time", self.retention.time.is_none_or(|time| time >= second), "must be at least 1s"),
            (
                "retention.bytes",
                self.retention.bytes.is_none_or(|bytes| bytes >= 1 << 20),
                "must be at least 1048576",
            ),
        ];
        self.hold(rules)?;
        self.archive.as_ref().map_or(Ok(()), |archive| self.hold(archive.rules()))
    }

    /// Each rule is a key, whether it holds, and what it asks for.
    fn hold(
        &self,
        rules: impl IntoIterator<Item = (&'static str, bool, &'static str)>,
    ) -> Result<(), ConfigError> {
        let broken = rules.into_iter().find(|(_, holds, _)| !holds);
        broken.map_or(Ok(()), |(key, _, reason)| Err(conflict(self.key_of(key), reason)))
    }

    fn key_of(&self, key: &str) -> String {
        format!("streams[{}].{key}", self.name)
    }
}

/// Checks streams for a cluster with `partitions_max` partitions.
///
/// # Errors
///
/// The first [`ConfigError`].
pub fn check_all<'a>(
    streams: impl IntoIterator<Item = &'a Stream>,
    partitions_max: u16,
) -> Result<(), ConfigError> {
    let mut names = std::collections::BTreeSet::new();
    for stream in streams {
        stream.check(partitions_max)?;
        stream.hold([
            ("name", names.insert(&stream.name), "duplicate stream name"),
            ("name", names.len() <= STREAMS_MAX, "at most 256 streams are allowed"),
        ])?;
    }
    Ok(())
}

/// Such a name can be a folder and a part of a topic's name as it is.
#[must_use]
pub fn is_stream_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && name.trim_matches('-') == name && name.bytes().all(is_allowed)
}

pub(crate) fn is_capturable(filter: &str) -> bool {
    let first = filter.split('/').next().unwrap_or_default();
    let is_level = |(from_end, level): (usize, &str)| {
        from_end < 128
            && (level == "+" || (level == "#" && from_end == 0) || !level.contains(['+', '#', '\0']))
    };
    (1..=FILTER_BYTES_MAX).contains(&filter.len())
        && !["$share", "$queue", "$stream", "$SYS"].contains(&first)
        && filter.rsplit('/').enumerate().all(is_level)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(more: &str) -> Stream {
        serde_saphyr::from_str(&format!("{{name: chat, {more}}}")).unwrap()
    }

    #[test]
    fn a_wrong_definition_is_refused_by_its_key() {
        for (more, key) in [
            ("filters: []", "filters"),
            ("filters: ['a/#/b']", "filters"),
            ("filters: [a+]", "filters"),
            ("filters: [$stream/a]", "filters"),
            ("filters: [a], partitions: 5", "partitions"),
            ("filters: [a], retention: {time: 0s}", "retention.time"),
            ("filters: [a], visibilityTimeout: 13h", "visibilityTimeout"),
        ] {
            let refused = check_all([&stream(more)], 4).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("streams[chat].{key}")), "{refused}");
        }
        let good = stream("filters: ['+/a/#', '$dead/#'], key: 'level:2', deliveries: 3");
        assert_eq!((check_all([&good], 1).is_ok(), check_all([&good, &good], 1).is_ok()), (true, false));
    }

    #[test]
    fn a_stream_that_is_made_again_has_another_id_and_may_have_another_key() {
        let (first, second) = ([stream("filters: [a]")], [stream("filters: [a], key: none")]);
        let made = Catalog::default().changed_to(&first, 0).unwrap();
        assert_eq!(made.changed_to(&first, 9).as_ref(), Ok(&made));
        assert!(made.changed_to(&second, 0).is_err());

        let again = made.changed_to(&[], 0).unwrap().changed_to(&second, 7).unwrap();

        assert_eq!([again.deleted[0].id(), again.streams[0].id()], ["chat", "chat.7"]);
    }
}
