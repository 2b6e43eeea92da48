//! Tests the owner on the in-memory log, with simulated hosts and peers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod attach;
mod catch_up;
mod change;
mod delayed_reports;
mod delivery;
mod exactly_once;
mod expiry;
mod handover;
mod idle;
mod in_flight;
mod late_hosts;
mod limits;
mod loss;
mod lost_state;
mod model;
mod moved;
mod parts;
mod replay;
mod retained;
mod rollback;
mod slow_reads;
mod subscribe;
mod values;

mod world;
