//! Calls to the active master. Reads and writes do not need it.

use crate::messages::{
    ActiveMaster, ClusterStatusRequest, ClusterStatusResponse, CreateTableRequest, Procedure,
    ProcedureResult, TableNames, TableSchema, TableSchemas,
};
use crate::{Client, Error, Family, ServerName, TableName};
use bytes::Bytes;
use prost::Message;
use std::time::Duration;

const OPTION_VERSION: u32 = 0;
const OPTION_SERVER_NAMES: u32 = 10;
const PROCEDURE_RUNNING: u32 = 1;
const PROCEDURE_POLL_EVERY: Duration = Duration::from_millis(50);

/// The status of an HBase cluster.
#[derive(Debug, Clone)]
pub struct Status {
    /// The version of the master, such as `2.6.4`.
    pub version: String,
    /// The live region servers.
    pub servers: Vec<ServerName>,
}

impl Client {
    /// Calls a method of `MasterService`.
    ///
    /// # Errors
    ///
    /// When no master is active, or the call fails.
    pub async fn call_master<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Error> {
        let mut address = self.master.lock().take();
        if address.is_none() {
            let active: ActiveMaster = self.query_registry("GetActiveMaster").await?;
            address = active.server.as_ref().map(ServerName::address);
        }
        let address = address.ok_or_else(|| Error::Unavailable("HBase has no active master".to_owned()))?;
        let response = self.call(&address, "MasterService", method, request).await?;
        *self.master.lock() = Some(address);
        Ok(response)
    }

    /// Calls a method that starts a procedure, and waits until the procedure has finished.
    ///
    /// # Errors
    ///
    /// When a call or the procedure fails.
    pub async fn run_procedure(&self, method: &str, request: &impl Message) -> Result<(), Error> {
        let procedure: Procedure = self.call_master(method, request).await?;
        loop {
            let result: ProcedureResult = self.call_master("getProcedureResult", &procedure).await?;
            if result.state != PROCEDURE_RUNNING {
                return Error::check(result.failure.map(|failure| failure.exception));
            }
            tokio::time::sleep(PROCEDURE_POLL_EVERY).await;
        }
    }

    /// Returns the version and the region servers.
    ///
    /// # Errors
    ///
    /// Those of [`Self::call_master`].
    pub async fn status(&self) -> Result<Status, Error> {
        let request = ClusterStatusRequest { options: vec![OPTION_VERSION, OPTION_SERVER_NAMES] };
        let ClusterStatusResponse { status } = self.call_master("GetClusterStatus", &request).await?;
        Ok(Status { version: status.version.text, servers: status.servers })
    }

    /// Returns the column families of a table, or `None` if the table does not exist.
    ///
    /// # Errors
    ///
    /// Those of [`Self::call_master`].
    pub async fn families(&self, table: &TableName) -> Result<Option<Vec<Family>>, Error> {
        let request = TableNames { tables: vec![table.clone()] };
        let TableSchemas { mut schemas } = self.call_master("GetTableDescriptors", &request).await?;
        Ok(schemas.pop().map(|schema| schema.families))
    }

    /// Creates a table with default settings, unless it exists. The master serializes concurrent attempts.
    ///
    /// # Errors
    ///
    /// Those of [`Self::run_procedure`].
    pub async fn create_table(
        &self,
        table: &TableName,
        families: &[&str],
        split_keys: Vec<Bytes>,
    ) -> Result<(), Error> {
        let families =
            families.iter().map(|&name| Family { name: name.to_owned(), attributes: Vec::new() }).collect();
        let request =
            CreateTableRequest { schema: TableSchema { table: table.clone(), families }, split_keys };
        match self.run_procedure("CreateTable", &request).await {
            Err(error) if error.is("TableExistsException") => Ok(()),
            result => result,
        }
    }
}
