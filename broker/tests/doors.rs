//! Listeners, users, rights and limits of the binary, with files that change while it runs.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "doors/authority.rs"]
mod authority;
#[path = "doors/back_doors.rs"]
mod back_doors;
#[path = "fixture/client.rs"]
mod client;
#[path = "doors/commands.rs"]
mod commands;
#[path = "doors/devices.rs"]
mod devices;
#[path = "doors/foreign_files.rs"]
mod foreign_files;
#[path = "doors/hostile.rs"]
mod hostile;
#[path = "fixture/http.rs"]
mod http;
#[path = "doors/large_messages.rs"]
mod large_messages;
#[path = "doors/limits.rs"]
mod limits;
#[path = "fixture/message.rs"]
mod message;
#[path = "doors/rights.rs"]
mod rights;
#[path = "doors/services.rs"]
mod services;
#[path = "doors/site.rs"]
mod site;
#[path = "doors/streams_http.rs"]
mod streams_http;
#[path = "doors/streams_mqtt.rs"]
mod streams_mqtt;
#[path = "doors/streams_recovery.rs"]
mod streams_recovery;
#[path = "doors/tls.rs"]
mod tls;
#[path = "doors/users.rs"]
mod users;
#[path = "doors/websocket.rs"]
mod websocket;
#[path = "doors/wire.rs"]
mod wire;
