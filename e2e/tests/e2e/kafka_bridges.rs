//! Bridges from MQTT to Kafka on a single broker. `processes_bridges.rs` tests a cluster.

mod changes;
mod consumers;
mod dead_letters;
pub(crate) mod fixture;
mod outages;
mod records;
pub(crate) mod topic;
