//! The links between brokers, and what runs over them: route exchange, forwarding and requests.
//! `docs/internals/peer-protocol.md` describes the protocol.

pub mod clocks;
pub mod directory;
pub mod exchange;
pub mod forward;
pub mod inquiries;
pub mod local;
pub mod node;
pub mod peer;
pub mod stream_calls;
pub mod wire;
