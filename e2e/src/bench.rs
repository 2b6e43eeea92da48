//! The load of `make bench` and its cost: clients on raw sockets that count and check every message, and what a broker
//! process uses meanwhile. Nothing here asserts anything about time.

pub mod backlog;
pub mod boot;
pub mod broker_kind;
pub mod cluster;
pub mod competitors;
pub mod doors;
pub mod drain;
pub mod fan_in;
pub mod fan_out;
pub mod idle;
pub mod kafka;
pub mod live_routes;
pub mod many;
pub mod offline;
pub mod on_kafka;
pub mod pair;
pub mod pairs;
mod pipeline;
mod rate_search;
pub mod route;
pub mod scale;
pub mod stores;
pub mod streams;
pub mod table;
pub mod takeover;
mod threads;
pub mod trie;
