//! Valkey, PostgreSQL and HBase, each compared with a bare client. `docs/performance.md#database-stores` describes the method.

mod brokers;
mod logs;

pub(crate) use brokers::three_brokers;

use crate::table::Figure;
use anyhow::{Context, Result};
use std::time::Duration;
use tidemill_core::partition::Partitioning;
use tidemill_e2e::stores::{Kind, Section, Topology};

/// The size of a record, and of an MQTT payload.
const RECORD_BYTES: usize = 200;

pub(crate) const ROWS: [Row; 3] = [
    Row { name: "store, Valkey", kind: Kind::Valkey },
    Row { name: "store, PostgreSQL", kind: Kind::Postgres },
    Row { name: "store, HBase", kind: Kind::Hbase },
];

pub(crate) struct Row {
    pub(crate) name: &'static str,
    kind: Kind,
}

impl Row {
    /// The figures of each run. All runs share one replicated database.
    ///
    /// # Errors
    ///
    /// When a server does not start, or a message is missing, duplicated or out of order.
    pub(crate) async fn measure(&self, runs: u32, duration: Duration) -> Result<Vec<Vec<Figure>>> {
        let database = self.kind.start(Topology::Replicated).await?;
        // The brokers run first, because the servers flush the data of the append runs in the background.
        let brokers = Box::pin(brokers::measure(&*database, runs, duration)).await.context("brokers")?;
        // On one thread, the store cannot send a call before a writer has submitted all records of its round.
        let logs = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(logs::measure(&*database, runs, duration))
        });
        let logs = logs.await?.context("appends and reads")?;
        Ok(logs.into_iter().zip(brokers).map(|(logs, brokers)| [logs, brokers].concat()).collect())
    }
}

fn partitioning(section: &Section) -> Result<Partitioning> {
    let config = section.config();
    Ok(Partitioning::new(config.partition_count(), config.group_count())?)
}
