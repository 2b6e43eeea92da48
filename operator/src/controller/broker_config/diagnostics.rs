//! The sections `diagnostics` and `tracing` of the config file, and the tokens of the admin API.

use super::access::{Mounts, alike};
use tidemill_contract::config::{AdminJwt, Config, Otlp, Ratio};
use tidemill_crds::MqttClusterSpec;

/// Adds the settings to `config`, and their files to `mounts`.
pub(crate) fn add_diagnostics(config: &mut Config, spec: &MqttClusterSpec, mounts: &mut Mounts) {
    config.diagnostics = spec.diagnostics.unwrap_or_default();
    let token = spec.admin.as_ref().and_then(|admin| admin.read_only_token_file.as_ref());
    config.admin.read_only_token_file = mounts.add_optional(token);
    config.admin.jwt = spec.admin.as_ref().and_then(|admin| admin.jwt.clone()).map(|jwt| AdminJwt {
        jwks_url: jwt.jwks_url,
        ca_file: mounts.add_optional(jwt.ca_file.as_ref()),
        claims: alike(jwt.claims),
        header: jwt.header,
        user_claim: jwt.user_claim,
        role_claim: jwt.role_claim,
        roles: jwt.roles,
    });
    config.tracing.otlp = spec.tracing.as_ref().and_then(|tracing| tracing.otlp.as_ref()).map(|otlp| Otlp {
        endpoint: otlp.endpoint.clone(),
        headers_file: mounts.add_optional(otlp.headers_file.as_ref()),
        ca_file: mounts.add_optional(otlp.ca_file.as_ref()),
        sample_ratio: otlp.sample_ratio.map(Ratio),
        spans_per_second: otlp.spans_per_second,
    });
}
