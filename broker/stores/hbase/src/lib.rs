//! The adapter for Apache HBase. `docs/internals/formats.md#hbase-layout` describes the stored data.
//!
//! Each partition and each partition group is one row, so every step is atomic without a coprocessor.

mod append;
mod catalog;
mod clean;
mod connection;
mod contention;
mod failure;
mod head;
mod identity;
mod layout;
mod read;
mod schema;
mod state;

use connection::{HbaseConnection, Shared};
use futures::FutureExt;
use std::sync::Arc;
use tidemill_contract::config::{Hbase, HbaseDurability};
use tidemill_hbase::{Client, Cluster, Connector, Durability, Error, Stream, Table, TableName};
use tidemill_store::Capabilities;
use tidemill_store_remote::adapter::{Adapter, Connection, Reply};
use tidemill_store_remote::dial::{Dialer, addresses};

const SECTION: &str = "hbase";
const DEFAULT_USER: &str = "tidemill";

/// One store in one HBase table.
pub struct HbaseAdapter {
    cluster: Arc<Cluster>,
    table: TableName,
    durability: Durability,
    shared: Arc<Shared>,
}

impl HbaseAdapter {
    /// Performs no I/O.
    #[must_use]
    pub fn new(config: &Hbase, table: &str) -> Self {
        let dialer = Dialer::new(SECTION, config.tls.clone());
        let shared = Arc::new(Shared::new(dialer.clone(), config.create_table.unwrap_or(true)));
        let connector: Connector = Box::new(move |address| dial(dialer.clone(), address).boxed());
        let servers = addresses(&config.bootstrap_servers).map(str::to_owned).collect();
        let cluster = Cluster::new(connector, servers, config.user.as_deref().unwrap_or(DEFAULT_USER));
        let durability = match config.durability {
            HbaseDurability::Replicas => Durability::SyncWal,
            HbaseDurability::Fsync => Durability::FsyncWal,
        };
        Self { cluster, table: TableName::new(table), durability, shared }
    }

    /// Locates the table, with the connection settings and the durability of this adapter.
    ///
    /// # Errors
    ///
    /// Those of [`Table::open`].
    pub async fn open_table(&self) -> Result<Table, Error> {
        Table::open(Client::new(&self.cluster), self.table.clone(), self.durability).await
    }
}

impl Adapter for HbaseAdapter {
    fn kind(&self) -> &'static str {
        SECTION
    }

    fn connect(&self) -> Reply<'_, Box<dyn Connection>> {
        Arc::clone(&self.shared).reply(async {
            self.shared.dialer.check_files()?;
            let connection =
                HbaseConnection { table: self.open_table().await?, shared: Arc::clone(&self.shared) };
            Ok(Box::new(connection) as Box<dyn Connection>)
        })
    }

    /// A snapshot captures each region at a different time. After a restore, the state can therefore refer to offsets
    /// above the end of a log, or below its start.
    fn capabilities(&self) -> Capabilities {
        Capabilities { reuses_offsets: true, external_deletion: true, ..Capabilities::SHARED }
    }
}

async fn dial(dialer: Dialer, address: String) -> Result<Stream, Error> {
    Ok(Box::new(dialer.connect(&address).await.map_err(|error| Error::Connect(error.into()))?))
}
