//! Converts each `connection` block to a bridge.

use super::conf::{Line, Notes};
use super::{Conversion, connection, routes};
use crate::ImportError;
use std::path::Path;
use tidemill_contract::bridges::{BRIDGES_MAX, Bridge, Buffer, WhenFull};
use tidemill_contract::config::Config;

/// The limit of a bridge name, minus the length of a suffix such as `-32`.
const NAME_BYTES_MAX: usize = 53;

/// The bridge options whose names have none of the [`PREFIXES`].
const OPTIONS: &[&str] = &[
    "address",
    "cleansession",
    "idle_timeout",
    "keepalive_interval",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
];
const PREFIXES: &[&str] = &["bridge_", "local_", "notification", "remote_"];

/// A `connection` line with the options that are not converted yet.
pub(super) struct Block {
    pub(super) start: Line,
    pub(super) notes: Notes,
    options: Vec<Line>,
}

impl Block {
    pub(super) fn take_all(&mut self, name: &str) -> Vec<Line> {
        self.options.extract_if(.., |line| current_name(line) == name).collect()
    }

    /// Returns the last line that sets an option.
    pub(super) fn take(&mut self, name: &str) -> Option<Line> {
        let mut lines = self.take_all(name);
        let last = lines.pop()?;
        for line in &lines {
            self.notes.add(line, format!("omitted: line {} sets the option again", last.number));
        }
        Some(last)
    }

    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        let line = self.take(name)?;
        if line.value.contains(" #") || line.value.starts_with(['"', '\'']) {
            self.notes.add(&line, "quotes and the text after # are part of the value, as in Mosquitto");
        }
        Some(line.value)
    }

    pub(super) fn take_boolean(&mut self, name: &str, default: bool) -> Result<bool, ImportError> {
        self.take(name).map_or(Ok(default), |line| line.boolean())
    }

    pub(super) fn note(&mut self, text: impl std::fmt::Display) {
        self.notes.add(&self.start, text);
    }
}

/// Resolves aliases and deprecated names.
fn current_name(line: &Line) -> &str {
    match line.name.as_str() {
        "addresses" => "address",
        "clientid" => "remote_clientid",
        "username" => "remote_username",
        "password" => "remote_password",
        name => name,
    }
}

/// Removes all bridge options from `lines`. A block ends at the next `connection` line of its file.
pub(super) fn take_blocks(lines: &mut Vec<Line>) -> Result<Vec<Block>, ImportError> {
    let is_bridge_option = |name: &str| {
        name == "connection"
            || OPTIONS.contains(&name)
            || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    let mut blocks: Vec<Block> = Vec::new();
    for line in lines.extract_if(.., |line| is_bridge_option(current_name(line))) {
        if line.name != "connection" {
            let block = blocks.iter_mut().rfind(|block| block.start.file == line.file);
            block
                .ok_or_else(|| line.error("must follow a connection line in the same file"))?
                .options
                .push(line);
        } else if blocks.iter().any(|block| block.start.word() == line.word()) {
            return Err(line.error("duplicate connection name"));
        } else {
            blocks.push(Block { start: line, notes: Notes::default(), options: Vec::new() });
        }
    }
    Ok(blocks)
}

pub(super) fn convert(
    mut block: Block,
    hostname: Option<&str>,
    directory: &Path,
    into: &mut Conversion,
) -> Result<(), ImportError> {
    if let Some(line) = block.take("bridge_psk") {
        into.notes.add_major(&line, "the whole connection is omitted: TLS-PSK is not supported");
        return Ok(());
    }
    if into.bridges.len() == BRIDGES_MAX {
        into.notes.add_major(&block.start, format!("omitted: at most {BRIDGES_MAX} bridges are allowed"));
        return Ok(());
    }
    let name = unused_name(block.start.word(), &into.bridges);
    if name != block.start.word() {
        block.note(format!("renamed to {name}"));
    }
    let mut mqtt = connection::convert(&mut block, hostname)?;
    let password = mqtt.username.as_ref().and_then(|_| block.take_text("remote_password"));
    let password = password.map(|text| (directory.join(format!("bridge-{name}.password")), text));
    mqtt.password_file = password.as_ref().map(|(file, _)| file.clone());
    let buffer = Some(Buffer { when_full: WhenFull::DropOldest, ..Buffer::default() });
    let mut bridge = Bridge { name, mqtt: Some(mqtt), buffer, ..Bridge::default() };
    routes::convert(&mut block, &mut bridge)?;
    for line in &block.options {
        if let Some(reason) = omission_reason(line)? {
            block.notes.add(line, format!("omitted: {reason}"));
        }
    }
    if !bridge.out.is_empty() {
        block.note(
            "a buffer of 1 GiB replaces the queue. It also stores QoS 0 messages. When it is full, it drops \
             the oldest messages; Mosquitto drops the newest",
        );
    }
    if bridge.out.is_empty() && bridge.inbound.is_empty() {
        block.notes.add_major(&block.start, "omitted: none of its topics can be converted");
    } else {
        into.bridges.push(bridge);
        into.files.extend(password);
    }
    into.notes.append(block.notes);
    Ok(())
}

/// Runs the config checks of the broker.
pub(super) fn check(bridge: &Bridge) -> Result<(), String> {
    let config = Config { bridges: vec![bridge.clone()], ..Config::default() };
    config.check().map_err(|error| error.to_string())?;
    tidemill_mapping::check(&config.bridges).map_err(|error| error.to_string())
}

fn unused_name(original: &str, bridges: &[Bridge]) -> String {
    let words =
        original.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut base = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    base.truncate(NAME_BYTES_MAX);
    let base = if base.is_empty() { "bridge" } else { base.trim_end_matches('-') };
    let mut names = std::iter::once(base.to_owned()).chain((2..).map(|number| format!("{base}-{number}")));
    names.find(|name| bridges.iter().all(|bridge| bridge.name != *name)).unwrap_or_default()
}

/// `None` if every bridge behaves as the line specifies.
fn omission_reason(line: &Line) -> Result<Option<&'static str>, ImportError> {
    let (differs, reason) = match current_name(line) {
        "cleansession" | "local_cleansession" => (line.boolean()?, "the session is always persistent"),
        "round_robin" => (line.boolean()?, "a bridge has one address"),
        "bridge_require_ocsp" => (line.boolean()?, "OCSP is not supported"),
        "bridge_outgoing_retain" => {
            (!line.boolean()?, "the retain flag is cleared only if an MQTT 5 broker does not support it")
        }
        "bridge_attempt_unsubscribe" => (true, "the bridge unsubscribes only from routes that you remove"),
        "start_type" | "idle_timeout" | "threshold" => {
            (line.word() != "automatic", "the bridge always stays connected")
        }
        "restart_timeout" => (true, "the bridge reconnects after 1 to 30 seconds"),
        "local_clientid" => (true, "the local client ID is $bridge/NAME"),
        "local_username" | "local_password" => {
            (true, "local authentication and ACLs do not apply to bridges")
        }
        "remote_password" => (true, "it has no effect without remote_username"),
        "notification_topic" => (true, "notifications are disabled"),
        "bridge_certfile" | "bridge_keyfile" | "bridge_insecure" | "bridge_tls_version" => {
            (true, "TLS is disabled without bridge_cafile or bridge_capath")
        }
        "bridge_alpn" => (true, "ALPN is not supported; use a port that does not require it"),
        _ => (true, "there is no equivalent setting"),
    };
    Ok(differs.then_some(reason))
}
