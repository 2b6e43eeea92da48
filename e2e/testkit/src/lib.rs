//! Clients and fixtures that the tests of several crates share. They need no external service.
#![allow(clippy::unwrap_used, reason = "a panic fails the calling test")]

pub mod balance;
pub mod client;
mod exchanges;
pub mod http;
pub mod message;
pub mod network;
pub mod process;
pub mod qos2;
pub mod relay;
pub mod released;
pub mod wait;
