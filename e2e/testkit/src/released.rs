//! Writes and verifies the data of released brokers. See `broker/tests/data/released/README.md`.

pub mod find;
pub mod fixtures;
pub mod scenario;
pub mod streams;
pub mod write;
