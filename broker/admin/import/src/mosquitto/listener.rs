//! Assigns options to their listeners, and converts each listener separately.

use super::conf::{self, Line, Notes, words};
use super::tls;
use crate::ImportError;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use tidemill_contract::config::{Listener, Protocol};
use tidemill_contract::input_file;

const LISTENER_OPTIONS: &str = "accept_protocol_versions bind_interface cafile capath certfile crlfile \
    enable_proxy_protocol keyfile listener_allow_anonymous max_connections mount_point protocol psk_hint \
    require_certificate socket_domain tls_engine tls_version use_identity_as_username use_subject_as_username \
    use_username_as_clientid websockets_origin plugin_use";
/// These apply to all listeners, unless `per_listener_settings` is true.
const SECURITY_OPTIONS: &str = "acl_file allow_anonymous auth_plugin password_file plugin";
const GLOBAL_OPTIONS: &str = "clientid_prefixes global_plugin";

/// Options that restrict access and have no equivalent, with the remedy.
const RESTRICTIONS: [(&str, &str); 9] = [
    (
        "plugin auth_plugin global_plugin plugin_use",
        "plugins are not supported; use `import dynamic-security`, or configure auth and acl",
    ),
    ("mount_point", "mount points are not supported; use full topic names and ACL rules with `listeners`"),
    ("bind_interface", "set the IP address of the interface instead"),
    ("clientid_prefixes", "restrict client IDs with ACL rules instead"),
    ("psk_hint", "TLS-PSK is not supported; use certificates or passwords"),
    ("tls_engine", "OpenSSL engines are not supported; use a key file"),
    ("accept_protocol_versions", "a listener accepts all MQTT versions"),
    ("enable_proxy_protocol", "set proxyProtocol and trustedProxies instead"),
    ("websockets_origin", "set allowedOrigins instead"),
];

/// A listener with the options that are not converted yet.
#[derive(Default)]
pub(super) struct Draft {
    /// `None` for the loopback listener of a config without listeners.
    pub(super) start: Option<Line>,
    pub(super) options: Vec<Line>,
    pub(super) listener: Listener,
    pub(super) password_file: Option<Line>,
    pub(super) acl_file: Option<Line>,
    pub(super) connections: Option<Line>,
    /// The server certificate followed by the intermediates from `cafile`.
    pub(super) chain: Option<String>,
    /// Why the listener would allow more than in Mosquitto, or would not work.
    pub(super) omissions: Vec<(Line, String)>,
    pub(super) notes: Notes,
}

fn is_among(line: &Line, names: &str) -> bool {
    names.split(' ').any(|name| name == line.name)
}

/// Removes all listener and security options from `lines`.
pub(super) fn take_drafts(lines: &mut Vec<Line>, notes: &mut Notes) -> Result<Vec<Draft>, ImportError> {
    let is_separate =
        conf::take(lines, "per_listener_settings", notes).map_or(Ok(false), |line| line.boolean())?;
    let is_shared =
        |line: &mut Line| is_among(line, GLOBAL_OPTIONS) || !is_separate && is_among(line, SECURITY_OPTIONS);
    let shared: Vec<_> = lines.extract_if(.., is_shared).collect();
    let options: Vec<_> = lines.extract_if(.., |line| is_among(line, "port bind_address")).collect();
    let mut default = Draft { start: options.first().cloned(), options, ..Draft::default() };
    let mut drafts: Vec<Draft> = Vec::new();
    let names = format!("listener {LISTENER_OPTIONS} {SECURITY_OPTIONS}");
    for line in lines.extract_if(.., |line| is_among(line, &names)) {
        let is_in_file =
            |draft: &&mut Draft| draft.start.as_ref().is_some_and(|start| start.file == line.file);
        let follows_included_listener = drafts.last_mut().is_some_and(|draft| !is_in_file(&draft));
        if line.name == "listener" {
            drafts.push(Draft { start: Some(line), ..Draft::default() });
        } else if let Some(draft) = drafts.iter_mut().rfind(is_in_file) {
            if follows_included_listener {
                notes.add(&line, "applied to the last listener of this file; Mosquitto may have ignored it, because it follows an included listener");
            }
            draft.options.push(line);
        } else if drafts.is_empty() || default.start.is_some() {
            default.options.push(line);
        } else {
            return Err(line.error(
                "the listener of this option is ambiguous; move it below a listener line in the same file",
            ));
        }
    }
    if default.start.is_some() || drafts.is_empty() {
        drafts.insert(0, default);
    } else {
        for line in &default.options {
            notes.add(line, "omitted: it precedes the first listener line");
        }
    }
    for draft in &mut drafts {
        draft.options.extend(shared.iter().cloned());
        draft.convert()?;
    }
    Ok(drafts)
}

impl Draft {
    pub(super) fn take(&mut self, name: &str) -> Option<Line> {
        conf::take(&mut self.options, name, &mut self.notes)
    }

    /// Returns the line of a boolean option that is true.
    pub(super) fn take_enabled(&mut self, name: &str) -> Result<Option<Line>, ImportError> {
        self.take(name).map_or(Ok(None), |line| Ok(line.boolean()?.then_some(line)))
    }

    /// Omits the listener because of `line`.
    pub(super) fn omit(&mut self, line: &Line, reason: &str) {
        self.omissions.push((line.clone(), reason.to_owned()));
    }

    pub(super) fn has_certificate_users(&self) -> bool {
        self.listener.tls.as_ref().is_some_and(|tls| tls.user_name.is_some())
    }

    fn convert(&mut self) -> Result<(), ImportError> {
        for (names, remedy) in RESTRICTIONS {
            for line in self.options.extract_if(.., |line| is_among(line, names)).collect::<Vec<_>>() {
                self.omit(&line, remedy);
            }
        }
        self.listener.tls = tls::convert(self)?;
        let protocol = self.take("protocol").filter(|line| line.word() != "mqtt");
        if let Some(line) = protocol.as_ref().filter(|line| line.word() != "websockets") {
            self.omit(line, "only mqtt and websockets are supported");
        }
        self.listener.protocol = match (protocol.is_some(), self.listener.tls.is_some()) {
            (false, false) => Protocol::Mqtt,
            (false, true) => Protocol::Mqtts,
            (true, false) => Protocol::Ws,
            (true, true) => Protocol::Wss,
        };
        self.connections = self.take("max_connections");
        self.convert_address()?;
        self.convert_security()?;
        if let Some(line) = &protocol {
            self.note_origins(line);
        }
        self.notes.omit(&self.options);
        Ok(())
    }

    fn note_origins(&mut self, protocol: &Line) {
        let allowed = if self.listener.is_local() && self.listener.anonymous == Some(true) {
            "localhost"
        } else if self.listener.takes_certificates() {
            "the broker's host"
        } else {
            return;
        };
        let remedy = "add their origins to allowedOrigins of the listener";
        self.notes.add(protocol, format!("web pages that are not from {allowed} get HTTP 403; {remedy}"));
    }

    fn convert_address(&mut self) -> Result<(), ImportError> {
        let domain = self.take("socket_domain");
        let Some(start) = self.start.clone() else {
            self.listener.name = self.listener.protocol.as_str().to_owned();
            "localhost:1883".clone_into(&mut self.listener.address);
            return Ok(());
        };
        let (port, host) = if start.name == "listener" {
            (Some(start.clone()), words(&start.value).nth(1).map(str::to_owned))
        } else {
            (self.take("port"), self.take("bind_address").map(|line| line.word().to_owned()))
        };
        let port: u16 = port.map_or(Ok(1883), |line| {
            line.word().parse().map_err(|_| line.error("expected a port up to 65535"))
        })?;
        let host =
            host.as_deref().or(domain.map(|line| if line.word() == "ipv4" { "0.0.0.0" } else { "::" }));
        self.listener.name = format!("{}-{port}", self.listener.protocol.as_str());
        self.listener.address = format!("{}:{port}", host.unwrap_or("[::]"));
        match host.filter(|host| *host != "localhost").map(str::parse::<IpAddr>) {
            _ if port == 0 => self.omit(&start, "Unix sockets are not supported; use a loopback address"),
            Some(Err(_)) => self.omit(&start, "replace the host name with an IP address"),
            Some(Ok(ip)) => {
                self.listener.address = SocketAddr::new(ip, port).to_string();
                if ip.is_ipv6() && ip.is_unspecified() {
                    self.omit(&start, "[::] would also accept IPv4 clients; use a specific address, or none for both families");
                }
            }
            None => {}
        }
        Ok(())
    }

    fn convert_security(&mut self) -> Result<(), ImportError> {
        (self.password_file, self.acl_file) = (self.take("password_file"), self.take("acl_file"));
        let anonymous = self.take("listener_allow_anonymous").or(self.take("allow_anonymous"));
        let has_users = self.password_file.is_some() || self.has_certificate_users();
        let is_anonymous =
            anonymous.as_ref().map_or(Ok(self.start.is_none() && !has_users), Line::boolean)?;
        self.listener.anonymous = Some(is_anonymous);
        if let Some(line) = self.take_enabled("use_username_as_clientid")? {
            self.listener.anonymous = Some(is_anonymous && !has_users);
            if self.acl_file.as_ref().is_some_and(|file| may_use_client_id(Path::new(&file.value))) {
                self.omit(&line, "clients could choose the value of %c; replace %c with %u in acl_file, which must be readable");
            } else {
                self.notes.add(&line, "omitted: clients keep their own client ID; to resume an imported session, a client must send its username as its client ID");
                if is_anonymous && !has_users {
                    self.notes.add(&line, "the listener now also accepts clients without a username");
                }
            }
        }
        if has_users || !self.omissions.is_empty() {
            return Ok(());
        }
        if !is_anonymous && let Some(line) = self.start.clone().or(anonymous) {
            self.omit(&line, "Mosquitto 2 rejects all its clients; add password_file, or `allow_anonymous true` for the default of Mosquitto 1");
        } else if let Some(line) = &self.acl_file {
            self.notes.add(
                line,
                "without password_file, usernames are not verified, so `user` lines and %u do not apply",
            );
        }
        Ok(())
    }
}

fn may_use_client_id(acl_file: &Path) -> bool {
    input_file::read(acl_file, input_file::LARGE)
        .ok()
        .is_none_or(|bytes| bytes.windows(2).any(|pair| pair == b"%c"))
}
