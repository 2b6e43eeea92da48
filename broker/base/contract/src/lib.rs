//! What the operator and the broker share: the config file, the names of topics, leases and labels, the ports, the
//! documents of the admin API, the YAML parser, and the formatting of errors. Only `input_file` performs I/O.
// These types are the reference of the config file and of the admin documents.
#![warn(missing_docs)]

pub mod admin;
pub mod bridges;
pub mod cloud;
pub mod config;
pub mod error_chain;
pub mod input_file;
pub mod names;
pub mod network;
pub mod ports;
pub mod rules;
pub mod span;
pub mod streams;
pub mod text;
pub mod tls_error;
pub mod topics;
pub mod units;
pub mod warnings;
pub mod watches;
pub mod yaml;
