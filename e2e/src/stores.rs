//! Valkey, PostgreSQL and HBase servers for tests, and clusters of broker processes on them.

mod audited;
pub mod hbase;
pub mod postgres;
mod section;
mod selection;
mod server;
pub mod valkey;

pub use audited::Audited;
pub use section::Section;
pub use selection::{Kind, OwnServer, Store, bridge_kafka};
pub use server::ServerDirectory;

use crate::process::Process;
use crate::relay::{LinkState, Relay};
use anyhow::Result;
use bytes::Bytes;
use futures::future::BoxFuture;

/// The result of an asynchronous method of a fixture.
pub type Task<'a, T> = BoxFuture<'a, Result<T>>;

/// The servers of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    /// One process that starts quickly.
    Single,
    /// The setup for high availability, with the default durability.
    Replicated,
}

/// A running database. Its servers are killed when it is dropped, or when the test process exits.
///
/// Tests with different Tokio runtimes share a [`Topology::Single`], so it must not keep tasks or connections.
pub trait Database: Send + Sync {
    /// The config section for the store `name`, with the default number of partitions. See [`store_name`].
    fn section(&self, name: &str) -> Section;

    /// Opens a separate network path to the store `name`. It is only called for [`Topology::Single`].
    fn route<'a>(&'a self, name: &'a str) -> Task<'a, Route>;

    /// Sends SIGSTOP to all servers.
    ///
    /// # Errors
    ///
    /// When a server has exited.
    fn freeze(&self) -> Result<()>;

    /// Sends SIGCONT to all servers.
    ///
    /// # Errors
    ///
    /// When a server has exited.
    fn thaw(&self) -> Result<()>;

    /// Deletes the keys, the schema or the table of the store `name` while brokers use it.
    fn empty<'a>(&'a self, name: &'a str) -> Task<'a, ()>;

    /// Changes the password of the user of [`Self::section`], and closes the connections of that user. It changes no
    /// password file. It fails if the database has no passwords.
    fn set_password<'a>(&'a self, password: &'a str) -> Task<'a, ()>;

    /// Applies or reverts a setting that brokers reject for the existing store `name`. Returns a text that their
    /// message must contain.
    fn set_unsafe<'a>(&'a self, name: &'a str, is_unsafe: bool) -> Task<'a, &'static str>;

    /// Connects a bare client, and creates the table `name` if it is missing. The clients of one name share their data.
    fn bare_client<'a>(&'a self, name: &'a str) -> Task<'a, Box<dyn BareClient>>;
}

/// The baseline of the benchmark. It has the durability of the adapter, but assigns no offsets and detects no retries.
pub trait BareClient: Send {
    /// Stores each batch in its partition, with as few round trips as possible. A partition can occur more than once.
    fn write<'a>(&'a mut self, batches: &'a [(u16, Bytes)]) -> Task<'a, ()>;

    /// Reads all batches of a partition in order, in pages of about 1 MiB. Returns their total size in bytes.
    fn read_all(&mut self, partition: u16) -> Task<'_, usize>;
}

/// A network path from one broker to a database.
pub struct Route {
    /// The config section that uses the path.
    pub section: Section,
    /// Changes the state of all connections on the path.
    pub set_state: Box<dyn Fn(LinkState) + Send + Sync>,
}

impl Route {
    /// A path through one relay, whose address is in `section`.
    #[must_use]
    pub fn through(relay: Relay, section: Section) -> Self {
        Self { section, set_state: Box::new(move |state| relay.set(state)) }
    }
}

/// A new name that is valid as a key prefix, a schema and a table.
#[must_use]
pub fn store_name(purpose: &str) -> String {
    crate::processes::unique(purpose).replace('-', "_")
}
