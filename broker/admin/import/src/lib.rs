//! `tidemill-broker import`: translates the users and rights of other brokers into a password file and a file of rules.
//! It also converts a mosquitto.conf, and reads mosquitto.db.
//!
//! Where a rule has no exact translation, an `allow` gets narrower and a `deny` wider, and a note says so.

mod command;
mod dynamic_security;
mod emqx;
mod filter;
mod hivemq;
mod input;
mod mosquitto;
mod output;
mod overlaps;
mod rabbitmq;
mod translation;
mod vernemq;

pub use command::{Import, ImportError};
pub use input::Malformed;
pub use mosquitto::{PendingState, snapshot};
