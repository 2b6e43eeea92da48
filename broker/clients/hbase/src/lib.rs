//! A client for the RPC protocol of Apache HBase 2.5 and later, with simple authentication.
//!
//! The client has no tasks, timeouts or retries. After an error, the caller locates the [`Table`] again.

mod client;
mod error;
mod master;
mod messages;
mod multi;
mod operation;
mod rpc;
mod scan;
mod table;

pub use client::{Client, Cluster, Connector};
pub use error::Error;
pub use master::Status;
pub use messages::{Cell, Family, Named, RegionInfo, RegionSpecifier, ServerName, TableName};
pub use multi::Outcome;
pub use operation::{Durability, Operation, Select, Write};
pub use rpc::{Socket, Stream};
pub use scan::{Limit, Scanned};
pub use table::{Region, Table};
