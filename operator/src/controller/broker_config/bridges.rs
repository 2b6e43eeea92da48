//! Converts `spec.bridges` to the section `bridges` of the config file.
//!
//! The credentials are copied to the Secret that also has those of stream archives. Pods already mount it as an
//! optional volume. A new Secret therefore restarts no pod, and a missing Secret does not keep a pod from starting.

use super::config_yaml;
use super::kafka::{self, SecretFile};
use super::streams::{ARCHIVES_DIRECTORY, copy_name};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tidemill_contract::bridges::{
    Bridge, BridgeHttp, BridgeKafka, BridgeMqtt, HttpEndpoint, HttpTls, MqttTls,
};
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
    #[error("bridges[{bridge}].mqtt.passwordSecretName: requires username")]
    UsernameMissing { bridge: String },
    #[error("bridges[{bridge}].{section}.{problem}")]
    Login { bridge: String, section: &'static str, problem: &'static str },
    #[error("bridges[{bridge}]: {name:?} is not a valid Secret name")]
    SecretName { bridge: String, name: String },
    #[error("spec.bridges exceeds the size limit of 128 KiB")]
    TooLarge,
    #[error("spec.bridges contains text that cannot be written to the config file")]
    Encoding,
}

/// What brokers get while a new buffer is not released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    PreviousBridges,
    /// No usable previous config exists. The operator does not create or update the brokers.
    NoConfig,
}

/// The result of converting `spec.bridges`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BridgeSetup {
    /// The Secret keys that the spec names, by the name of their copy.
    pub credentials: BTreeMap<String, FileSource>,
    pub rejection: Option<BridgesError>,
    /// Set while the bridges of the spec wait for a new buffer.
    pub fallback: Option<Fallback>,
}

/// Adds the bridges to a valid `config`, unless they are invalid.
pub(crate) fn add_bridges(config: &mut Config, wanted: &[tidemill_crds::Bridge]) -> BridgeSetup {
    let mut setup = BridgeSetup::default();
    if wanted.is_empty() {
        return setup;
    }
    config.bridges = wanted.iter().map(|bridge| convert(bridge.clone(), &mut setup)).collect();
    setup.rejection = setup.rejection.or_else(|| check(config).err());
    if setup.rejection.is_some() {
        config.bridges.clear();
    }
    setup
}

fn convert(bridge: tidemill_crds::Bridge, setup: &mut BridgeSetup) -> Bridge {
    let name = bridge.name;
    Bridge {
        tenant: bridge.tenant,
        kafka: bridge.kafka.map(|target| convert_kafka(target, &name, setup)),
        mqtt: bridge.mqtt.map(|remote| convert_mqtt(remote, &name, setup)),
        schema_registry: bridge
            .schema_registry
            .map(|registry| convert_endpoint(registry, &name, "schemaRegistry", setup)),
        http: bridge.http.map(|tidemill_crds::BridgeHttp { endpoint, headers, batch }| {
            let HttpEndpoint { url, username, password_file, token_file, tls } =
                convert_endpoint(endpoint, &name, "http", setup);
            BridgeHttp { url, username, password_file, token_file, tls, headers, batch }
        }),
        buffer: bridge.buffer,
        exactly_once: bridge.exactly_once,
        create_topics: bridge.create_topics,
        kept_bytes: bridge.kept_bytes,
        when_kept_full: bridge.when_kept_full,
        out: bridge.out,
        inbound: bridge.inbound,
        expect: bridge.expect,
        name,
    }
}

fn convert_kafka(target: tidemill_crds::BridgeKafka, bridge: &str, setup: &mut BridgeSetup) -> BridgeKafka {
    let paths = kafka::secret_files_of(target.tls.as_ref(), target.sasl.as_ref())
        .into_iter()
        .filter_map(|SecretFile { secret, key, file }| {
            Some((file, setup.add_credential(bridge, secret, key)?))
        })
        .collect();
    BridgeKafka {
        bootstrap_servers: target.bootstrap_servers,
        tls: target.tls.map(|_| kafka::tls(&paths)),
        sasl: target.sasl.map(|sasl| kafka::sasl(&sasl, &paths)),
        rack: target.rack,
        compression: target.compression,
        producer: target.producer,
        produce_interval_ms: target.produce_interval_ms,
        client: target.client.into_iter().map(|(name, value)| (name, value.0)).collect(),
    }
}

fn convert_mqtt(remote: tidemill_crds::BridgeMqtt, bridge: &str, setup: &mut BridgeSetup) -> BridgeMqtt {
    if remote.password_secret_name.is_some() && remote.username.is_none() {
        setup.rejection = Some(BridgesError::UsernameMissing { bridge: bridge.to_owned() });
    }
    let mut path = |secret: Option<&str>, key| setup.add_credential(bridge, secret?, key);
    BridgeMqtt {
        url: remote.url,
        client_id: remote.client_id,
        version: remote.version,
        bridge_bit: remote.bridge_bit,
        username: remote.username,
        password_file: path(remote.password_secret_name.as_deref(), kafka::PASSWORD),
        tls: remote.tls.map(|tls| MqttTls {
            ca_file: path(tls.ca_secret_name.as_deref(), kafka::CA),
            certificate_file: path(tls.secret_name.as_deref(), "tls.crt"),
            key_file: path(tls.secret_name.as_deref(), "tls.key"),
            library: tls.library,
            verify_hostname: tls.verify_hostname,
        }),
        keep_alive: remote.keep_alive,
        in_flight: remote.in_flight,
        state_topic: remote.state_topic,
        local_state_topic: remote.local_state_topic,
        on_denied: remote.on_denied,
    }
}

fn convert_endpoint(
    service: tidemill_crds::BridgeEndpoint,
    bridge: &str,
    section: &'static str,
    setup: &mut BridgeSetup,
) -> HttpEndpoint {
    if let Some(problem) = login_problem(&service) {
        setup.rejection = Some(BridgesError::Login { bridge: bridge.to_owned(), section, problem });
    }
    let mut path = |secret: &Option<String>, key| setup.add_credential(bridge, secret.as_ref()?, key);
    HttpEndpoint {
        password_file: path(&service.password_secret_name, kafka::PASSWORD),
        token_file: path(&service.token_secret_name, "token"),
        tls: service.tls.map(|tls| HttpTls {
            ca_file: path(&tls.ca_secret_name, kafka::CA),
            certificate_file: path(&tls.secret_name, "tls.crt"),
            key_file: path(&tls.secret_name, "tls.key"),
        }),
        url: service.url,
        username: service.username,
    }
}

/// The check of the config file would name `passwordFile` or `tokenFile`, which the resource does not have.
fn login_problem(service: &tidemill_crds::BridgeEndpoint) -> Option<&'static str> {
    if service.password_secret_name.is_some() != service.username.is_some() {
        Some("passwordSecretName: a username and a password must be set together")
    } else if service.token_secret_name.is_some() && service.username.is_some() {
        Some("tokenSecretName: cannot be combined with username")
    } else {
        None
    }
}

impl BridgeSetup {
    /// Returns the path of the copy in a pod. Rejects the bridges if the name of the Secret is invalid.
    fn add_credential(&mut self, bridge: &str, secret: &str, key: &str) -> Option<PathBuf> {
        if !is_secret_name(secret) {
            self.rejection =
                Some(BridgesError::SecretName { bridge: bridge.to_owned(), name: secret.to_owned() });
            return None;
        }
        let source =
            FileSource { secret_name: Some(secret.to_owned()), config_map_name: None, key: key.to_owned() };
        let copy = format!("{secret:.64}-{}{COPY_SUFFIX}", copy_name(&source));
        let path = Path::new(ARCHIVES_DIRECTORY).join(&copy);
        self.credentials.insert(copy, source);
        Some(path)
    }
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
