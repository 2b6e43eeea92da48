//! Streams as their owners get them.

use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tidemill_archive::Archive;
use tidemill_contract::config::{Config, Store};
use tidemill_contract::span::ConfigDuration;
use tidemill_contract::streams::{Deliveries, Retention, Stream, StreamKey};
use tidemill_core::stream::entry::Guarantee;
use tidemill_core::stream::rules::{ArchiveRules, KeyRule, Rules};
use tidemill_store::Log;

const ENTRIES_MAX: usize = 10_000;
/// Twice what an entry of a consumer takes, because late acknowledgements may double their number.
const ENTRY_BYTES: usize = 64;
pub const CONSUMERS_MAX: usize = 200_000;
const BLOCK_BYTES: u64 = 1 << 20;
const SEGMENT_BYTES: u64 = 32 << 20;

/// By their ids.
pub type Definitions = BTreeMap<String, Defined>;

#[derive(Clone)]
pub struct Defined {
    pub stream: Arc<Stream>,
    pub archive: Option<Arc<Archive>>,
    pub stage: Stage,
    /// Distinguishes this installation from a copy of its data.
    pub installation: u64,
}

#[derive(Clone)]
pub enum Stage {
    Served(Arc<dyn Log>),
    /// No member captures it any more.
    Deleted,
}

/// A hash of the location of the store. A copy of the data has another location.
#[must_use]
pub fn installation(config: &Config) -> u64 {
    let path = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
    let address = match config.store() {
        Store::Embedded(_) => {
            let directory = config.data.directory.canonicalize().unwrap_or_default();
            json!([config.member, config.membership.namespace, directory.to_string_lossy()])
        }
        Store::Kafka(kafka) => json!(kafka.bootstrap_servers),
        Store::Valkey(valkey) => json!([
            valkey.address,
            valkey.sentinel.as_ref().map(|one| &one.addresses),
            path(&valkey.url_file)
        ]),
        Store::Postgres(postgres) => json!([postgres.address, postgres.database, path(&postgres.url_file)]),
        Store::Hbase(hbase) => json!(hbase.bootstrap_servers),
    };
    let name = config.store().name(config.store_namespace(), &config.cluster.0);
    xxhash_rust::xxh3::xxh3_64(json!([address, name]).to_string().as_bytes())
}

#[must_use]
pub fn key_rule(key: StreamKey) -> KeyRule {
    match key {
        StreamKey::Topic => KeyRule::Topic,
        StreamKey::ClientId => KeyRule::Publisher,
        StreamKey::Level(level) => KeyRule::Level(usize::from(level.get()) - 1),
        StreamKey::None => KeyRule::None,
    }
}

/// The levels of a tenant's topic count from the end of its prefix.
pub(crate) fn key_of(stream: &Stream) -> KeyRule {
    match (key_rule(stream.key), &stream.tenant) {
        (KeyRule::Level(level), Some(_)) => KeyRule::Level(level + tidemill_core::tenant::PREFIX_LEVELS),
        (rule, _) => rule,
    }
}

/// Each partition has its share of the limits in bytes.
#[must_use]
pub fn rules(stream: &Stream, entry_bytes_max: usize) -> Rules {
    let share = |bytes: u64| bytes / u64::from(stream.partitions);
    // Only its bridge removes messages from a buffer.
    let kept = if stream.buffer_of().is_some() { Retention::default() } else { stream.kept() };
    let (hot_bytes, retention_bytes) = (share(stream.hot_bytes), share(kept.bytes.unwrap_or(u64::MAX)));
    Rules {
        key: key_of(stream),
        partitions: stream.partitions,
        guarantee: match stream.deliveries {
            Deliveries::Times(times) => Guarantee::Times(times),
            Deliveries::UntilAcked => Guarantee::UntilAcked,
        },
        attempts_max: stream.max_attempts,
        entries_max: ENTRIES_MAX.min(entry_bytes_max / ENTRY_BYTES),
        consumers_max: CONSUMERS_MAX,
        consumer_expiry_ms: stream.consumer_expiry.ms(),
        retention_ms: kept.time.map_or(u64::MAX, ConfigDuration::ms),
        retention_bytes,
        block_bytes: BLOCK_BYTES.min(hot_bytes.min(retention_bytes) / 8),
        archive: stream.archive.as_ref().map(|_| ArchiveRules {
            hot_ms: stream.hot_for.ms(),
            hot_bytes,
            every_ms: stream.purge_every.ms(),
            segment_bytes: SEGMENT_BYTES,
        }),
    }
}
