//! Listeners, users and rights with third-party programs. One file, so that they are linked once.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "doors/bridge.rs"]
mod bridge;
#[path = "doors/browser.rs"]
mod browser;
#[path = "doors/mosquitto_files.rs"]
mod mosquitto_files;
#[path = "doors/proxy.rs"]
mod proxy;
#[path = "doors/tls.rs"]
mod tls;
#[path = "doors/tokens.rs"]
mod tokens;
