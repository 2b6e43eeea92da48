//! The default TCP ports of a broker.

/// MQTT over TCP.
pub const MQTT: u16 = 1883;
/// MQTT over TLS.
pub const MQTTS: u16 = 8883;
/// MQTT over WebSocket.
pub const WS: u16 = 8083;
/// MQTT over WebSocket over TLS.
pub const WSS: u16 = 8084;
/// Streams over HTTP.
pub const HTTP: u16 = 8085;
/// Streams over HTTP over TLS.
pub const HTTPS: u16 = 8086;
/// Health, readiness and metrics; on loopback also the admin API.
pub const ADMIN: u16 = 8080;
/// The admin API beyond loopback, for clients with a certificate.
pub const ADMIN_TLS: u16 = 8443;
/// Links between brokers, always with mutual TLS.
pub const PEERS: u16 = 7883;
