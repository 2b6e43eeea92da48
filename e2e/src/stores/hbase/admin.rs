//! Administrative operations on one table.

use crate::wait::until_true;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tidemill_hbase::{Family, Named, RegionInfo, RegionSpecifier, ServerName, Table, TableName};

const BY_ENCODED_NAME: u32 = 2;
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, PartialEq, Message)]
struct TableRequest {
    #[prost(message, required, tag = "1")]
    table: TableName,
    #[prost(message, optional, tag = "2")]
    family: Option<Family>,
}

#[derive(Clone, PartialEq, Message)]
struct MoveRequest {
    #[prost(message, required, tag = "1")]
    region: RegionSpecifier,
    #[prost(message, required, tag = "2")]
    destination: ServerName,
}

#[derive(Clone, PartialEq, Message)]
struct SplitRequest {
    #[prost(message, required, tag = "1")]
    region: RegionInfo,
    #[prost(bytes = "bytes", tag = "2")]
    row: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    table: String,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotRequest {
    #[prost(message, required, tag = "1")]
    snapshot: Snapshot,
}

pub struct Admin {
    pub table: Table,
}

impl Admin {
    /// Creates the table unless it exists.
    ///
    /// # Errors
    ///
    /// When HBase rejects the request.
    pub async fn create(&mut self, families: &[&str], split_keys: Vec<Bytes>) -> Result<()> {
        self.table.client.create_table(&self.table.name, families, split_keys).await?;
        Ok(self.table.locate().await?)
    }

    pub(super) async fn delete(&self) -> Result<()> {
        self.change("DisableTable", None).await?;
        self.change("DeleteTable", None).await
    }

    /// Sets or removes a TTL. `MIN_VERSIONS` keeps the data, so that a test can continue afterward.
    pub(super) async fn set_ttl(&self, has_ttl: bool) -> Result<()> {
        let settings =
            [("TTL", if has_ttl { "86400" } else { "2147483647" }), ("VERSIONS", "2"), ("MIN_VERSIONS", "1")];
        let attributes =
            settings.map(|(name, value)| Named { name: name.to_owned(), value: value.into() }).to_vec();
        self.change("ModifyColumn", Some(Family { name: "h".to_owned(), attributes })).await
    }

    /// Moves a region to another region server, and returns the address of that server.
    ///
    /// # Errors
    ///
    /// When the region does not move.
    pub async fn move_region(&mut self, index: usize) -> Result<String> {
        let (client, region) = (&self.table.client, &self.table.regions()[index]);
        let servers = client.status().await?.servers;
        let destination = servers
            .into_iter()
            .find(|server| server.address() != region.server)
            .context("no other server")?;
        let (address, name) = (destination.address(), &region.name);
        let encoded = name.rsplit(|byte| *byte == b'.').nth(1).context("invalid region name")?;
        let region = RegionSpecifier { kind: BY_ENCODED_NAME, name: name.slice_ref(encoded) };
        client.call_master::<()>("MoveRegion", &MoveRequest { region, destination }).await?;
        self.table.locate().await?;
        ensure!(self.table.regions()[index].server == address, "the region did not move");
        Ok(address)
    }

    /// Splits a region at a row key.
    ///
    /// # Errors
    ///
    /// When HBase rejects the request.
    pub async fn split_region(&mut self, index: usize, row: Bytes) -> Result<()> {
        let request = SplitRequest { region: self.table.regions()[index].info.clone(), row };
        self.table.client.run_procedure("SplitRegion", &request).await?;
        Ok(self.table.locate().await?)
    }

    /// Takes a snapshot while the table is in use.
    ///
    /// # Errors
    ///
    /// When HBase rejects the request.
    pub async fn take_snapshot(&self) -> Result<()> {
        let (client, request) = (&self.table.client, self.snapshot());
        client.call_master::<()>("Snapshot", &request).await?;
        let is_done = || async { Ok(client.call_master("IsSnapshotDone", &request).await?) };
        until_true("the snapshot is complete", SNAPSHOT_LIMIT, is_done).await
    }

    /// Restores the snapshot of [`Self::take_snapshot`].
    ///
    /// # Errors
    ///
    /// When HBase rejects the request.
    pub async fn restore_snapshot(&self) -> Result<()> {
        self.change("DisableTable", None).await?;
        self.table.client.run_procedure("RestoreSnapshot", &self.snapshot()).await?;
        self.change("EnableTable", None).await
    }

    fn snapshot(&self) -> SnapshotRequest {
        let table = &self.table.name;
        SnapshotRequest { snapshot: Snapshot { name: table.qualifier.clone(), table: table.to_string() } }
    }

    async fn change(&self, method: &str, family: Option<Family>) -> Result<()> {
        Ok(self
            .table
            .client
            .run_procedure(method, &TableRequest { table: self.table.name.clone(), family })
            .await?)
    }
}
