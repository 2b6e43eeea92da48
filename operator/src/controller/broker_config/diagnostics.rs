//! The sections `diagnostics` and `tracing` of the config file, and the tokens of the admin API.

use super::access::Mounts;
use tidemill_contract::config::Config;
use tidemill_crds::MqttClusterSpec;

/// Adds the settings to `config`, and their files to `mounts`.
pub(crate) fn add_diagnostics(config: &mut Config, spec: &MqttClusterSpec, mounts: &mut Mounts) {
    config.diagnostics = spec.diagnostics.unwrap_or_default();
    let token = spec.admin.as_ref().and_then(|admin| admin.read_only_token_file.as_ref());
    config.admin.read_only_token_file = mounts.add_optional(token);
    config.admin.jwt = mounts.add_section(spec.admin.as_ref().and_then(|admin| admin.jwt.as_ref()));
    config.tracing.otlp = mounts.add_section(spec.tracing.as_ref().and_then(|tracing| tracing.otlp.as_ref()));
}
