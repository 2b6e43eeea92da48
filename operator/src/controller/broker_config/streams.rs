//! `spec.streams` as brokers get it. It is not in their config file, so a change restarts none.

use super::DATA_DIRECTORY;
use super::access::Source;
use serde_json::json;
use std::collections::BTreeMap;
use tidemill_contract::config::ConfigError;
use tidemill_contract::streams::{Stream, check_all};
use tidemill_crds::{FileSource, MqttClusterSpec};
use xxhash_rust::xxh3::xxh3_64;

/// The volume with copies of the credentials of all archives. Mounting their own Secrets would restart the brokers for a new
/// one, and take the credentials of a deleted stream away before its archive is emptied. It also has the credentials
/// of bridges.
pub(crate) const ARCHIVES_VOLUME: &str = "archives";
pub(crate) const ARCHIVES_DIRECTORY: &str = "/etc/tidemill-archives";
/// Of all definitions as JSON. A ConfigMap has 1 MiB for two catalogs with their deleted streams.
const BYTES_MAX: usize = 192 << 10;

/// Why `spec.streams` is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamsError {
    #[error("streams[{name}]: {reason}")]
    Stream { name: String, reason: String },
    #[error("spec.streams exceeds the size limit of 192 KiB")]
    TooLarge,
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// The streams of a spec.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WantedStreams {
    pub definitions: Vec<Stream>,
    /// Of their archives, by the name of the stream.
    pub credentials: BTreeMap<String, FileSource>,
}

pub(crate) fn wanted_streams(
    spec: &MqttClusterSpec,
    partitions_max: u16,
) -> Result<WantedStreams, StreamsError> {
    let mut wanted = WantedStreams::default();
    let on_volume = format!("file://{DATA_DIRECTORY}/archive");
    for stream in &spec.streams {
        let wrong = |reason| StreamsError::Stream { name: stream.name.clone(), reason };
        let mut document = json!(stream);
        if let Some(archive) = &stream.archive {
            if archive.url.starts_with("file:") && (spec.embedded.is_none() || archive.url != on_volume) {
                return Err(wrong(format!(
                    "a file:// archive requires embedded and the URL {on_volume}, because other pod directories are not persistent"
                )));
            }
            if let Some(file) = &archive.credentials_file {
                document["archive"]["credentialsFile"] =
                    format!("{ARCHIVES_DIRECTORY}/{}", copy_name(file)).into();
                wanted.credentials.insert(stream.name.clone(), file.clone());
            }
        }
        let definition: Stream =
            serde_json::from_value(document).map_err(|error| wrong(error.to_string()))?;
        if definition.buffer_of().is_some() {
            return Err(wrong("the filter is reserved for the buffers of bridges".to_owned()));
        }
        wanted.definitions.push(definition);
    }
    check_all(&wanted.definitions, partitions_max)?;
    if json!(wanted.definitions).to_string().len() > BYTES_MAX {
        return Err(StreamsError::TooLarge);
    }
    Ok(wanted)
}

/// What the copy of `file` is called in [`ARCHIVES_DIRECTORY`].
pub(crate) fn copy_name(file: &FileSource) -> String {
    let hash = xxh3_64(Source::of(file).path(&file.key).as_os_str().as_encoded_bytes());
    format!("{:.64}-{hash:016x}", file.key)
}
