//! The sections `listeners`, `auth` and `acl` of the config file, and the files that they name. The config has only paths,
//! so a change of their content restarts no broker.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use tidemill_contract::config::{Acl, Auth, Listener, ListenerTls, Listeners, Permission, TlsLibrary};
use tidemill_contract::network::{Network, NetworkError};
use tidemill_crds::{FileSource, MqttClusterSpec};

/// Mount path of the Secret that the operator writes. Its keys follow.
pub(crate) const ACCESS_DIRECTORY: &str = tidemill_contract::names::ACCESS_DIRECTORY;
pub(crate) const PASSWORDS: &str = "passwords";
pub(crate) const CLUSTER_RULES: &str = "cluster.yaml";
pub(crate) const USER_RULES: &str = "users.yaml";
pub(crate) const TICKET_KEY: &str = "ticket.key";

/// A Secret or ConfigMap that the spec names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Secret(String),
    ConfigMap(String),
}

impl Source {
    pub(crate) fn of(file: &FileSource) -> Self {
        match &file.secret_name {
            Some(name) => Self::Secret(name.clone()),
            None => Self::ConfigMap(file.config_map_name.clone().unwrap_or_default()),
        }
    }

    /// Its mount path.
    pub(crate) fn directory(&self) -> String {
        match self {
            Self::Secret(name) => format!("/etc/tidemill-secrets/{name}"),
            Self::ConfigMap(name) => format!("/etc/tidemill-configmaps/{name}"),
        }
    }

    pub(crate) fn path(&self, key: &str) -> PathBuf {
        Path::new(&self.directory()).join(key)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Secret(name) => write!(formatter, "Secret {name}"),
            Self::ConfigMap(name) => write!(formatter, "ConfigMap {name}"),
        }
    }
}

/// What pods must mount to have the files of their config.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mounts {
    pub keys: BTreeMap<Source, BTreeSet<String>>,
    /// The Secret that the operator writes.
    pub has_access_secret: bool,
}

impl Mounts {
    fn add(&mut self, file: &FileSource) -> PathBuf {
        self.add_key(Source::of(file), &file.key)
    }

    pub(super) fn add_optional(&mut self, file: Option<&FileSource>) -> Option<PathBuf> {
        file.map(|file| self.add(file))
    }

    /// Converts a section that the spec shares with the config file: each of its files becomes a path.
    pub(super) fn add_section<T: DeserializeOwned>(&mut self, section: impl Serialize) -> T {
        let mut section = json!(section);
        let mut mount = |file: &mut Value| *file = json!(self.add(&alike(&*file)));
        for (key, value) in section.as_object_mut().into_iter().flatten() {
            if key.ends_with("File") {
                mount(value);
            } else if let ("headerFiles", Value::Object(files)) = (key.as_str(), value) {
                files.values_mut().for_each(&mut mount);
            }
        }
        alike(section)
    }

    pub(super) fn add_key(&mut self, source: Source, key: &str) -> PathBuf {
        let path = source.path(key);
        self.keys.entry(source).or_default().insert(key.to_owned());
        path
    }

    fn add_own(&mut self, key: &str) -> PathBuf {
        self.has_access_secret = true;
        Path::new(ACCESS_DIRECTORY).join(key)
    }
}

pub(crate) struct Sections {
    pub(crate) listeners: Listeners,
    pub(crate) auth: Auth,
    pub(crate) acl: Acl,
}

/// Adds the files that the sections name to `mounts`. Fails on an entry of `trustedProxies`.
pub(crate) fn sections(spec: &MqttClusterSpec, mounts: &mut Mounts) -> Result<Sections, NetworkError> {
    let listeners = spec.listeners.iter().map(|wanted| listener(wanted, mounts)).collect::<Result<_, _>>()?;
    let auth = auth(spec, mounts);
    Ok(Sections { listeners: Listeners(listeners), acl: acl(spec, &auth, mounts), auth })
}

/// Converts between two types that are written alike. `tests/keys.rs` holds that for resource and config file.
pub(crate) fn alike<T: DeserializeOwned>(value: impl Serialize) -> T {
    serde_json::to_value(value).and_then(serde_json::from_value).expect("both types are written alike")
}

fn listener(wanted: &tidemill_crds::Listener, mounts: &mut Mounts) -> Result<Listener, NetworkError> {
    let tls = wanted.tls.as_ref().map(|tls| ListenerTls {
        certificate_file: mounts.add_key(Source::Secret(tls.secret_name.clone()), "tls.crt"),
        key_file: mounts.add_key(Source::Secret(tls.secret_name.clone()), "tls.key"),
        ca_file: mounts.add_optional(tls.ca_file.as_ref()),
        library: tls.library,
        crl_file: mounts.add_optional(tls.crl_file.as_ref()),
        client_certificates: tls.client_certificates,
        user_name: tls.user_name,
        ticket_key_file: matches!(tls.library, None | Some(TlsLibrary::Rustls))
            .then(|| mounts.add_own(TICKET_KEY)),
    });
    Ok(Listener {
        name: wanted.name.clone(),
        protocol: wanted.protocol,
        address: format!("0.0.0.0:{}", wanted.port),
        tls,
        path: wanted.path.clone(),
        allowed_origins: wanted.allowed_origins.clone(),
        proxy_protocol: wanted.proxy_protocol.unwrap_or_default(),
        trusted_proxies: wanted
            .trusted_proxies
            .iter()
            .cloned()
            .map(Network::try_from)
            .collect::<Result<_, _>>()?,
        trust_all_proxies: wanted.trust_all_proxies.unwrap_or_default(),
        anonymous: wanted.anonymous,
        ignore_credentials: wanted.ignore_credentials.unwrap_or_default(),
        tcp_keep_alive_secs: wanted.tcp_keep_alive_secs,
    })
}

fn auth(spec: &MqttClusterSpec, mounts: &mut Mounts) -> Auth {
    let wanted = spec.auth.clone().unwrap_or_default();
    let mut auth = Auth {
        anonymous: wanted.anonymous,
        password_files: wanted.password_files.iter().map(|file| mounts.add(file)).collect(),
        mosquitto: mounts.add_section(wanted.mosquitto),
        stored_users: wanted.stored_users.unwrap_or_default(),
        jwt: mounts.add_section(wanted.jwt),
        http: mounts.add_section(wanted.http),
        ldap: mounts.add_section(wanted.ldap),
        order: wanted.order,
    };
    auth.password_files.extend(spec.takes_users().then(|| mounts.add_own(PASSWORDS)));
    // Brokers would otherwise go by the order in which the keys are printed.
    auth.order = auth.sources();
    auth
}

fn acl(spec: &MqttClusterSpec, auth: &Auth, mounts: &mut Mounts) -> Acl {
    let Some(wanted) = &spec.acl else {
        return if spec.takes_users() { acl_of_users(auth, mounts) } else { Acl::default() };
    };
    let mut files = vec![mounts.add_own(CLUSTER_RULES)];
    files.extend(wanted.files.iter().map(|file| mounts.add(file)));
    files.extend(spec.takes_users().then(|| mounts.add_own(USER_RULES)));
    Acl { files, otherwise: wanted.otherwise, mode: wanted.mode.unwrap_or_default() }
}

/// Without `spec.acl`, the file with the rules of `MqttUser` resources must change nothing for other clients.
fn acl_of_users(auth: &Auth, mounts: &mut Mounts) -> Acl {
    let has_rules = auth.mosquitto.as_ref().is_some_and(|files| files.acl_file.is_some())
        || auth.http.as_ref().is_some_and(|http| http.rights.is_some());
    if !has_rules && (auth.jwt.is_some() || auth.http.is_some()) {
        // Clients that bring rules are denied the rest, and others are allowed all. No value of `otherwise` says both.
        return Acl::default();
    }
    let otherwise = (!has_rules).then_some(Permission::Allow);
    Acl { files: vec![mounts.add_own(USER_RULES)], otherwise, ..Acl::default() }
}
