//! Subscriptions to streams.

/// With the name of a stream, what clients subscribe to and rules are about.
pub const STREAM_PREFIX: &str = "$stream/";
/// With its client id, the consumer of a persistent session.
pub const SESSION_CONSUMER: &str = "mqtt:";
