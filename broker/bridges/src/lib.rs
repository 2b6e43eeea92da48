//! Bridges write MQTT messages to Kafka topics. See `docs/decisions/0033-direct-bridges.md`.
//!
//! The router passes a message to a `bridge`, which maps it and queues it in the `outlet` of its Kafka topic. The
//! `supervisor` inspects the `target` and gives each outlet a producer.

mod bridge;
mod dead_letter;
mod monitor;
mod outlet;
mod pending;
mod service;
mod supervisor;
mod target;

pub use service::Bridges;
pub use target::{Layout, Target, TargetError};
