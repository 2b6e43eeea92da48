//! The loads of the table, other than plain [pairs](crate::pairs).

pub(crate) mod abandoned;
pub(crate) mod access;
pub(crate) mod backlog;
pub(crate) mod backup;
pub(crate) mod bridges;
pub(crate) mod catch_up;
pub(crate) mod cluster;
pub(crate) mod fan;
pub(crate) mod fleet;
pub(crate) mod history;
pub(crate) mod instructions;
pub(crate) mod interference;
pub(crate) mod logins;
pub(crate) mod memory;
pub(crate) mod on_kafka;
mod rate_search;
pub(crate) mod scale;
pub(crate) mod store_log;
pub(crate) mod streams;
