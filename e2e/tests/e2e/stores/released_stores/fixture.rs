//! Writes and restores the fixture of one store, scenario and release.

use super::dump;
use super::site::{Site, Store};
use crate::processes::released_kafka::{RECORDS, topics};
use serde_json::Value;
use std::path::PathBuf;
use tempfile::{NamedTempFile, TempDir};
use tidemill_e2e::stores::Kind;
use tidemill_testkit::released::fixtures;
use tidemill_testkit::released::write::Released;
use tokio::process::Command;

#[derive(Clone, Copy)]
pub(super) struct Fixture {
    pub(super) store: Store,
    pub(super) scenario: &'static str,
    pub(super) commit: &'static str,
    /// Unique among the fixtures of the scenario.
    pub(super) number: u16,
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
        let site = Site::new(self.store, &self.name(), tempfile::tempdir().unwrap()).await;
        Some(Writer { fixture: self, binary, site, config_file: NamedTempFile::new().unwrap() })
    }

    pub(super) fn unpack(self) -> TempDir {
        fixtures::unpack(&self.directory(), self.commit)
    }

    pub(super) async fn restore(self) -> Site {
        let site = Site::new(self.store, &self.name(), self.unpack()).await;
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
