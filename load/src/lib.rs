//! A load generator that checks every message. `tidemill bench` and `make bench` use it.

pub mod client;
pub mod inbox;
pub mod latencies;
mod link;
pub mod messages;
pub mod pair;
pub mod peer;
mod publisher;
mod sequences;
mod subscriber;
pub mod totals;
mod websocket;
pub mod wire;
