//! A load generator that checks every message. `tidemill bench` and `make bench` use it.

pub mod client;
mod link;
pub mod pair;
mod publisher;
mod sequences;
mod subscriber;
pub mod totals;
pub mod wire;
