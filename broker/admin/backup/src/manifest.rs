//! The JSON files of a backup. `docs/internals/formats.md` describes the format.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidemill_contract::admin::backups::{Backup, BackupCounts, BackupState};
use tidemill_contract::config::Config;
use tidemill_contract::streams::Stream;
use tidemill_runtime::clock::calendar_ms;
use tidemill_runtime::random::random_u64;
use tidemill_streams::http::moment::rfc_3339;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const MANIFEST: &str = "manifest.json";
/// Both versions have the same layout. Version 2 can contain records of storage format 4, which 0.3.0 cannot read.
const VERSION: u64 = 2;
/// A file can contain one message of the largest MQTT size.
const FILE_BYTES_MAX: u64 = 512 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// The source has a storage format below 4. The backup then gets version 1, so that 0.3.0 can import it.
    #[serde(skip)]
    pub(crate) has_older_source: bool,
    pub(crate) id: Name,
    /// Identifies the installation. Only that installation deletes the backup.
    pub(crate) source: Name,
    pub(crate) cluster: String,
    pub(crate) store: String,
    /// Changes when the store is recreated. The backups of a new, empty store do not replace those of a lost one.
    pub(crate) store_id: Option<String>,
    pub(crate) is_final: bool,
    pub(crate) start_ms: u64,
    pub(crate) partitions: u16,
    pub(crate) limits: Limits,
    pub(crate) parts: Vec<Part>,
}

/// The limits of a config that stored messages can exceed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Limits {
    pub(crate) packet_bytes: u64,
    pub(crate) queue_messages: u64,
    pub(crate) queue_bytes: u64,
    pub(crate) queue_age_secs: u64,
}

/// The result of one export step. Its file contains a list of [`Section`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Part {
    pub(crate) file: File,
    pub(crate) counts: BackupCounts,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Section {
    pub(crate) subject: Subject,
    pub(crate) state: Vec<File>,
    pub(crate) messages: Vec<File>,
    pub(crate) segments: Vec<File>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub(crate) enum Subject {
    Queues {
        partition: u16,
    },
    Stream {
        partition: u16,
        definition: Box<Stream>,
    },
    /// The positions of inbound Kafka routes.
    Positions,
    Retained,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct File {
    pub(crate) name: Name,
    pub(crate) bytes: u64,
    pub(crate) checksum: String,
}

/// One component of a path, so it cannot leave its directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Name(pub(crate) String);

impl TryFrom<String> for Name {
    type Error = anyhow::Error;

    fn try_from(name: String) -> Result<Self> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        ensure!(
            is_plain && !name.starts_with('.') && (1..=255).contains(&name.len()),
            "{name:?} is not a plain file name"
        );
        Ok(Self(name))
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> String {
    format!("{:016x}", xxh3_64(bytes))
}

/// The directory with the archive segments of all online backups of `source`.
pub(crate) fn segment_directory(source: &Name) -> String {
    format!("segments-{}", source.0)
}

impl File {
    pub(crate) fn check_size(&self) -> Result<()> {
        ensure!(self.bytes <= FILE_BYTES_MAX, "{} exceeds the size limit of 512 MiB", self.name.0);
        Ok(())
    }
}

impl Limits {
    pub(crate) fn of(config: &Config) -> Self {
        let queue = &config.sessions.queue;
        // JSON tools keep integers up to this size.
        let exact = |limit: u64| limit.min(1 << 53);
        Self {
            packet_bytes: config.maximum_packet_bytes().into(),
            queue_messages: exact(queue.messages),
            queue_bytes: exact(queue.bytes),
            queue_age_secs: queue.age_secs.unwrap_or(u32::MAX).into(),
        }
    }
}

impl Manifest {
    /// A final export has no `source`. It gets a random one, so no schedule deletes it.
    pub(crate) fn new(config: &Config, source: Option<Name>) -> Self {
        let (start_ms, is_final) = (calendar_ms(), source.is_none());
        let source = source.unwrap_or_else(|| Name(format!("{:08x}", random_u64() >> 32)));
        let time = jiff::Timestamp::from_millisecond(start_ms.cast_signed()).unwrap_or_default();
        Self {
            has_older_source: false,
            id: Name(format!("{}-{}", time.strftime("%Y%m%dT%H%M%S%.3fZ"), source.0)),
            source,
            cluster: config.cluster.0.clone(),
            store: config.store().kind().to_owned(),
            store_id: None,
            is_final,
            start_ms,
            partitions: config.partition_count(),
            limits: Limits::of(config),
            parts: Vec::new(),
        }
    }

    pub(crate) fn summary(&self, url: String, state: BackupState) -> Backup {
        let mut counts = BackupCounts::default();
        self.parts.iter().for_each(|part| counts.add(part.counts));
        Backup {
            id: self.id.0.clone(),
            url,
            state,
            is_final: self.is_final,
            cluster: self.cluster.clone(),
            start_time: rfc_3339(self.start_ms),
            counts,
            problems: self.parts.iter().flat_map(|part| part.warnings.clone()).collect(),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let (mut backup, version) = (json!(self), if self.has_older_source { 1 } else { VERSION });
        format!(
            "{:#}\n",
            json!({"version": version, "checksum": canonical_checksum(&mut backup), "backup": backup})
        )
        .into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let mut document: Value = serde_json::from_slice(bytes).context("it is not JSON in UTF-8")?;
        let version = document["version"].as_u64().context("it has no integer format version")?;
        ensure!(
            (1..=VERSION).contains(&version),
            "it has format version {version}, and this release reads versions 1 to {VERSION}; use a newer release"
        );
        let mut backup = document["backup"].take();
        ensure!(
            document["checksum"] == canonical_checksum(&mut backup),
            "its checksum is wrong, so it is corrupt or was edited"
        );
        Ok(Self { has_older_source: version < VERSION, ..serde_json::from_value(backup)? })
    }
}

fn canonical_checksum(document: &mut Value) -> String {
    document.sort_all_objects();
    checksum(document.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_depends_on_the_source_and_only_known_versions_are_read() {
        let older = Manifest { has_older_source: true, ..Manifest::new(&Config::default(), None) };
        assert_eq!(serde_json::from_slice::<Value>(&older.encode()).unwrap()["version"], 1);
        let mut document: Value =
            serde_json::from_slice(&Manifest::new(&Config::default(), None).encode()).unwrap();
        assert_eq!(document["version"], 2);

        let is_read = [0, 1, 2, 3].map(|version| {
            document["version"] = version.into();
            Manifest::decode(document.to_string().as_bytes()).is_ok()
        });

        assert_eq!(is_read, [false, true, true, false]);
    }

    #[test]
    fn a_manifest_cannot_name_a_file_outside_its_directory() {
        for (name, is_valid) in [
            ("a-1.chunk", true),
            ("../a", false),
            ("/etc/passwd", false),
            ("..", false),
            ("a\\b", false),
            ("", false),
        ] {
            let file = File { name: Name(name.to_owned()), bytes: 1, checksum: String::new() };
            let parts = vec![Part { file, counts: BackupCounts::default(), warnings: Vec::new() }];
            let new = || Manifest::new(&Config::default(), None);
            for manifest in [Manifest { parts, ..new() }, Manifest { source: Name(name.to_owned()), ..new() }]
            {
                assert_eq!(Manifest::decode(&manifest.encode()).is_ok(), is_valid, "{name}");
            }
        }
    }
}
