//! The section `kafka` of the config file.

mod client;

use super::check::{ConfigError, conflict, invalid_name, is_host_and_port, missing, range};
use super::{default_partitions, is_default, plain_bool};
use crate::network::names_this_machine;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Kafka as the log and the state.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Kafka {
    /// `host:port,host:port`.
    pub bootstrap_servers: String,
    /// Encrypts the connections. Without it they are plain text.
    pub tls: Option<KafkaTls>,
    /// Proves to Kafka who the broker is. Without it only a client certificate does, if there is one.
    pub sasl: Option<KafkaSasl>,
    /// Where this broker is, as in `broker.rack` of Kafka: it then reads from a replica near it. Default: `TIDEMILL_ZONE`.
    pub rack: Option<String>,
    /// How the records of messages are compressed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compression: Compression,
    /// The client that writes records outside of transactions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub producer: KafkaProducer,
    /// The minimum time between two requests of the native producer on a busy connection, 0 to 1000. Default: 2.
    #[serde(default, deserialize_with = "units::ms")]
    pub produce_interval_ms: Option<u32>,
    /// Further settings of the Kafka client, librdkafka, by its names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub client: BTreeMap<String, String>,
    /// Prefix of the topics. Default: `<namespace>.<cluster>`, or `<cluster>` without Kubernetes.
    pub topic_prefix: Option<String>,
    /// Partitions of every topic, 1 to 64. Cannot change later.
    #[serde(default = "default_partitions")]
    pub partitions: u16,
    /// Partition groups, 1 to `partitions`. Default: 16, or `partitions` if that is less.
    pub partition_groups: Option<u16>,
    /// Replicas of every topic. With 1 a power failure of a Kafka broker can lose acknowledged messages.
    #[serde(default = "default_replication_factor")]
    pub replication_factor: i16,
    /// `min.insync.replicas` of every topic.
    #[serde(default = "default_min_in_sync_replicas")]
    pub min_in_sync_replicas: i16,
    /// The broker creates missing topics. In an `MqttCluster` the operator does that.
    #[serde(default, deserialize_with = "plain_bool")]
    pub create_topics: bool,
}

/// TLS to Kafka. The name of the host is always verified. Changed files are used without a restart.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct KafkaTls {
    /// Certificates of the authorities that are trusted, PEM. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// Client certificate with its chain, PEM. Comes with `keyFile`.
    pub certificate_file: Option<PathBuf>,
    /// Private key of the client certificate, PEM.
    pub key_file: Option<PathBuf>,
    /// Password of an encrypted private key.
    pub key_password_file: Option<PathBuf>,
}

/// SASL. Changed files are used without a restart.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KafkaSasl {
    /// How the broker proves who it is.
    pub mechanism: SaslMechanism,
    /// Allows `PLAIN` and `OAUTHBEARER` without TLS to a Kafka on another machine.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub allow_plaintext: bool,
    /// With a password. Give either this or `usernameFile`.
    pub username: Option<String>,
    /// File with the name, if it changes together with the password.
    pub username_file: Option<PathBuf>,
    /// File with the password.
    pub password_file: Option<PathBuf>,
    /// With `OAUTHBEARER`: the address that gives tokens for client credentials.
    pub token_endpoint: Option<String>,
    /// Who the tokens are for.
    pub client_id: Option<String>,
    /// File with the secret of `clientId`.
    pub client_secret_file: Option<PathBuf>,
    /// What the tokens are asked for. Default: what the server gives by itself.
    pub scope: Option<String>,
    /// Certificates of the authorities that are trusted at `tokenEndpoint`, PEM. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// With `OAUTHBEARER`: SASL extensions, such as `logicalCluster` and `identityPoolId` for Confluent Cloud.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extensions: BTreeMap<String, String>,
    /// With `AWS_MSK_IAM`: the AWS region of the MSK cluster.
    pub region: Option<String>,
    /// With `AWS_MSK_IAM`: a file with an access key. Default: environment variables, or the role of the pod or machine.
    pub credentials_file: Option<PathBuf>,
}

/// SASL mechanism for connections to Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SaslMechanism {
    /// Sends the password in clear text. Use it with `tls`.
    #[serde(rename = "PLAIN")]
    Plain,
    /// Challenge-response authentication with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Challenge-response authentication with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// Tokens from an OAuth 2.0 server.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
    /// IAM access control of Amazon MSK.
    #[serde(rename = "AWS_MSK_IAM")]
    AwsMskIam,
}

/// Compression of the records that brokers produce: `none`, `gzip`, `snappy`, `lz4` or `zstd`. Default: `none`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// Costs no time.
    #[default]
    None,
    /// Small and slow.
    Gzip,
    /// Fast.
    Snappy,
    /// Fast.
    Lz4,
    /// Small, and faster than `gzip`.
    Zstd,
}

/// The client that writes records outside of transactions: `native` or `librdkafka`. Default: `native`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KafkaProducer {
    /// Sends all partitions of a leader in one request.
    #[default]
    Native,
    /// Sends one request for each partition.
    Librdkafka,
}

/// Default of `replicationFactor`.
#[must_use]
pub fn default_replication_factor() -> i16 {
    3
}
/// Default of `minInSyncReplicas`.
#[must_use]
pub fn default_min_in_sync_replicas() -> i16 {
    2
}

impl SaslMechanism {
    /// As Kafka and librdkafka call it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer | Self::AwsMskIam => "OAUTHBEARER",
        }
    }
}

impl Compression {
    /// As Kafka and librdkafka call it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl KafkaProducer {
    /// The value of `kafka.producer`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Librdkafka => "librdkafka",
        }
    }
}

impl Kafka {
    /// The section with this address and defaults.
    #[must_use]
    pub fn at(bootstrap_servers: impl Into<String>) -> Self {
        Self {
            bootstrap_servers: bootstrap_servers.into(),
            tls: None,
            sasl: None,
            rack: None,
            compression: Compression::default(),
            producer: KafkaProducer::default(),
            produce_interval_ms: None,
            client: BTreeMap::new(),
            topic_prefix: None,
            partitions: default_partitions(),
            partition_groups: None,
            replication_factor: default_replication_factor(),
            min_in_sync_replicas: default_min_in_sync_replicas(),
            create_topics: false,
        }
    }

    /// Whether a password or token can be read on its way to Kafka, or to the broker.
    #[must_use]
    pub fn sends_secrets_openly(&self) -> bool {
        let Some(sasl) = &self.sasl else { return false };
        match sasl.mechanism {
            SaslMechanism::Plain | SaslMechanism::AwsMskIam => self.tls.is_none(),
            SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => false,
            SaslMechanism::OAuthBearer => {
                let endpoint = sasl.token_endpoint.as_deref().unwrap_or_default();
                self.tls.is_none() || endpoint.starts_with("http:")
            }
        }
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.bootstrap_servers.trim().is_empty() {
            return Err(missing("kafka.bootstrapServers", "set it to the addresses of the Kafka brokers"));
        }
        if !self.bootstrap_servers.split(',').all(is_host_and_port) {
            return Err(invalid_name(
                "kafka.bootstrapServers",
                &self.bootstrap_servers,
                "host:port,host:port",
            ));
        }
        if let Some(prefix) = self.topic_prefix.as_deref().filter(|prefix| !is_topic_prefix(prefix)) {
            return Err(invalid_name(
                "kafka.topicPrefix",
                prefix,
                "at most 240 letters, digits, '.', '_' or '-', because it is part of Kafka topic names",
            ));
        }
        self.check_replicas()?;
        self.check_producer()?;
        if let Some(tls) = &self.tls {
            tls.check()?;
        }
        if let Some(sasl) = &self.sasl {
            sasl.check()?;
            if sasl.mechanism == SaslMechanism::AwsMskIam && self.tls.is_none() {
                return Err(missing("kafka.tls", "AWS_MSK_IAM requires TLS; add tls: {}"));
            }
            let sends_secret = matches!(sasl.mechanism, SaslMechanism::Plain | SaslMechanism::OAuthBearer);
            let is_local = self.bootstrap_servers.split(',').map(str::trim).all(names_this_machine);
            if sends_secret && self.tls.is_none() && !is_local && !sasl.allow_plaintext {
                let reason = "PLAIN and OAUTHBEARER do not encrypt the password or token; \
                              add tls: {}, or set kafka.sasl.allowPlaintext: true";
                return Err(missing("kafka.tls", reason));
            }
        }
        if self.rack.as_deref().is_some_and(|rack| rack.trim().is_empty()) {
            return Err(conflict(
                "kafka.rack",
                "must not be empty; remove it, or set it to a broker.rack value of the Kafka cluster",
            ));
        }
        client::check(&self.client)
    }

    fn check_producer(&self) -> Result<(), ConfigError> {
        const KEY: &str = "kafka.produceIntervalMs";
        let Some(interval) = self.produce_interval_ms else { return Ok(()) };
        if self.producer == KafkaProducer::Librdkafka {
            return Err(conflict(KEY, "is not used with kafka.producer: librdkafka; remove it"));
        }
        range(KEY, u64::from(interval), 0..=1000, "0 to 1000")
    }

    fn check_replicas(&self) -> Result<(), ConfigError> {
        let (replicas, in_sync) = (self.replication_factor, self.min_in_sync_replicas);
        for (key, value) in [("kafka.replicationFactor", replicas), ("kafka.minInSyncReplicas", in_sync)] {
            if value < 1 {
                return Err(conflict(key, "must be at least 1"));
            }
        }
        if in_sync > replicas {
            let reason = "must not exceed kafka.replicationFactor, or Kafka would reject every write";
            return Err(conflict("kafka.minInSyncReplicas", reason));
        }
        Ok(())
    }
}

impl KafkaTls {
    fn check(&self) -> Result<(), ConfigError> {
        check_paths(&[
            ("kafka.tls.caFile", self.ca_file.as_deref()),
            ("kafka.tls.certificateFile", self.certificate_file.as_deref()),
            ("kafka.tls.keyFile", self.key_file.as_deref()),
            ("kafka.tls.keyPasswordFile", self.key_password_file.as_deref()),
        ])?;
        match (&self.certificate_file, &self.key_file, &self.key_password_file) {
            (Some(_), None, _) => {
                Err(missing("kafka.tls.keyFile", "kafka.tls.certificateFile requires a private key"))
            }
            (None, Some(_), _) => {
                Err(missing("kafka.tls.certificateFile", "kafka.tls.keyFile requires a certificate"))
            }
            (None, None, Some(_)) => {
                Err(missing("kafka.tls.keyFile", "kafka.tls.keyPasswordFile requires a private key"))
            }
            (Some(_), Some(_), _) | (None, None, None) => Ok(()),
        }
    }
}

impl KafkaSasl {
    fn check(&self) -> Result<(), ConfigError> {
        check_paths(&[
            ("kafka.sasl.usernameFile", self.username_file.as_deref()),
            ("kafka.sasl.passwordFile", self.password_file.as_deref()),
            ("kafka.sasl.clientSecretFile", self.client_secret_file.as_deref()),
            ("kafka.sasl.caFile", self.ca_file.as_deref()),
            ("kafka.sasl.credentialsFile", self.credentials_file.as_deref()),
        ])?;
        let for_password = [
            ("kafka.sasl.username", self.username.is_some()),
            ("kafka.sasl.usernameFile", self.username_file.is_some()),
            ("kafka.sasl.passwordFile", self.password_file.is_some()),
        ];
        let for_token = [
            ("kafka.sasl.tokenEndpoint", self.token_endpoint.is_some()),
            ("kafka.sasl.clientId", self.client_id.is_some()),
            ("kafka.sasl.clientSecretFile", self.client_secret_file.is_some()),
            ("kafka.sasl.scope", self.scope.is_some()),
            ("kafka.sasl.caFile", self.ca_file.is_some()),
            ("kafka.sasl.extensions", !self.extensions.is_empty()),
        ];
        let for_aws = [
            ("kafka.sasl.region", self.region.is_some()),
            ("kafka.sasl.credentialsFile", self.credentials_file.is_some()),
        ];
        let given =
            |keys: &[(&'static str, bool)]| keys.iter().find(|(_, given)| *given).map(|(key, _)| *key);
        if self.mechanism == SaslMechanism::AwsMskIam {
            return match given(&for_password).or(given(&for_token)) {
                Some(key) => Err(conflict(key, "is not used with AWS_MSK_IAM; remove it")),
                None => check_region(self.region.as_deref()),
            };
        }
        if let Some(key) = given(&for_aws) {
            return Err(conflict(key, "requires kafka.sasl.mechanism: AWS_MSK_IAM"));
        }
        if self.mechanism == SaslMechanism::OAuthBearer {
            if let Some(key) = given(&for_password) {
                return Err(conflict(
                    key,
                    "is not used with OAUTHBEARER; set kafka.sasl.clientId and kafka.sasl.clientSecretFile instead",
                ));
            }
            return self.check_token_source(&for_token);
        }
        if let Some(key) = given(&for_token) {
            return Err(conflict(key, "requires kafka.sasl.mechanism: OAUTHBEARER"));
        }
        match (self.username.as_deref(), &self.username_file) {
            (Some(_), Some(_)) => {
                Err(conflict("kafka.sasl.usernameFile", "cannot be combined with kafka.sasl.username"))
            }
            (None, None) => Err(missing("kafka.sasl.username", "set it or kafka.sasl.usernameFile")),
            (Some(""), None) => Err(conflict("kafka.sasl.username", "must not be empty")),
            (Some(_), None) | (None, Some(_)) if self.password_file.is_none() => {
                Err(missing("kafka.sasl.passwordFile", "this SASL mechanism requires a password"))
            }
            (Some(_), None) | (None, Some(_)) => Ok(()),
        }
    }

    /// The first three of `keys` must be there.
    fn check_token_source(&self, keys: &[(&'static str, bool)]) -> Result<(), ConfigError> {
        if let Some((key, _)) = keys.iter().take(3).find(|(_, given)| !given) {
            return Err(missing(key, "OAUTHBEARER requires it to request tokens with client credentials"));
        }
        let endpoint = self.token_endpoint.as_deref().unwrap_or_default();
        let authority = endpoint.strip_prefix("https://").or_else(|| endpoint.strip_prefix("http://"));
        if authority.is_none_or(|authority| authority.is_empty() || authority.starts_with('/')) {
            return Err(invalid_name("kafka.sasl.tokenEndpoint", endpoint, "https://HOST/PATH"));
        }
        self.extensions.iter().try_for_each(|(name, value)| check_extension(name, value))
    }
}

/// RFC 7628, section 3.1, defines the syntax.
fn check_extension(name: &str, value: &str) -> Result<(), ConfigError> {
    let key = format!("kafka.sasl.extensions.{name}");
    if name.is_empty() || name == "auth" || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Err(conflict(
            key,
            "the name must contain only letters, as in logicalCluster, and must not be auth",
        ));
    }
    if !(1..=1024).contains(&value.len()) || !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Err(conflict(key, "must be 1 to 1024 printable ASCII characters"));
    }
    Ok(())
}

/// The region is part of the STS hostname, so it must not select another host, as `s3-us-west-2` would.
fn check_region(region: Option<&str>) -> Result<(), ConfigError> {
    const KEY: &str = "kafka.sasl.region";
    let region = region.ok_or_else(|| missing(KEY, "set it to the AWS region of the MSK cluster"))?;
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let words =
        region.trim_end_matches(|last: char| last.is_ascii_digit()).strip_suffix('-').unwrap_or_default();
    if region.len() <= 32 && !region.ends_with('-') && words.contains('-') && words.split('-').all(is_word) {
        return Ok(());
    }
    Err(invalid_name(KEY, region, "an AWS region such as eu-central-1"))
}

/// Kafka takes names of 249 characters, and the longest ending is `.retained`.
fn is_topic_prefix(prefix: &str) -> bool {
    prefix.len() <= 240 && prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn check_paths(files: &[(&'static str, Option<&Path>)]) -> Result<(), ConfigError> {
    match files.iter().find(|(_, file)| file.is_some_and(|file| file.as_os_str().is_empty())) {
        Some((key, _)) => Err(missing(key, "the path is empty; set a file path or remove the key")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
