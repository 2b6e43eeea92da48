//! The settings that all producers share.

use crate::settings::{ClientSettings, RoleConfig};

/// A record counts as written when all in-sync replicas have it, and a repeated request writes it once.
pub(crate) fn durable<'a>(
    settings: &'a ClientSettings,
    role: &str,
    message_bytes_max: usize,
) -> RoleConfig<'a> {
    let mut config = settings.config(role);
    config
        .set("acks", "all")
        .set("enable.idempotence", "true")
        .set("compression.type", settings.compression.name())
        .set("message.max.bytes", message_bytes_max.to_string());
    config
}
