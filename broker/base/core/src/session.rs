//! The session of one client, without I/O.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`inbound`], [`ack_window`] | Publishes from the client |
//! | [`outbound`], [`aliases`] | Deliveries to the client |
//! | [`timers`] | Keep-alive |
//! | [`state`] | Subscriptions |
//! | [`in_flight`] | Exchanges that outlive a connection |
//! | [`exactly_once`] | The QoS 2 state that the owner stores |
//!
//! The mailbox lock protects `outbound`, `aliases` and `ack_window`, because any thread can deliver a message or
//! complete a publish. Only the connection's task changes the host's other session state.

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
