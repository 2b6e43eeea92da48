//! Calls the adapter directly, without the retries of the shared layer.

use anyhow::{Context, Result};
use bytes::Bytes;
use tidemill_contract::config::Postgres;
use tidemill_core::partition::{Offset, Partition, Partitioning};
use tidemill_e2e::stores::Section;
use tidemill_store_remote::adapter::{
    Append, Call, CallError, Connection, Inspection, LogKey, LogPartition, NewEntry, Page, Read, StoreRecord,
};

pub(crate) const PARTITIONS: u16 = 32;

pub(crate) fn at(partition: u16) -> LogPartition {
    LogPartition { log: LogKey::MESSAGES, partition: Partition(partition) }
}

pub(crate) fn record(epoch: u64) -> StoreRecord {
    StoreRecord { epoch, document: "{}".into() }
}

/// `count` entries of one record each.
pub(crate) fn entries(partition: u16, count: usize, bytes: usize) -> Append {
    Append {
        at: at(partition),
        entries: vec![NewEntry { count: 1, bytes: Bytes::from(vec![7; bytes]) }; count],
    }
}

pub(crate) async fn inspect(config: &Postgres) -> Result<Inspection, CallError> {
    Writer::open(config, 1).await?.connection.inspect(1).await
}

/// Asserts that a new broker cannot use or create the store, and that the message contains `remedy`.
pub(crate) async fn assert_rejected(config: &Postgres, remedy: &str) {
    let error = Writer::create(config).await.err();
    assert!(
        matches!(&error, Some(CallError::Unusable(text)) if text.contains(remedy)),
        "{remedy}: {error:?}"
    );
}

/// One lane. A new writer of the same process repeats the call numbers.
pub(crate) struct Writer {
    pub(crate) connection: Box<dyn Connection>,
    pub(crate) call: Call,
}

impl Writer {
    pub(crate) async fn open(config: &Postgres, process: u64) -> Result<Self, CallError> {
        let connection = Section::Postgres(config.clone()).adapter().connect().await?;
        Ok(Self { connection, call: Call { epoch: 1, process, lane: 1, number: 0, confirmed: 0 } })
    }

    /// Creates the store as process 1.
    pub(crate) async fn create(config: &Postgres) -> Result<Self, CallError> {
        let mut writer = Self::open(config, 1).await?;
        writer.connection.inspect(1).await?;
        writer.connection.create(&record(1), Partitioning::new(PARTITIONS, 2).unwrap()).await?;
        Ok(writer)
    }

    pub(crate) fn next_call(&mut self) -> Call {
        self.call.number += 1;
        self.call
    }

    /// Returns the previous end of the first partition.
    pub(crate) async fn append(&mut self, appends: &[Append]) -> Result<Offset, CallError> {
        let call = self.next_call();
        Ok(self.connection.append(call, appends).await?[0].unwrap())
    }

    pub(crate) async fn append_one(&mut self) -> Result<Offset, CallError> {
        self.append(&[entries(0, 1, 10)]).await
    }

    /// Reads partition 0.
    pub(crate) async fn read(&mut self, from: Offset) -> Result<Page> {
        let (call, read) =
            (self.next_call(), Read { at: at(0), from, bytes: 1 << 20, confirmed_end: Some(from) });
        self.connection.read(call, &[read]).await?.remove(0).context("the partition is missing")
    }
}
