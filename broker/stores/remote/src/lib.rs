//! The store contract on a database that brokers share.
//!
//! This crate implements batching, retries, tailing, fencing, the detection of lost data, cleaning and health. A database
//! needs only an [`adapter::Adapter`]. See `docs/internals/stores.md#database-stores`.

pub mod adapter;
mod appender;
mod changes;
mod cleaner;
pub mod dial;
mod entry;
mod fetcher;
mod health;
mod heartbeat;
mod hints;
mod history;
mod identity;
mod lane;
mod log;
mod log_state;
mod metrics;
mod migrate;
mod probe;
mod reader;
mod reserve;
mod session;
mod settings;
mod state;
mod store;
pub mod url;

#[cfg(any(test, feature = "test-util"))]
pub mod conformance;
#[cfg(test)]
mod tests;

pub use hints::Hint;
pub use settings::{Retention, Settings};
pub use store::RemoteStore;
