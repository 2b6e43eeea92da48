//! Everything between a client's socket and the store. The publish path stays in this one crate, because the `quick`
//! profile has no link-time optimization. Small functions that it calls in other crates need `#[inline]`.

pub mod connection;
pub mod listener;
pub mod mailbox;
pub mod otlp;
pub mod registry;
pub mod router;
pub mod stream_service;
pub mod sys;
pub mod transport;
