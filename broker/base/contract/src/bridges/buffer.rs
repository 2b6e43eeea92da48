//! The buffer of a bridge. It is a stream in the catalog, which a reserved filter marks as a buffer.

use super::Bridge;
use crate::config::{Config, ConfigError, conflict};
use crate::span::ConfigDuration;
use crate::streams::{Catalog, Retention, Stream, StreamKey};
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const NAME_PREFIX: &str = "bridge-";
/// Released brokers reject a catalog with a new field, so a filter marks the stream.
const MARKER_FILTER: &str = "$tidemill/buffer";
const NO_EXPIRY: ConfigDuration = ConfigDuration::from_secs(36_500 * 86_400);

/// Stores outbound messages until the target has acknowledged them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct Buffer {
    /// The size of the unsent messages at which the buffer is full. Each partition has an equal share.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub bytes: u64,
    /// The action when the buffer is full.
    pub when_full: WhenFull,
    /// The number of partitions. One broker sends each partition. It cannot change.
    #[schemars(range(min = 1, max = 64))]
    pub partitions: u16,
    /// The ordering key: `clientId`, `topic`, a topic level such as `level:2`, or `none`. It cannot change.
    #[schemars(length(min = 4, max = 8), regex(pattern = "^(topic|clientId|none|level:[1-9][0-9]?)$"))]
    pub key: StreamKey,
}

/// The action when a buffer is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum WhenFull {
    /// Publishers of matching topics wait.
    Wait,
    /// The oldest messages are dropped and counted.
    DropOldest,
}

/// Writes each buffered message once for consumers with `isolation.level=read_committed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct ExactlyOnce {
    /// An empty Kafka topic. The bridge stores its position as a consumer offset of this topic.
    #[schemars(length(min = 1, max = 249))]
    pub cursor_topic: String,
}

impl Default for Buffer {
    fn default() -> Self {
        Self { bytes: 1 << 30, when_full: WhenFull::Wait, partitions: 1, key: StreamKey::ClientId }
    }
}

impl Default for ExactlyOnce {
    fn default() -> Self {
        Self { cursor_topic: "tidemill-cursors".to_owned() }
    }
}

/// The name of the stream that is the buffer of `bridge`.
#[must_use]
pub fn buffer_name(bridge: &str) -> String {
    format!("{NAME_PREFIX}{bridge}")
}

impl Bridge {
    /// The catalog entry of the buffer, if the bridge has one.
    #[must_use]
    pub fn buffer_stream(&self) -> Option<Stream> {
        let Buffer { bytes, when_full, partitions, key } =
            self.buffer.or_else(|| (self.mqtt.is_some() || self.http.is_some()).then(Buffer::default))?;
        Some(Stream {
            name: buffer_name(&self.name),
            tenant: self.tenant.clone(),
            filters: vec![MARKER_FILTER.to_owned()],
            key,
            partitions,
            hot_bytes: bytes,
            retention: Retention {
                time: Some(NO_EXPIRY),
                bytes: (when_full == WhenFull::DropOldest).then_some(bytes),
            },
            ..Stream::default()
        })
    }

    /// Checks the bridge against the existing streams.
    ///
    /// # Errors
    ///
    /// If the buffer has the name of a stream, or if a fixed property of the buffer would change.
    pub fn check_against(&self, catalog: &Catalog) -> Result<(), ConfigError> {
        catalog
            .get(&buffer_name(&self.name))
            .map_or(Ok(()), |made| self.check_against_stream(&made.definition))
    }

    pub(super) fn check_against_stream(&self, existing: &Stream) -> Result<(), ConfigError> {
        let fixed = "cannot be changed after the buffer is created; add a bridge with another name";
        let (key, reason) = match (self.buffer_stream(), existing.buffer_of()) {
            (Some(_), None) => ("name", "its buffer needs the stream name bridge-<name>, which is in use"),
            (None, Some(_)) => ("buffer", "cannot be removed from a bridge; add a bridge with another name"),
            (Some(wanted), _) if wanted.partitions != existing.partitions => ("buffer.partitions", fixed),
            (Some(wanted), _) if wanted.key != existing.key => ("buffer.key", fixed),
            (Some(wanted), _) if wanted.tenant != existing.tenant => ("tenant", fixed),
            _ => return Ok(()),
        };
        Err(conflict(format!("bridges[{}].{key}", self.name), reason))
    }
}

impl Config {
    /// The catalog entries of all buffers.
    #[must_use]
    pub fn buffer_streams(&self) -> Vec<Stream> {
        self.bridges.iter().filter_map(Bridge::buffer_stream).collect()
    }
}

impl Stream {
    /// The name of the bridge, if this stream is a buffer.
    #[must_use]
    pub fn buffer_of(&self) -> Option<&str> {
        self.name.strip_prefix(NAME_PREFIX).filter(|_| self.filters == [MARKER_FILTER])
    }
}
