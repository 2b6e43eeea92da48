//! The connection of one lane, and the caches that all lanes share.

use crate::failure::Result;
use crate::head::HeadCache;
use crate::schema::LastCheck;
use crate::{append, catalog, clean, identity, read, state};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_hbase::Table;
use tidemill_store::Bounds;
use tidemill_store_remote::adapter::{
    Append, Call, Changes, Connection, Expiry, Inspection, LastCommit, LogInfo, LogPartition, Ownership,
    Page, Progress, Read, Reply, StatePage, StoreRecord, StoredBlock,
};
use tidemill_store_remote::dial::Dialer;

pub(crate) struct Shared {
    pub(crate) dialer: Dialer,
    pub(crate) creates_table: bool,
    pub(crate) heads: HeadCache,
    /// The highest number of an append call, by process and lane. A broker has one such lane.
    pub(crate) attempted: Mutex<HashMap<(u64, u8), u64>>,
    /// The token of an owner, and an offset above which all index blocks of that owner end.
    pub(crate) index_floors: Mutex<HashMap<Partition, (u64, Offset)>>,
    /// The key of the log at which the deletion of expired lanes continues.
    pub(crate) next_to_clean: Mutex<u64>,
    pub(crate) last_check: Mutex<LastCheck>,
}

impl Shared {
    pub(crate) fn new(dialer: Dialer, creates_table: bool) -> Self {
        Self {
            dialer,
            creates_table,
            heads: HeadCache::default(),
            attempted: Mutex::default(),
            index_floors: Mutex::default(),
            next_to_clean: Mutex::default(),
            last_check: Mutex::default(),
        }
    }

    pub(crate) fn reply<'a, T>(
        self: Arc<Self>,
        call: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Reply<'a, T> {
        Box::pin(async move { call.await.map_err(|failure| failure.classify(&self.dialer)) })
    }
}

/// The region locations are not refreshed after an error. The caller reconnects, and thereby checks the identity again.
pub(crate) struct HbaseConnection {
    pub(crate) table: Table,
    pub(crate) shared: Arc<Shared>,
}

impl Connection for HbaseConnection {
    fn inspect(&mut self, process: u64) -> Reply<'_, Inspection> {
        Arc::clone(&self.shared).reply(identity::inspect(self, process))
    }

    fn create<'a>(&'a mut self, record: &'a StoreRecord, partitioning: Partitioning) -> Reply<'a, ()> {
        Arc::clone(&self.shared).reply(identity::create(self, record, partitioning))
    }

    fn replace<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        Arc::clone(&self.shared).reply(identity::replace(&self.table, former, record))
    }

    fn rewrite<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        self.replace(former, record)
    }

    fn ping(&mut self, call: Call) -> Reply<'_, ()> {
        Arc::clone(&self.shared).reply(identity::ping(&self.table, call))
    }

    fn append<'a>(&'a mut self, call: Call, appends: &'a [Append]) -> Reply<'a, Vec<Option<Offset>>> {
        Arc::clone(&self.shared).reply(append::append(self, call, appends))
    }

    fn read<'a>(&'a mut self, _: Call, reads: &'a [Read]) -> Reply<'a, Vec<Option<Page>>> {
        Arc::clone(&self.shared).reply(read::read(self, reads))
    }

    fn trim(&mut self, _: Call, at: LogPartition, floor: Offset) -> Reply<'_, Option<(Bounds, Progress)>> {
        Arc::clone(&self.shared).reply(clean::trim(self, at, floor))
    }

    fn forget<'a>(&'a mut self, _: Call, ends: &'a [Offset]) -> Reply<'a, ()> {
        Arc::clone(&self.shared).reply(clean::forget(&self.table, ends))
    }

    fn open_log<'a>(&'a mut self, _: Call, name: &'a str, proposed: LogInfo) -> Reply<'a, LogInfo> {
        Arc::clone(&self.shared).reply(catalog::open_log(&self.table, name, proposed))
    }

    fn delete_log<'a>(&'a mut self, _: Call, name: &'a str) -> Reply<'a, ()> {
        Arc::clone(&self.shared).reply(catalog::delete_log(&self.table, name))
    }

    fn clean(&mut self, _: Call, expiry: Expiry) -> Reply<'_, Progress> {
        Arc::clone(&self.shared).reply(clean::clean(self, expiry))
    }

    fn fence(&mut self, _: Call, owner: Ownership) -> Reply<'_, LastCommit> {
        Arc::clone(&self.shared).reply(state::fence(&self.table, owner))
    }

    fn load(&mut self, _: Call, owner: Ownership, cursor: Option<Bytes>) -> Reply<'_, StatePage> {
        Arc::clone(&self.shared).reply(state::load(&self.table, owner, cursor))
    }

    fn commit<'a>(&'a mut self, _: Call, owner: Ownership, changes: &'a Changes) -> Reply<'a, ()> {
        Arc::clone(&self.shared).reply(state::commit(self, owner, changes))
    }

    fn blocks(
        &mut self,
        _: Call,
        group: PartitionGroup,
        partition: Partition,
        from: Offset,
    ) -> Reply<'_, Vec<StoredBlock>> {
        Arc::clone(&self.shared).reply(state::blocks(&self.table, group, partition, from))
    }
}
