//! Reads the config file again when it changes, and applies its live settings to the running broker.

use super::{Running, descriptors, queues};
use crate::config_file::{self, Environment, Overrides};
use std::path::PathBuf;
use std::sync::Arc;
use tidemill_bridges::Bridges;
use tidemill_cluster_api::Coordination;
use tidemill_contract::config::Config;
use tidemill_contract::error_chain::with_causes;
use tidemill_owner::parts::QueueRules;
use tidemill_reload::FileError;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_server::connection::{ConnectionLimiter, Services};
use tidemill_streams::service::Streams;
use tokio::sync::watch;

/// The config that is in effect.
#[derive(Debug, Clone)]
pub struct LiveConfig {
    config: watch::Sender<Arc<Config>>,
    queue_rules: watch::Sender<QueueRules>,
}

impl LiveConfig {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            config: watch::Sender::new(Arc::new(config.clone())),
            queue_rules: watch::Sender::new(queues::rules(config)),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Config>> {
        self.config.subscribe()
    }

    pub(super) fn queue_rules(&self) -> watch::Receiver<QueueRules> {
        self.queue_rules.subscribe()
    }

    /// Writes the hash of the live settings to the member Lease: at once, and after each change until the future is dropped.
    pub(super) fn announce(&self, coordination: Arc<dyn Coordination>) -> impl Future<Output = ()> + use<> {
        let mut config = self.subscribe();
        coordination.set_settings_hash(config.borrow_and_update().live_hash());
        async move {
            while config.changed().await.is_ok() {
                coordination.set_settings_hash(config.borrow_and_update().live_hash());
            }
        }
    }
}

/// Where the config comes from. Flags and environment variables override the file after a reload, too.
#[derive(Debug)]
pub struct ConfigSource {
    pub file: PathBuf,
    pub overrides: Overrides,
    pub environment: Environment,
}

impl Running {
    /// Applies the live settings of the config file whenever it changes.
    pub fn watch_config(&self, source: ConfigSource) {
        // A pipe can be read only once.
        if !source.file.is_file() {
            return;
        }
        let path = source.file.clone();
        let reloader = Reloader {
            may_be_empty: is_empty(&source),
            source,
            live: self.data_path.config.clone(),
            services: Arc::clone(&self.services),
            bridges: Arc::clone(&self.data_path.bridges),
            streams: Arc::clone(&self.data_path.streams),
            connections: Arc::clone(&self.connections),
            troubles: Arc::clone(&self.data_path.troubles),
        };
        self.data_path.reloads.watch_config(path, move || reloader.reload());
    }
}

struct Reloader {
    source: ConfigSource,
    /// The file was empty at startup. Otherwise an empty file is more likely a failed write than a request for all defaults.
    may_be_empty: bool,
    live: LiveConfig,
    services: Arc<Services>,
    bridges: Arc<Bridges>,
    streams: Arc<Streams>,
    connections: Arc<ConnectionLimiter>,
    troubles: Arc<HealthIssues>,
}

impl Reloader {
    fn reload(&self) -> Result<(), FileError> {
        let current = Arc::clone(&self.live.config.borrow());
        let define_buffers =
            |wanted| self.streams.configure_buffers(&current.with_live_settings_of(&wanted)).map(|()| wanted);
        let wanted = self.read(&current).and_then(define_buffers).map_err(|error| {
            tracing::error!(error, "cannot load the changed config file; keeping the previous settings");
            self.report(format!("config reload failed, so the previous settings remain in use: {error}"));
            FileError::new(&self.source.file, error)
        })?;
        let next = current.with_live_settings_of(&wanted);
        if next != *current {
            let keys = current.changed_keys(&next).join(", ");
            self.apply(&current, next);
            tracing::info!(keys, "settings applied");
        }
        let keys = current.restart_keys(&wanted).join(", ");
        if keys.is_empty() {
            self.troubles.end(Affected::Config);
        } else {
            tracing::warn!(keys, "changed config keys need a restart");
            self.report(format!("restart the broker to apply the changed config keys: {keys}"));
        }
        Ok(())
    }

    fn read(&self, current: &Config) -> Result<Config, String> {
        let ConfigSource { file, overrides, environment } = &self.source;
        if !self.may_be_empty && is_empty(&self.source) {
            return Err(format!("{} is empty; write {{}} to use the defaults", file.display()));
        }
        let wanted =
            config_file::load(Some(file), overrides, environment).map_err(|error| with_causes(&error))?;
        // The live settings must also be valid together with the keys that keep their values.
        current.with_live_settings_of(&wanted).check().map_err(|error| with_causes(&error))?;
        wanted.check_tenant_change(current).map_err(|error| error.to_string())?;
        Ok(wanted)
    }

    fn apply(&self, current: &Config, next: Config) {
        if next.limits.connections != current.limits.connections {
            self.connections.set_connections_max(descriptors::connections_max(&next));
        }
        self.live.queue_rules.send_replace(queues::rules(&next));
        self.services.configure(&next);
        self.bridges.configure(&next);
        // Last, because it announces the new hash.
        self.live.config.send_replace(Arc::new(next));
    }

    fn report(&self, reason: String) {
        self.troubles.report(HealthIssue::new(Affected::Config, reason));
    }
}

/// Comments and a document marker do not count.
fn is_empty(source: &ConfigSource) -> bool {
    let has_no_key = |line: &str| line.is_empty() || line == "---" || line.starts_with('#');
    tidemill_reload::read_text(&source.file).is_ok_and(|text| text.lines().map(str::trim).all(has_no_key))
}
