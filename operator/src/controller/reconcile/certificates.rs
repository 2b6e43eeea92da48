//! The part of a pass that issues and renews the certificates of the brokers and of the admin API.

use super::{Context, PassError};
use crate::clients::authority;
use crate::controller::apply::apply_object;
use crate::controller::build::secrets::build_secrets;
use crate::controller::certificates::{CertificatePlan, ClusterIdentity};
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::jiff::Timestamp;

/// Writes the Secrets, and returns their content. `None` for a cluster that needs no certificates.
pub(super) async fn write(
    cluster: &ValidatedCluster,
    plan: Option<&CertificatePlan>,
    context: &Context,
    now: Timestamp,
) -> Result<Option<ClusterIdentity>, PassError> {
    let Some(plan) = plan else { return Ok(None) };
    let identity = authority::issue(plan, &cluster.name, now)?;
    for secret in build_secrets(cluster, &identity) {
        apply_object(&context.client, &cluster.namespace, &secret).await?;
    }
    if let Some(first) = identity.peers.values().map(|peer| peer.expires).min() {
        context.metrics.set_certificate_expiry(&cluster.namespace, &cluster.name, first.as_second());
    }
    Ok(Some(identity))
}
