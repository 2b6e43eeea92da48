//! Listeners, users and rights with third-party programs. One file, so that they are linked once.

mod bridge;
mod browser;
pub(crate) mod ldap;
mod mosquitto_files;
pub(crate) mod mosquitto_import;
mod proxy;
mod tls;
mod tls_devices;
mod tls_site;
mod tokens;
