//! Converts `spec.bridges` to the section `bridges` of the config file.
//!
//! The credentials are copied to the Secret that also has those of stream archives. Pods already mount it as an
//! optional volume. A new Secret therefore restarts no pod, and a missing Secret does not keep a pod from starting.

use super::config_yaml;
use super::kafka::{self, SecretFile};
use super::streams::{ARCHIVES_DIRECTORY, copy_name};
use std::collections::BTreeMap;
use std::path::Path;
use tidemill_contract::bridges::{Bridge, BridgeKafka};
use tidemill_contract::config::{Config, ConfigError};
use tidemill_contract::yaml::parse_config;
use tidemill_crds::FileSource;

/// A ConfigMap has 1 MiB for the stream catalog and for the config files of all pods.
const BYTES_MAX: usize = 128 << 10;
/// Distinguishes the copies for bridges from those for archives.
pub(crate) const COPY_SUFFIX: &str = "-bridge";

/// Why the brokers do not get `spec.bridges`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BridgesError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{0}")]
    Mapping(String),
    #[error("bridges[{bridge}].kafka: {name:?} is not a valid Secret name")]
    SecretName { bridge: String, name: String },
    #[error("spec.bridges exceeds the size limit of 128 KiB")]
    TooLarge,
    #[error("spec.bridges contains text that cannot be written to the config file")]
    Encoding,
    #[error("the broker image does not support bridges; set spec.image to a newer release")]
    ImageTooOld,
}

/// The result of converting `spec.bridges`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BridgeSetup {
    /// The Secret keys that the spec names, by the name of their copy.
    pub credentials: BTreeMap<String, FileSource>,
    pub rejection: Option<BridgesError>,
}

/// Adds the bridges to a valid `config`, unless they are invalid.
pub(crate) fn add_bridges(config: &mut Config, wanted: &[tidemill_crds::Bridge]) -> BridgeSetup {
    let mut setup = BridgeSetup::default();
    if wanted.is_empty() {
        return setup;
    }
    config.bridges = wanted.iter().map(|bridge| convert(bridge, &mut setup)).collect();
    setup.rejection = setup.rejection.or_else(|| check(config).err());
    if setup.rejection.is_some() {
        config.bridges.clear();
    }
    setup
}

fn convert(bridge: &tidemill_crds::Bridge, setup: &mut BridgeSetup) -> Bridge {
    let tidemill_crds::Bridge { name, kafka: target, create_topics, out, expect } = bridge.clone();
    let mut paths = BTreeMap::new();
    for SecretFile { secret, key, file } in kafka::secret_files_of(target.tls.as_ref(), target.sasl.as_ref())
    {
        if !is_secret_name(secret) {
            setup.rejection =
                Some(BridgesError::SecretName { bridge: name.clone(), name: secret.to_owned() });
            continue;
        }
        let source =
            FileSource { secret_name: Some(secret.to_owned()), config_map_name: None, key: key.to_owned() };
        let copy = format!("{secret:.64}-{}{COPY_SUFFIX}", copy_name(&source));
        paths.insert(file, Path::new(ARCHIVES_DIRECTORY).join(&copy));
        setup.credentials.insert(copy, source);
    }
    let kafka = BridgeKafka {
        bootstrap_servers: target.bootstrap_servers,
        tls: target.tls.map(|_| kafka::tls(&paths)),
        sasl: target.sasl.map(|sasl| kafka::sasl(&sasl, &paths)),
        compression: target.compression.map(kafka::compression),
        client: target.client.into_iter().map(|(name, value)| (name, value.0)).collect(),
    };
    Bridge { name, kafka, create_topics, out, expect }
}

/// A request for a Secret with another name could fail the whole reconcile.
fn is_secret_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

fn check(config: &Config) -> Result<(), BridgesError> {
    config.check()?;
    let text = config_yaml(&Config { bridges: config.bridges.clone(), ..Config::default() });
    if text.len() > BYTES_MAX {
        return Err(BridgesError::TooLarge);
    }
    if !parse_config(&text).is_ok_and(|read| read.bridges == config.bridges) {
        return Err(BridgesError::Encoding);
    }
    tidemill_mapping::check(&config.bridges).map_err(|error| BridgesError::Mapping(error.to_string()))
}
