//! Converts a mosquitto.conf. Each converter takes its options from the file, and the report lists the remaining ones.

mod access;
mod bridge;
mod conf;
mod connection;
mod database;
mod limits;
mod listener;
mod routes;
pub mod snapshot;
mod tls;

use crate::{ImportError, Malformed, output};
use conf::Line;
use serde_json::{Value, json};
use snapshot::Snapshot;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::Config;
use tidemill_contract::input_file;
use tidemill_contract::yaml::parse_config;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The file to import. Relative paths in it are resolved from the working directory.
    file: PathBuf,
    /// The name of Mosquitto's host, which is part of its default client ID [default: this host].
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Also import mosquitto.db into this new data directory. Stop Mosquitto first.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The path of mosquitto.db [default: from persistence_location and persistence_file].
    #[arg(long, value_name = "FILE", requires = "data")]
    database: Option<PathBuf>,
}

/// The content of mosquitto.db, which the caller must store in the data directory of `config`.
#[derive(Debug)]
pub struct PendingState {
    pub config: Config,
    pub snapshot: Snapshot,
}

/// The result of all converters.
#[derive(Default)]
struct Conversion {
    /// The config without the bridges. It has only the keys that a converter has set.
    settings: Value,
    bridges: Vec<Bridge>,
    /// The files to write, with their content.
    files: Vec<(PathBuf, String)>,
    notes: conf::Notes,
    lacks_listeners: bool,
}

/// Writes the files that the config needs to `directory`, and returns the report and its notes.
pub(crate) fn import(
    arguments: &Arguments,
    directory: &Path,
) -> Result<(String, Vec<String>, Option<PendingState>), ImportError> {
    let mut conversion = Conversion::default();
    let mut lines = conf::read(&arguments.file, &mut conversion.notes)?;
    let directory = output::create_directory(directory)?;
    for block in bridge::take_blocks(&mut lines)? {
        bridge::convert(block, arguments.hostname.as_deref(), &directory, &mut conversion)?;
    }
    access::convert(&mut lines, &directory, &mut conversion)?;
    limits::convert(&mut lines, &mut conversion)?;
    let snapshot = read_database(arguments, &mut lines, &mut conversion)?;
    let Conversion { settings, bridges, files, mut notes, lacks_listeners } = conversion;
    notes.omit(&lines);
    let invalid = |reason: String| {
        ImportError::Malformed(arguments.file.clone(), Malformed::at("the converted config", reason))
    };
    let config = parse_config(&settings.to_string()).map_err(|fault| invalid(fault.message))?;
    config.check().map_err(|error| invalid(error.to_string()))?;
    if let Some(snapshot) = &snapshot {
        snapshot
            .check_limits(&config)
            .map_err(|reason| invalid(reason + " (max_queued_messages, max_queued_bytes)"))?;
    }
    let mut notes = notes.into_texts();
    if lacks_listeners {
        notes.insert(0, "no listener was converted, so no client can connect".to_owned());
    }
    let report = output::write_config(&settings, &bridges, &files, &notes, &directory)?;
    Ok((report, notes, snapshot.map(|snapshot| PendingState { config, snapshot })))
}

fn read_database(
    arguments: &Arguments,
    lines: &mut Vec<Line>,
    into: &mut Conversion,
) -> Result<Option<Snapshot>, ImportError> {
    let [enabled, location, name] = ["persistence", "persistence_location", "persistence_file"]
        .map(|name| conf::take(lines, name, &mut into.notes));
    let path = Path::new(location.as_ref().map_or("", |line| &line.value))
        .join(name.as_ref().map_or("mosquitto.db", |line| &line.value));
    let Some(data) = &arguments.data else {
        for line in [enabled, location, name].iter().flatten() {
            into.notes.add(
                line,
                format!(
                    "omitted: the broker always persists its state; to import {}, add --data DIR",
                    path.display()
                ),
            );
        }
        return Ok(None);
    };
    if data.read_dir().is_ok_and(|mut entries| {
        entries.any(|entry| entry.is_ok_and(|entry| entry.file_name() != "lost+found"))
    }) {
        return Err(ImportError::Malformed(
            data.clone(),
            Malformed::at("--data", "the directory is not empty; choose a new one"),
        ));
    }
    let data = std::path::absolute(data).map_err(|error| ImportError::Write(data.clone(), error))?;
    into.settings["data"]["directory"] = json!(data.to_string_lossy());
    let path = arguments.database.clone().unwrap_or(path);
    let bytes = input_file::read_once(&path, input_file::LARGE)
        .map_err(|error| ImportError::Read(path.clone(), error))?;
    let now_secs = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    Snapshot::parse(bytes.into(), now_secs).map(Some).map_err(|error| ImportError::Malformed(path, error))
}
