//! The decision logic of the broker. It performs no I/O, reads no clock and generates no random numbers.
//!
//! The calling code (the *shell*) passes inputs to `handle_*(…, now)`, and collects outputs with `poll_*()`.

pub mod attach;
pub mod binary;
pub mod claims;
pub mod cursor;
pub mod drain;
pub mod fence;
pub mod filter;
pub mod flow;
pub mod format;
pub mod lazy;
pub mod member;
pub mod message;
pub mod moved;
pub mod owner;
pub mod packet;
pub mod partition;
pub mod queue;
pub mod quota;
pub mod record;
pub mod retained;
pub mod routes;
pub mod serialization;
pub mod session;
pub mod shared;
pub mod state;
pub mod stream;
pub mod tenant;
pub mod time;
pub mod timeouts;
pub mod topic;
pub mod transfer;
pub mod trie;
