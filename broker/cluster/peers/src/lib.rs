//! The links between brokers, and what runs over them: route exchange, forwarding and requests.
//! `docs/internals/peer-protocol.md` describes the protocol.

pub mod appends;
pub mod clocks;
pub mod directory;
pub mod exchange;
pub mod forward;
pub mod local;
pub mod node;
pub mod peer;
mod reachability;
pub mod requests;
pub mod wire;
