//! Small parts that all broker crates use. None of them knows about MQTT or about a particular store.

pub mod admission;
pub mod background;
pub mod backoff;
pub mod clock;
pub mod data_directory;
pub mod format;
pub mod health;
pub mod lifecycle;
pub mod memory;
pub mod platform;
pub mod random;
pub mod sockets;
pub mod tick;
pub mod timeout;
