//! Streams: queues whose messages have unique, ordered send timestamps. [`partition::StreamPartition`] contains the
//! state and the decisions of one partition's owner.

pub mod call;
pub mod entry;
pub mod field;
pub mod key;
pub mod manifest;
pub mod partition;
pub mod receipt;
pub mod repeats;
pub mod rules;
pub mod segment;
pub mod timestamp;
pub mod token;
pub mod wake;

mod filter_index;
mod progress;
mod ranges;
mod scan;
mod topic_index;

#[cfg(test)]
mod buffer_tests;
#[cfg(test)]
mod consumer_model_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod wake_tests;
