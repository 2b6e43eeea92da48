//! The session of one client, without I/O: what the client publishes ([`inbound`], [`ack_window`]), what it is sent
//! ([`outbound`], [`aliases`]), its keep alive ([`timers`]), and its subscriptions ([`state`]).
//! What outlives a connection is in [`in_flight`]; what the owner stores of QoS 2 is in [`exactly_once`].
//!
//! The shell keeps `outbound`, `aliases` and `ack_window` under the lock of the mailbox, because any thread may deliver a
//! message or complete a publish. The rest is used by the connection's task only.

pub mod ack_window;
pub mod aliases;
pub mod delivery;
pub mod exactly_once;
mod id_map;
pub mod in_flight;
pub mod inbound;
pub mod offsets;
pub mod outbound;
pub mod pace;
pub mod state;
pub mod streams;
pub mod timers;
