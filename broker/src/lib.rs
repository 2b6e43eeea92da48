//! Puts the broker together from the other crates, and provides its subcommands.

pub mod access_command;
pub mod assembly;
pub mod backup_command;
pub mod bridge_command;
pub mod config_file;
pub mod features;
pub mod import_command;
pub mod kafka_command;
pub mod kafka_producers;
pub mod log_command;
pub mod log_filter;
pub mod memory;
pub mod process;
