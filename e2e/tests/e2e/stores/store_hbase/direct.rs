//! Calls the adapter without a broker.

use anyhow::{Context, Result};
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use tidemill_contract::config::Hbase;
use tidemill_core::partition::{Offset, Partition, Partitioning};
use tidemill_e2e::stores::{Section, store_name};
use tidemill_hbase::Table;
use tidemill_store_remote::adapter::{
    Append, Call, CallError, Connection, LogKey, LogPartition, NewEntry, Page, Read, StoreRecord,
};

pub(crate) const AT: LogPartition = LogPartition { log: LogKey::MESSAGES, partition: Partition(0) };
/// The row of [`AT`].
pub(crate) const LOG_ROW: Bytes = Bytes::from_static(b"\0l\0\0\0\0\0\0\0\0\0\0");
pub(crate) const GROUP_ROW: Bytes = Bytes::from_static(b"\0g\0\0");
pub(crate) const IDENTITY_ROW: Bytes = Bytes::from_static(b"\0identity");

/// A process with its own adapter.
pub(crate) struct Direct {
    pub(crate) connection: Box<dyn Connection>,
    pub(crate) call: Call,
}

impl Direct {
    /// Creates a store on the shared server. Also returns its table.
    pub(crate) async fn create(purpose: &str) -> Result<(Self, Table)> {
        let (servers, name) = (super::shared().await, store_name(purpose));
        Ok((Self::open(servers.config(&name)).await?, servers.admin(&name).await?.table))
    }

    /// Creates the store if it is missing.
    pub(crate) async fn open(config: Hbase) -> Result<Self, CallError> {
        static PROCESSES: AtomicU64 = AtomicU64::new(1);
        let process = PROCESSES.fetch_add(1, Ordering::Relaxed);
        let mut connection = Section::Hbase(config).adapter().connect().await?;
        let stored = connection.inspect(process).await?.record;
        let record = stored.unwrap_or(StoreRecord { epoch: 1, document: "{}".to_owned() });
        connection.create(&record, Partitioning::new(2, 1).unwrap()).await?;
        Ok(Self { connection, call: Call { epoch: record.epoch, process, lane: 1, number: 1, confirmed: 0 } })
    }

    pub(crate) async fn ping(&mut self) -> Result<(), CallError> {
        self.call.number += 1;
        self.connection.ping(Call { lane: Call::PROBE_LANE, ..self.call }).await
    }

    /// Appends entries with one record each, and returns the first offset.
    pub(crate) async fn append(&mut self, at: LogPartition, entries: usize, text: &str) -> Result<Offset> {
        self.call.number += 1;
        let entries = vec![NewEntry { count: 1, bytes: text.to_owned().into() }; entries];
        self.connection.append(self.call, &[Append { at, entries }]).await?[0].context("no such partition")
    }

    pub(crate) async fn read(&mut self, from: Offset) -> Result<Page> {
        let read = Read { at: AT, from, bytes: 1 << 20, confirmed_end: None };
        self.connection.read(self.call, &[read]).await?.remove(0).context("no such partition")
    }
}
