//! The store and the files of one standalone broker.

use super::dump;
use crate::processes::released_kafka::{kafka_section, topic_prefix, topics};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;
use tempfile::TempDir;
use tidemill_contract::names::ENV_ALLOW_ROLLBACK;
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::environment::binary;
use tidemill_e2e::stores::Kind;

/// A broker writes these files before it opens the store.
const NOT_STORED_DATA: [&str; 2] = ["lock", "admin.token"];

#[derive(Clone, Copy)]
pub(crate) enum Store {
    Embedded,
    Kafka,
    Database(Kind),
}

pub(crate) struct Site {
    store: Store,
    /// The schema, key prefix or table in a database.
    name: String,
    directory: TempDir,
    /// Selects the store.
    pub(super) config: Value,
}

impl Site {
    pub(crate) async fn new(store: Store, name: &str, directory: TempDir) -> Self {
        let config = match store {
            Store::Embedded => json!({}),
            Store::Kafka => json!({"kafka": kafka_section(&topic_prefix())}),
            Store::Database(kind) => dump::config(kind, name).await,
        };
        Self { store, name: name.to_owned(), directory, config }
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The prefix of the broker's topics and consumer groups in Kafka.
    pub(crate) fn prefix(&self) -> &str {
        self.config["kafka"]["topicPrefix"].as_str().unwrap_or("tidemill")
    }

    pub(super) fn with_store(&self, mut config: Value) -> Value {
        config.as_object_mut().unwrap().extend(self.config.as_object().unwrap().clone());
        config
    }

    /// Starts the current broker.
    pub(crate) async fn start(&self, config: Value, environment: &[(&str, &str)]) -> Broker {
        let mut broker = self.spawn(&binary("tidemill-broker").unwrap(), config, environment);
        broker.wait_until_ready().await.unwrap();
        broker.loaded().await.unwrap()
    }

    /// Starts `program` with an empty broker log, and does not wait.
    pub(crate) fn spawn(&self, program: &Path, config: Value, environment: &[(&str, &str)]) -> Broker {
        let config = serde_json::from_value(self.with_store(config)).unwrap();
        std::fs::write(self.path().join("broker.log"), "").unwrap();
        Broker::spawn_program(program, self.path(), config, environment).unwrap()
    }

    /// With `allowRollback`, the current broker must exit and leave the data of an earlier release unchanged.
    pub(crate) async fn expect_no_migration(&self, config: Value) {
        let before = self.contents().await;

        let mut broker =
            self.spawn(&binary("tidemill-broker").unwrap(), config, &[(ENV_ALLOW_ROLLBACK, "true")]);

        expect_failure(&mut broker, "allowRollback").await;
        assert_eq!(self.changes_since(&before).await, [""; 0]);
    }

    /// The lines of a dump, or one line for each file of the embedded store.
    pub(crate) async fn contents(&self) -> BTreeSet<String> {
        let dump = match self.store {
            Store::Embedded => list_files(&self.path().join("data")),
            Store::Kafka => topics::read(self.prefix()).await,
            Store::Database(kind) => dump::read(kind, &self.name).await,
        };
        // `createTopics` adds this topic before the format is known. Its records would have their own lines.
        dump.lines().filter(|line| !line.starts_with("topic backlog ")).map(str::to_owned).collect()
    }

    /// The added and removed lines of [`Self::contents`].
    pub(crate) async fn changes_since(&self, before: &BTreeSet<String>) -> Vec<String> {
        self.contents().await.symmetric_difference(before).map(|line| format!("{line:.200}")).collect()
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

/// The broker must exit with an error that contains `cause`.
pub(crate) async fn expect_failure(broker: &mut Broker, cause: &str) {
    assert_eq!(broker.wait_for_end(READY_LIMIT).await.unwrap().code(), Some(1));
    let log = broker.log().unwrap();
    assert!(log.lines().last().is_some_and(|error| error.contains(cause)), "{log}");
}

fn list_files(directory: &Path) -> String {
    let describe = |path: &Path| {
        if path.is_dir() {
            return list_files(path);
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(path).unwrap());
        format!("{} {:x}\n", path.display(), hasher.finish())
    };
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| !NOT_STORED_DATA.iter().any(|name| path.ends_with(name)))
        .map(|path| describe(&path))
        .collect()
}
