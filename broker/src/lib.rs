//! The broker, as a library for its binary and tests.

pub mod access;
pub mod access_command;
pub mod admin;
pub mod admission;
pub mod app;
pub mod assembly;
mod background;
mod clock;
pub mod cluster;
pub mod config_file;
pub mod connection;
pub mod listener;
pub mod log;
pub mod log_command;
pub mod mailbox;
pub mod memory;
pub mod metrics;
pub mod owner;
pub mod registry;
pub mod reload;
pub mod router;
mod sockets;
pub mod streams;
pub mod sys;
mod tick;
pub mod transport;
mod yaml;
