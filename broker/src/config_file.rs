//! The effective config: file, then environment, then flags.

mod first_user;
mod references;

pub(crate) use references::hide_variables;

use crate::features::{self, MissingFeature};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use tidemill_contract::config::{Config, ConfigError, Listener, Listeners, Protocol};
use tidemill_contract::network::socket_address;
use tidemill_contract::yaml::{check_value, parse_config, parse_value};
use tidemill_contract::{input_file, names, warnings};
use tidemill_runtime::platform::host_name;

/// Most levels of a `--set` key.
const KEY_LEVELS_MAX: usize = 16;

const KAFKA_CLIENT: &str = "kafka.client.";

/// The config cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigFileError {
    #[error("cannot read config file {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is not a valid config. The message has line and column.
    #[error("config file {} is not valid: {message}", path.display())]
    Parse { path: PathBuf, message: String },
    /// `--set` without `=`, or with a key that does not exist.
    #[error("--set {setting}: {message}")]
    Setting { setting: String, message: String },
    /// `--listen` with anything but the URL of a listener.
    #[error(
        "--listen {url}: expected mqtt://ADDRESS[:PORT], or mqtts, ws, wss, http or https, with an IP address or localhost"
    )]
    Listen { url: String },
    /// The Kafka client does not know a setting, or does not take its value.
    #[error("kafka.client: {reason} (see the librdkafka configuration properties)")]
    KafkaClient { reason: String },
    #[error(transparent)]
    Mapping(#[from] tidemill_mapping::MappingError),
    /// An environment variable is invalid, or causes another error. The message does not contain secrets.
    #[error("{0}")]
    Variable(String),
    /// Keys contradict each other.
    #[error(transparent)]
    Check(#[from] ConfigError),
    #[error(transparent)]
    Feature(#[from] MissingFeature),
}

/// Flags of the command line that change the config.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Replace all listeners of the file.
    pub listen: Vec<String>,
    pub admin: Option<String>,
    pub data: Option<PathBuf>,
    pub allow_anonymous: bool,
    /// `key.key=value`, applied in order after everything else.
    pub settings: Vec<String>,
}

/// What a pod's environment tells its broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// `TIDEMILL_MEMBER`: the pod's name.
    pub member: Option<String>,
    /// `TIDEMILL_POD_UID`.
    pub pod_uid: Option<String>,
    /// `TIDEMILL_POD_IP`.
    pub pod_ip: Option<String>,
    /// `TIDEMILL_NAMESPACE`.
    pub namespace: Option<String>,
    /// `TIDEMILL_ZONE`.
    pub zone: Option<String>,
    /// `TIDEMILL_ALLOW_ROLLBACK` is set to anything but `false` or `0`. A migration cannot be undone, so a misspelled
    /// value prevents it.
    pub allow_rollback: bool,
    /// Whether `${env:NAME}`, `TIDEMILL_LISTEN` and `TIDEMILL_USER` apply. They do not in the pods of an `MqttCluster`,
    /// whose config must be the one that the operator has validated and hashed.
    pub uses_variables: bool,
}

impl Environment {
    /// Reads the process's environment; empty variables count as absent.
    #[must_use]
    pub fn read() -> Self {
        let read = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self {
            member: read(names::ENV_MEMBER),
            pod_uid: read(names::ENV_POD_UID),
            pod_ip: read(names::ENV_POD_IP),
            namespace: read(names::ENV_NAMESPACE),
            zone: read(names::ENV_ZONE),
            uses_variables: read(names::ENV_POD_UID).is_none(),
            allow_rollback: read(names::ENV_ALLOW_ROLLBACK)
                .is_some_and(|value| !value.eq_ignore_ascii_case("false") && value != "0"),
        }
    }

    /// Fills in what the file leaves open, and replaces `${TIDEMILL_MEMBER}` in the paths of certificates.
    fn apply(&self, config: &mut Config) {
        config.allow_rollback |= self.allow_rollback;
        if config.member.is_none() {
            config.member = self.member.clone().or_else(host_name);
        }
        if config.membership.namespace.is_none() {
            config.membership.namespace.clone_from(&self.namespace);
        }
        if self.pod_ip.is_some() {
            listen_on_both_families(config);
        }
        let member = config.member.clone().unwrap_or_default();
        let name_member = |path: &mut PathBuf| {
            *path = path.to_string_lossy().replace("${TIDEMILL_MEMBER}", &member).into();
        };
        if let Some(kafka) = &mut config.kafka {
            if kafka.rack.is_none() {
                kafka.rack.clone_from(&self.zone);
            }
            if let Some(tls) = &mut kafka.tls {
                [&mut tls.certificate_file, &mut tls.key_file].into_iter().flatten().for_each(name_member);
            }
        }
        let databases = [
            config.valkey.as_mut().and_then(|valkey| valkey.tls.as_mut()),
            config.postgres.as_mut().and_then(|postgres| postgres.tls.as_mut()),
            config.hbase.as_mut().and_then(|hbase| hbase.tls.as_mut()),
        ];
        for tls in databases.into_iter().flatten() {
            [&mut tls.certificate_file, &mut tls.key_file].into_iter().flatten().for_each(name_member);
        }
        for tls in config.bridges.iter_mut().filter_map(|bridge| bridge.kafka.as_mut()?.tls.as_mut()) {
            [&mut tls.certificate_file, &mut tls.key_file].into_iter().flatten().for_each(name_member);
        }
        if let Some(tls) = &mut config.admin.tls {
            [&mut tls.certificate_file, &mut tls.key_file].into_iter().for_each(name_member);
        }
        if let Some(peers) = &mut config.peers {
            if peers.advertised.is_none()
                && let Some(pod_ip) = &self.pod_ip
            {
                let port = peers.address.rsplit_once(':').map_or("7883", |(_, port)| port);
                let host = if pod_ip.contains(':') { format!("[{pod_ip}]") } else { pod_ip.clone() };
                peers.advertised = Some(format!("{host}:{port}"));
            }
            let tls = &mut peers.tls;
            [&mut tls.ca_file, &mut tls.certificate_file, &mut tls.key_file]
                .into_iter()
                .for_each(name_member);
        }
    }
}

/// Loads and checks the config that the broker runs with.
///
/// # Errors
///
/// [`ConfigFileError`] says which key, line or flag to change; the broker must not start.
pub fn load(
    file: Option<&Path>,
    overrides: &Overrides,
    environment: &Environment,
) -> Result<Config, ConfigFileError> {
    build(file, overrides, environment).map_err(|error| {
        let (message, is_checked) = (
            error.to_string(),
            !matches!(error, ConfigFileError::Read { .. } | ConfigFileError::Parse { .. }),
        );
        let hidden = references::hide(&message);
        if is_checked && hidden != message { ConfigFileError::Variable(hidden) } else { error }
    })
}

fn build(
    file: Option<&Path>,
    overrides: &Overrides,
    environment: &Environment,
) -> Result<Config, ConfigFileError> {
    let mut config = file.map_or_else(|| Ok(Config::default()), |file| read(file, environment))?;
    environment.apply(&mut config);
    if environment.uses_variables {
        apply_variables(&mut config).map_err(ConfigFileError::Variable)?;
    }
    if !overrides.listen.is_empty() {
        config.listeners = parse_listeners(overrides.listen.iter().map(String::as_str))
            .map_err(|url| ConfigFileError::Listen { url: url.to_owned() })?;
    }
    if let Some(admin) = &overrides.admin {
        config.admin.address.clone_from(admin);
    }
    if let Some(data) = &overrides.data {
        config.data.directory.clone_from(data);
    }
    config.auth.anonymous |= overrides.allow_anonymous;
    for setting in &overrides.settings {
        config = apply_setting(&config, setting)?;
    }
    if environment.uses_variables {
        // A setting can replace `auth` or its password files.
        first_user::add_to(&mut config.auth).map_err(ConfigFileError::Variable)?;
        first_user::check_blank(&config).map_err(ConfigFileError::Variable)?;
    }
    for warning in warnings::of_config("", &config) {
        tracing::warn!(warning, "suspicious config value");
    }
    features::check(&config)?;
    config.check()?;
    #[cfg(feature = "kafka")]
    if let Some(kafka) = &config.kafka {
        tidemill_kafka::ClientSettings::new(kafka, None)
            .check_further()
            .map_err(|reason| ConfigFileError::KafkaClient { reason })?;
    }
    tidemill_mapping::check(&config.bridges)?;
    Ok(config)
}

fn read(path: &Path, environment: &Environment) -> Result<Config, ConfigFileError> {
    let bytes = input_file::read_once(path, input_file::LARGE)
        .map_err(|source| ConfigFileError::Read { path: path.to_owned(), source })?;
    let invalid = |message| ConfigFileError::Parse { path: path.to_owned(), message };
    let mut text = tidemill_contract::text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    if text.trim().is_empty() {
        return Ok(Config::default());
    }
    if text.contains(references::START) {
        if environment.uses_variables {
            text = references::expand(&text).map_err(invalid)?;
        } else {
            tracing::warn!(
                "${{env:NAME}} is not expanded because TIDEMILL_POD_UID is set; use a Secret reference"
            );
        }
    }
    parse_config(&text).map_err(|mut fault| {
        fault.message = references::hide(&fault.message);
        let options = [
            "listener",
            "port",
            "allow_anonymous",
            "password_file",
            "persistence",
            "include_dir",
            "connection",
        ];
        let is_mosquitto = text
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .any(|word| options.contains(&word));
        let hint = if is_mosquitto {
            "; convert a mosquitto.conf with `tidemill-broker import mosquitto FILE`"
        } else {
            ""
        };
        invalid(format!("{fault}{hint}"))
    })
}

/// Applies `TIDEMILL_LISTEN` and `TIDEMILL_USER`.
fn apply_variables(config: &mut Config) -> Result<(), String> {
    if let Some(urls) = references::variable("TIDEMILL_LISTEN")? {
        config.listeners = parse_listeners(urls.split(',').flat_map(str::split_whitespace))
            .map_err(|_| "TIDEMILL_LISTEN: expected URLs with IP addresses, such as mqtt://0.0.0.0:1883,ws://0.0.0.0:8083")?;
    }
    first_user::add_to(&mut config.auth)
}

/// The error is the first invalid URL.
fn parse_listeners<'a>(urls: impl Iterator<Item = &'a str>) -> Result<Listeners, &'a str> {
    let mut listeners = Vec::new();
    for url in urls {
        listeners.push(parse_listen(url, &listeners).ok_or(url)?);
    }
    Ok(Listeners(listeners))
}

/// The operator writes `0.0.0.0`, as it always has: another text would restart every cluster.
fn listen_on_both_families(config: &mut Config) {
    let listeners = config.listeners.0.iter_mut().map(|listener| &mut listener.address);
    let others = config
        .peers
        .iter_mut()
        .map(|peers| &mut peers.address)
        .chain(config.admin.tls.iter_mut().map(|tls| &mut tls.address));
    for address in listeners.chain(others).chain([&mut config.admin.address]) {
        if let Some(port) = address.strip_prefix("0.0.0.0:") {
            *address = format!("[::]:{port}");
        }
    }
}

/// The listener is named after its protocol, with a number if an `earlier` one is, too.
fn parse_listen(url: &str, earlier: &[Listener]) -> Option<Listener> {
    let (scheme, rest) = url.split_once("://")?;
    let protocol = Protocol::ALL.into_iter().find(|protocol| protocol.as_str() == scheme)?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let port = protocol.default_port();
    let forms = [authority.to_owned(), format!("{authority}:{port}"), format!("[{authority}]:{port}")];
    let address = forms.into_iter().find(|form| socket_address(form).is_some())?;
    let name = match earlier.iter().filter(|other| other.protocol == protocol).count() {
        0 => scheme.to_owned(),
        others => format!("{scheme}-{}", others + 1),
    };
    let path = Some(path.trim_end_matches('/').to_owned()).filter(|path| !path.is_empty());
    Some(Listener { name, protocol, address, path, ..Listener::default() })
}

/// Sets one dotted key. The value is YAML, so that numbers, booleans, lists and maps can be given.
fn apply_setting(config: &Config, setting: &str) -> Result<Config, ConfigFileError> {
    let wrong = |message: String| ConfigFileError::Setting { setting: without_secret(setting), message };
    let (key, text) = setting.split_once('=').ok_or_else(|| wrong("expected KEY=VALUE".to_owned()))?;
    check_value(key, text).map_err(|fault| wrong(fault.message))?;
    let value = parse_value(text);
    // The names of these settings have dots themselves.
    if let Some(name) = key.strip_prefix(KAFKA_CLIENT) {
        return with_value(config, &["kafka", "client", name], value).map_err(wrong);
    }
    let (levels, normalized): (Vec<_>, _) = (key.split('.').collect(), Value::String(value.to_string()));
    let changed = with_value(config, &levels, value).map_err(wrong)?;
    // YAML reads `no` as `false` and `1.10` as `1.1`. A key of the type string needs the original text.
    let document = serde_json::to_value(&changed).map_err(|error| wrong(error.to_string()))?;
    if document.pointer(&format!("/{}", levels.join("/"))) == Some(&normalized) {
        return Ok(with_value(config, &levels, text.into()).unwrap_or(changed));
    }
    Ok(changed)
}

fn with_value(config: &Config, levels: &[&str], value: Value) -> Result<Config, String> {
    if levels.len() > KEY_LEVELS_MAX || levels.iter().any(|level| level.is_empty()) {
        return Err("the key has an empty level or too many levels".to_owned());
    }
    let mut document = serde_json::to_value(config).map_err(|error| error.to_string())?;
    let mut place = &mut document;
    for &level in levels {
        if place.is_null() {
            *place = Value::Object(serde_json::Map::new());
        }
        place = match place {
            Value::Object(fields) => fields.entry(level).or_insert(Value::Null),
            Value::Array(items) => level
                .parse::<usize>()
                .ok()
                .and_then(|index| items.get_mut(index))
                .ok_or_else(|| format!("'{level}' is not a valid index for the list"))?,
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                return Err(format!("cannot set key '{level}' inside a scalar value"));
            }
        };
    }
    *place = value;
    parse_config(&document.to_string()).map_err(|fault| fault.message)
}

/// The setting for an error message. The value is omitted if it may be a password or a URL with one.
fn without_secret(setting: &str) -> String {
    if !setting.contains('@') && !setting.to_ascii_lowercase().contains("pass") {
        return setting.to_owned();
    }
    format!("{}=(hidden)", setting.split(['=', ':', ' ']).next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_contract::config::Durability;

    fn load_text(text: &str, overrides: &Overrides) -> Result<Config, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        load(Some(file.path()), overrides, &Environment::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line() {
        let error =
            load_text("member: a\nlimits:\n  mailboxMesages: 5\n", &Overrides::default()).unwrap_err();

        assert!(error.contains("mailboxMesages"), "{error}");
        assert!(error.contains("line 3"), "{error}");
    }

    #[test]
    fn flags_win_over_the_file() {
        let overrides = Overrides {
            listen: vec!["mqtt://0.0.0.0:1900".into(), "mqtt://localhost".into()],
            admin: Some("127.0.0.1:9000".into()),
            data: Some("/tmp/d".into()),
            allow_anonymous: true,
            settings: vec!["limits.mailboxMessages=7".into(), "listeners.1.name=second".into()],
        };

        let config = load_text("limits: {mailboxMessages: 5}\n", &overrides).unwrap();

        assert_eq!(config.limits.mailbox_messages, Some(7));
        let addresses: Vec<_> =
            config.listeners.0.iter().map(|listener| (&*listener.name, &*listener.address)).collect();
        assert_eq!(addresses, [("mqtt", "0.0.0.0:1900"), ("second", "localhost:1883")]);
        assert_eq!(config.admin.address, "127.0.0.1:9000");
    }

    #[test]
    fn the_durability_can_be_set_by_a_flag() {
        let set = |settings: &[&str]| {
            let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
            let loaded = load_text("", &Overrides { settings, ..Overrides::default() });
            loaded.map(|config| config.embedded.unwrap_or_default())
        };

        assert_eq!(set(&["embedded.durability=none"]).unwrap().durability, Durability::None);
        let interval = set(&["embedded.durability=interval", "embedded.syncIntervalMs=20"]).unwrap();
        assert_eq!((interval.durability, interval.sync_interval_ms), (Durability::Interval, Some(20)));
        assert!(set(&["embedded.syncIntervalMs=20"]).unwrap_err().contains("embedded.syncIntervalMs"));
    }

    #[test]
    fn a_string_keeps_a_spelling_that_yaml_reads_as_a_boolean_or_a_number() {
        for text in ["no", "On", "0x10", "1.10", "1e3", "7"] {
            let config = apply_setting(&Config::default(), &format!("postgres.database={text}")).unwrap();
            assert_eq!(config.postgres.unwrap().database, text);
        }
        assert!(apply_setting(&Config::default(), "auth.anonymous=yes").unwrap().auth.anonymous);
    }

    #[test]
    fn a_flag_accepts_units() {
        let config = apply_setting(&Config::default(), "sessions.queue={bytes: 1Ki}").unwrap();
        let sessions = apply_setting(&config, "sessions.maxExpirySecs=2m").unwrap().sessions;

        assert_eq!((sessions.queue.bytes, sessions.max_expiry_secs), (1_024, 120));
    }

    #[test]
    fn a_setting_that_is_no_key_is_refused() {
        for (setting, told) in [
            ("limits.nothing=1", "unknown field 'limits.nothing'"),
            ("limits", "expected KEY=VALUE"),
            ("limits..x=1", "the key has an empty level"),
            ("limits.connections=many", "limits.connections: expected an integer"),
            ("auth.anonymous='true'", "auth.anonymous: expected true or false"),
            ("admin.tokenFile=", "admin.tokenFile: a key that restricts access must not be blank"),
            ("listeners.0.tls.caFile= ", "listeners.0.tls.caFile: a key that restricts"),
            ("auth={mosquitto: {aclFile: }}", "auth.mosquitto.aclFile: a key that restricts"),
            ("member.x=1", "cannot set key 'x'"),
        ] {
            let overrides = Overrides { settings: vec![setting.into()], ..Overrides::default() };
            let error = load_text("member: a\n", &overrides).unwrap_err();
            assert!(error.starts_with(&format!("--set {setting}: {told}")), "{error}");
        }
    }

    #[test]
    fn a_database_can_be_configured_by_flags_in_any_order() {
        let set = |settings: &str| {
            let settings = settings.split(' ').map(str::to_owned).collect();
            load_text("", &Overrides { settings, ..Overrides::default() })
        };

        let config = set("postgres.username=app postgres.database=2024 postgres.address=[::1]:5432").unwrap();
        let postgres = config.postgres.unwrap();
        assert_eq!((&*postgres.address, &*postgres.database), ("[::1]:5432", "2024"));
        let config =
            set("valkey.sentinel.primaryName=m valkey.sentinel.addresses=[a:1,b:1] sessions.queue.ageSecs=9");
        assert_eq!(config.unwrap().valkey.unwrap().sentinel.unwrap().addresses, ["a:1", "b:1"]);
        for setting in ["valkey.password=hunter2", "redis.url=redis://:hunter2@v", "postgres://u:hunter2@p"] {
            let error = set(setting).unwrap_err();
            assert!(error.contains("=(hidden): ") && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn each_member_can_have_its_own_certificate_for_the_database() {
        let text = "member: a\nhbase: {bootstrapServers: 'h:1', tls: {certificateFile: '${TIDEMILL_MEMBER}.crt', \
                    keyFile: '${TIDEMILL_MEMBER}.key'}}";

        let tls = load_text(text, &Overrides::default()).unwrap().hbase.unwrap().tls.unwrap();

        assert_eq!((tls.certificate_file, tls.key_file), (Some("a.crt".into()), Some("a.key".into())));
    }

    #[test]
    fn fewer_partitions_can_be_set_alone() {
        let overrides = Overrides { settings: vec!["embedded.partitions=8".into()], ..Overrides::default() };

        let config = load_text("", &overrides).unwrap();

        assert_eq!((config.partition_count(), config.group_count()), (8, 8));
    }

    #[test]
    fn settings_that_the_kafka_client_does_not_know_or_take_are_refused_by_name() {
        let load = |setting: &str| {
            let text = format!("kafka: {{bootstrapServers: 'k:9092', client: {{{setting}}}}}\n");
            load_text(&text, &Overrides::default())
        };

        let config = load("socket.timeout.ms: 20000, linger.ms: '5'").unwrap();
        assert_eq!(config.kafka.unwrap().client["socket.timeout.ms"], "20000");
        let unknown = load("socket.timeout: 20000").unwrap_err();
        assert!(unknown.contains("kafka.client") && unknown.contains("socket.timeout\""), "{unknown}");
        let invalid = load("socket.nagle.disable: perhaps").unwrap_err();
        assert!(invalid.contains("socket.nagle.disable"), "{invalid}");
    }

    #[test]
    fn a_setting_of_the_kafka_client_can_be_set_by_a_flag() {
        let settings = vec!["kafka.client.socket.timeout.ms=20000".into()];

        let text = "kafka: {bootstrapServers: 'k:9092'}\n";
        let config = load_text(text, &Overrides { settings, ..Overrides::default() }).unwrap();

        assert_eq!(config.kafka.unwrap().client["socket.timeout.ms"], "20000");
    }

    #[test]
    fn the_pod_names_the_member_and_its_certificate() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "kafka: {bootstrapServers: 'k:9092', tls: {certificateFile: '/k/${TIDEMILL_MEMBER}.crt', \
                    keyFile: '/k/${TIDEMILL_MEMBER}.key'}}\ncoordination: kubernetes\n\
                    peers: {tls: {caFile: /c/ca, certificateFile: '/c/${TIDEMILL_MEMBER}.crt', keyFile: /c/k}}\n";
        std::fs::write(file.path(), text).unwrap();
        let environment = Environment {
            member: Some("demo-1".into()),
            pod_uid: None,
            pod_ip: Some("10.0.0.9".into()),
            namespace: Some("mq".into()),
            zone: Some("zone-a".into()),
            allow_rollback: false,
            uses_variables: false,
        };

        let config = load(Some(file.path()), &Overrides::default(), &environment).unwrap();

        let peers = config.peers.unwrap();
        assert_eq!(config.member.as_deref(), Some("demo-1"));
        assert_eq!(peers.tls.certificate_file, PathBuf::from("/c/demo-1.crt"));
        assert_eq!(peers.advertised.as_deref(), Some("10.0.0.9:7883"));
        assert_eq!(config.membership.namespace.as_deref(), Some("mq"));
        let kafka = config.kafka.unwrap();
        assert_eq!(kafka.rack.as_deref(), Some("zone-a"));
        assert_eq!(kafka.tls.unwrap().key_file, Some(PathBuf::from("/k/demo-1.key")));
    }
}
