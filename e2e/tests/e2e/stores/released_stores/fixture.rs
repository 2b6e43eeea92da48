//! Writes and restores the fixture of one store, scenario and release.

use super::dump;
use crate::processes::released_kafka::{RECORDS, kafka_section, topic_prefix, topics};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, TempDir};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::stores::Kind;
use tidemill_testkit::released::fixtures;
use tidemill_testkit::released::write::Released;
use tokio::process::Command;

#[derive(Clone, Copy)]
pub(super) enum Store {
    Embedded,
    Kafka,
    Database(Kind),
}

#[derive(Clone, Copy)]
pub(super) struct Fixture {
    pub(super) store: Store,
    pub(super) scenario: &'static str,
    pub(super) commit: &'static str,
    /// Unique among the fixtures of the scenario.
    pub(super) number: u16,
}

/// The files of a fixture, and the config that selects its store.
pub(super) struct Site {
    directory: TempDir,
    pub(super) config: Value,
}

/// A released broker with an empty store.
pub(super) struct Writer {
    fixture: Fixture,
    pub(super) binary: PathBuf,
    pub(super) site: Site,
    /// It contains local paths, so it is not a part of the fixture.
    config_file: NamedTempFile,
}

impl Fixture {
    /// The schema, key prefix or table. A dump contains this name.
    pub(super) fn name(self) -> String {
        format!("{}_{}", self.directory().replace('-', "_"), self.commit)
    }

    /// `None` unless the fixture must be written.
    pub(super) async fn writer(self) -> Option<Writer> {
        let (_, binary) = fixtures::wanted(&self.directory()).filter(|(commit, _)| commit == self.commit)?;
        let site = Site { directory: tempfile::tempdir().unwrap(), config: self.config().await };
        Some(Writer { fixture: self, binary, site, config_file: NamedTempFile::new().unwrap() })
    }

    pub(super) fn unpack(self) -> TempDir {
        fixtures::unpack(&self.directory(), self.commit)
    }

    pub(super) async fn restore(self) -> Site {
        let site = Site { directory: self.unpack(), config: self.config().await };
        let records = site.path().join(RECORDS);
        match self.store {
            Store::Embedded => {}
            Store::Kafka => topics::restore(site.prefix(), &std::fs::read_to_string(records).unwrap()).await,
            Store::Database(kind) => dump::restore(kind, &records).await,
        }
        site
    }

    fn directory(self) -> String {
        let store = match self.store {
            Store::Embedded => return self.scenario.to_owned(),
            Store::Kafka => "kafka",
            Store::Database(Kind::Postgres) => "postgres",
            Store::Database(Kind::Valkey) => "valkey",
            Store::Database(Kind::Hbase) => "hbase",
        };
        format!("{store}-{}", self.scenario)
    }

    async fn config(self) -> Value {
        match self.store {
            Store::Embedded => json!({}),
            Store::Kafka => json!({"kafka": kafka_section(&topic_prefix())}),
            Store::Database(kind) => dump::config(kind, &self.name()).await,
        }
    }
}

impl Site {
    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The prefix of the broker's topics and consumer groups in Kafka.
    pub(super) fn prefix(&self) -> &str {
        self.config["kafka"]["topicPrefix"].as_str().unwrap_or("tidemill")
    }

    /// Starts the current broker.
    pub(super) async fn start(&self, config: Value, environment: &[(&str, &str)]) -> Broker {
        let config = serde_json::from_value(self.with_store(config)).unwrap();
        Broker::start(self.path(), config, environment).await.unwrap().loaded().await.unwrap()
    }

    fn with_store(&self, mut config: Value) -> Value {
        config.as_object_mut().unwrap().extend(self.config.as_object().unwrap().clone());
        config
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.path().join("broker.log");
            println!("{}:\n{}", log.display(), std::fs::read_to_string(&log).unwrap_or_default());
        }
    }
}

impl Writer {
    pub(super) async fn start(&self, config: Value, environment: &[(&str, &str)]) -> Released {
        let mut command = Command::new(&self.binary);
        std::fs::write(&self.config_file, self.site.with_store(config).to_string()).unwrap();
        command.envs(environment.iter().copied()).arg("--config").arg(self.config_file.path());
        Released::start(command, &self.site.path().join("data")).await
    }

    /// Saves the fixture. It deletes the data from a database, so that the test can restore it under the same name.
    pub(super) async fn pack(self) {
        let Self { fixture, site, .. } = self;
        let records = site.path().join(RECORDS);
        match fixture.store {
            Store::Embedded => {}
            Store::Kafka => std::fs::write(records, topics::read(site.prefix()).await).unwrap(),
            Store::Database(kind) => {
                std::fs::write(records, dump::read(kind, &fixture.name()).await).unwrap();
                dump::delete(kind, &fixture.name()).await;
            }
        }
        fixtures::pack(site.path(), &fixture.directory(), fixture.commit);
    }
}
