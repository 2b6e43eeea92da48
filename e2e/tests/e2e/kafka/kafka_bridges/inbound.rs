//! Bridges from Kafka to MQTT on a single broker. `processes_bridge_inbound.rs` tests a cluster.

mod outages;
mod pacing;
mod positions;
mod records;
pub(crate) mod source;
