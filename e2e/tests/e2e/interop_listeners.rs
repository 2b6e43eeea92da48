//! Listeners, users and rights with third-party programs. One file, so that they are linked once.

mod bridge;
mod browser;
mod mosquitto_files;
mod proxy;
mod tls;
mod tokens;
