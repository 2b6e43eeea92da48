//! Everything between a client's socket and the store. The publish path stays in this one crate, because the `quick`
//! profile has no link-time optimization.

pub mod access;
mod clock;
pub mod connection;
pub mod listener;
pub mod mailbox;
pub mod metrics;
pub mod otlp;
pub mod quota;
pub mod registry;
pub mod reload;
pub mod router;
pub mod stream_service;
pub mod sys;
pub mod transport;
