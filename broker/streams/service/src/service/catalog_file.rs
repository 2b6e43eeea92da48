//! Where the definitions come from: `streamsFile`, or the config and, on one machine, the admin API.

use crate::owner::undefined::UndefinedStreams;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidemill_contract::config::{Config, ConfigError, Coordination};
use tidemill_contract::streams::{Catalog, Stream, check_all};
use tidemill_reload::{FileError, Reloads, read_text};
use tidemill_server::stream_service::StreamError;
use tokio::sync::watch;

const FILE_NAME: &str = "streams.json";

pub(super) struct CatalogFile {
    /// The newest that this broker knows of.
    pub(super) wanted: watch::Sender<Arc<Catalog>>,
    pub(super) partitions: u16,
    /// `None` where the admin API changes nothing.
    own: Option<Mutex<Own>>,
}

struct Own {
    path: PathBuf,
    configured: Vec<Stream>,
    /// The buffers of the configured bridges.
    buffers: Vec<Stream>,
    saved: Saved,
}

/// The file in the data directory.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Saved {
    catalog: Catalog,
    /// As the config had them at the last start that had them. Only a change of the config overrides one through the admin API.
    configured: Vec<Stream>,
}

impl CatalogFile {
    pub(super) fn open(config: &Config, reloads: &Reloads) -> Result<Self, FileError> {
        let path = config.data.directory.join(FILE_NAME);
        if config.streams_file.is_none()
            && !path.exists()
            && path.with_file_name("streams").read_dir().is_ok_and(|mut logs| logs.next().is_some())
        {
            tracing::error!(
                path = %path.display(),
                "found stream logs, but the stream definitions are missing; serving only the streams in the \
                 config"
            );
        }
        Self::read(config, reloads)
    }

    pub(super) fn read(config: &Config, reloads: &Reloads) -> Result<Self, FileError> {
        let (wanted, partitions) = (watch::Sender::<Arc<Catalog>>::default(), config.partition_count());
        if let Some(path) = config.streams_file.clone() {
            let newest = wanted.clone();
            reloads.watch("streamsFile", vec![path.clone()], move |_| {
                offer(&newest, read(&path)?, partitions).map_err(|reason| FileError::new(&path, reason))
            })?;
            return Ok(Self { wanted, partitions, own: None });
        }
        let (path, is_alone) =
            (config.data.directory.join(FILE_NAME), config.coordination != Coordination::Kubernetes);
        let saved = if is_alone && path.exists() {
            serde_json::from_str(&read_text(&path)?).map_err(|error| FileError::new(&path, error))?
        } else {
            Saved::default()
        };
        let mut streams = definitions(&saved.catalog);
        for stream in config
            .streams
            .iter()
            .filter(|one| !saved.configured.contains(one) || saved.catalog.get(&one.name).is_none())
        {
            let was_configured = |known: &Stream| known == stream || saved.configured.contains(known);
            if saved.catalog.get(&stream.name).is_some_and(|made| !was_configured(&made.definition)) {
                tracing::warn!(
                    stream = stream.name,
                    "new or changed config entry replaces the definition from the admin API"
                );
            }
            streams.retain(|known| known.name != stream.name);
            streams.push(stream.clone());
        }
        let catalog = with_buffers(&saved.catalog, streams, config);
        wanted.send_replace(Arc::new(catalog.map_err(|error| FileError::new(&path, error))?));
        Ok(Self {
            wanted,
            partitions,
            own: is_alone.then(|| {
                Mutex::new(Own {
                    path,
                    configured: config.streams.clone(),
                    buffers: config.buffer_streams(),
                    saved,
                })
            }),
        })
    }

    pub(super) fn save_configured(&self) -> Result<(), FileError> {
        self.own.as_ref().map_or(Ok(()), |own| own.lock().save(&self.wanted.borrow()))
    }

    pub(super) fn configure_buffers(&self, config: &Config) -> Result<(), String> {
        // The author of that file also defines the buffers.
        if config.streams_file.is_some() {
            return Ok(());
        }
        let (own, current) = (self.own.as_ref().map(Mutex::lock), self.wanted.borrow().clone());
        let catalog =
            with_buffers(&current, definitions(&current), config).map_err(|error| error.to_string())?;
        match own {
            Some(mut own) => {
                own.save(&catalog).map_err(|error| error.to_string())?;
                own.buffers = config.buffer_streams();
                self.wanted.send_replace(Arc::new(catalog));
                Ok(())
            }
            None if catalog == *current => Ok(()),
            None => Err("bridges: a running cluster needs streamsFile to add or change a buffer".to_owned()),
        }
    }

    /// Makes, changes or deletes a stream; true if there was none. Blocks.
    pub(super) fn change(
        &self,
        name: String,
        to: Option<Stream>,
        undefined: &UndefinedStreams,
    ) -> Result<bool, StreamError> {
        let stream = || name.clone();
        let Some(mut own) = self.own.as_ref().map(Mutex::lock) else {
            return Err(StreamError::Conflict {
                stream: name,
                reason: "streams are read-only in the API of this broker; change them in spec.streams or in the streamsFile"
                    .into(),
            });
        };
        if own.buffers.iter().any(|buffer| buffer.name == name) {
            let reason =
                "the stream is the buffer of a bridge; change or remove the bridge in the config".into();
            return Err(StreamError::Conflict { stream: name, reason });
        }
        let is_new = own.saved.catalog.get(&name).is_none();
        if is_new && to.is_none() {
            return Err(StreamError::Unknown { stream: name });
        }
        let mut streams = definitions(&own.saved.catalog);
        streams.retain(|known| known.name != name);
        streams.extend(to);
        check_all(&streams, self.partitions)
            .map_err(|error| StreamError::Invalid { stream: stream(), reason: error.to_string() })?;
        let mut catalog = own
            .saved
            .catalog
            .changed_to(&streams, 0)
            .map_err(|error| StreamError::Conflict { stream: stream(), reason: error.to_string() })?;
        if let Some(new) = streams.last().filter(|_| is_new)
            && let Some(id) = undefined
                .continued_by(new, self.partitions)
                .map_err(|reason| StreamError::Conflict { stream: stream(), reason })?
        {
            catalog.restore(id);
        }
        own.save(&catalog)
            .map_err(|error| StreamError::Unavailable { stream: stream(), reason: error.to_string() })?;
        self.wanted.send_replace(Arc::new(catalog));
        Ok(is_new)
    }
}

/// Takes a catalog of a file or a peer if it is newer. The error is for people.
pub(super) fn offer(
    wanted: &watch::Sender<Arc<Catalog>>,
    catalog: Catalog,
    partitions: u16,
) -> Result<(), String> {
    catalog.check(partitions).map_err(|error| error.to_string())?;
    let known = wanted.borrow().clone();
    let is_newer = |known: &Catalog| catalog.revision > known.revision || *known == Catalog::default();
    if is_newer(&known) {
        let stay =
            catalog.streams.iter().filter(|made| known.streams.iter().any(|before| before.id() == made.id()));
        known
            .changed_to(&stay.map(|made| made.definition.clone()).collect::<Vec<_>>(), 0)
            .map_err(|error| error.to_string())?;
        wanted.send_if_modified(|known| {
            let is_taken = is_newer(known) && **known != catalog;
            if is_taken {
                *known = Arc::new(catalog.clone());
            }
            is_taken
        });
    } else if catalog.revision == known.revision && catalog != *known {
        return Err(format!(
            "revision {} already exists with different streams; a change requires a higher revision",
            known.revision
        ));
    }
    Ok(())
}

/// The catalog with `streams` and the configured buffers. The buffer of a removed bridge stays, like a stream.
fn with_buffers(
    current: &Catalog,
    mut streams: Vec<Stream>,
    config: &Config,
) -> Result<Catalog, ConfigError> {
    config.bridges.iter().try_for_each(|bridge| bridge.check_against(current))?;
    for buffer in config.buffer_streams() {
        streams.retain(|known| known.name != buffer.name);
        streams.push(buffer);
    }
    let catalog = current.changed_to(&streams, 0)?;
    catalog.check(config.partition_count()).map(|()| catalog)
}

fn definitions(catalog: &Catalog) -> Vec<Stream> {
    catalog.streams.iter().map(|made| made.definition.clone()).collect()
}

fn read(path: &Path) -> Result<Catalog, FileError> {
    let catalog = tidemill_contract::yaml::parse_catalog(&read_text(path)?)
        .map_err(|fault| FileError::new(path, fault))?;
    catalog.streams.iter().for_each(|made| warn_about(&made.definition));
    Ok(catalog)
}

pub(super) fn warn_about(stream: &Stream) {
    for warning in tidemill_contract::warnings::of_config(&format!("streams[{}]", stream.name), stream) {
        tracing::warn!(warning, "suspicious config value");
    }
}

impl Own {
    fn save(&mut self, catalog: &Catalog) -> Result<(), FileError> {
        // An entry that is absent from the config for a while has not changed when it returns.
        let is_absent = |one: &&Stream| {
            self.configured.iter().all(|present| present.name != one.name)
                && catalog.streams.iter().chain(&catalog.deleted).any(|made| made.definition.name == one.name)
        };
        let configured = self.configured.iter().chain(self.saved.configured.iter().filter(is_absent));
        let saved = Saved { catalog: catalog.clone(), configured: configured.cloned().collect() };
        if saved == self.saved {
            return Ok(());
        }
        let write = || {
            let unfinished = self.path.with_extension("new");
            let mut file = File::create(&unfinished)?;
            file.write_all(&serde_json::to_vec_pretty(&saved)?)?;
            file.sync_all()?;
            std::fs::rename(unfinished, &self.path)?;
            File::open(self.path.with_file_name("."))?.sync_all()
        };
        write()
            .map_err(|error| FileError::new(&self.path, format_args!("cannot write the file: {error}")))?;
        self.saved = saved;
        Ok(())
    }
}
