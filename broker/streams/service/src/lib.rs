//! Streams: timestamped pull queues with an archive.
//!
//! [`capture`] appends published messages. [`owner`] runs the stream partitions that this broker owns. [`service`] sends
//! requests to the owners and merges their responses. [`http`] serves it over HTTP.

pub mod buffer_sink;
pub mod capture;
pub mod http;
pub mod owner;
pub mod service;
