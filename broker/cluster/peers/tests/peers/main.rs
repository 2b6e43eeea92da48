//! Brokers linked over real TLS connections on loopback, with fakes for membership, router, registry and owner.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod directory;
mod fakes;
mod forwards;
mod identity;
mod links;
mod many_routes;
mod node;
mod requests;
mod routes;
mod security;
