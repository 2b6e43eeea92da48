//! Streams: queues whose messages have unique, ordered send timestamps.

pub mod entry;
pub mod receipt;
pub mod segment;
pub mod timestamp;
