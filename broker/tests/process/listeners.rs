//! Listeners, users, rights and limits of the binary, with files that change while it runs.

mod authority;
mod bridge_commands;
mod bypasses;
mod commands;
mod devices;
mod foreign_files;
mod handshake_rules;
mod hostile;
mod input_files;
mod large_messages;
mod limits;
mod live_settings;
mod rights;
mod services;
mod session_ownership;
mod site;
mod streams_http;
mod streams_mqtt;
mod streams_recovery;
mod tls;
mod tls_openssl;
mod users;
mod variables;
mod websocket;
mod websocket_messages;
mod wire;
