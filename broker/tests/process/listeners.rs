//! Listeners, users, rights and limits of the binary, with files that change while it runs.

mod authority;
mod bridge_commands;
mod bypasses;
mod commands;
mod devices;
mod foreign_files;
mod hostile;
mod large_messages;
mod limits;
mod live_settings;
mod rights;
mod services;
mod site;
mod streams_http;
mod streams_mqtt;
mod streams_recovery;
mod tls;
mod users;
mod websocket;
mod wire;
