//! Runs the partition groups that this broker owns: reads their logs, serves their queues and commits their state. The
//! decisions are in `tidemill_core::owner`.

pub mod backup;
mod fence_search;
mod group;
pub mod inspect;
mod intent_search;
pub mod metrics;
pub mod partition_log;
pub mod parts;
mod preparation;
pub mod read_budget;
pub mod refused;
pub mod release;
pub mod service;
pub mod stream_state;
#[cfg(test)]
mod test_records;
