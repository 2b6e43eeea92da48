//! The part of a pass that expands the PersistentVolumeClaim of a cluster with `embedded`.

use crate::controller::apply::{FIELD_MANAGER, describe};
use crate::controller::build::stateful_set::volume_size;
use crate::controller::dereference::Observed;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tidemill_crds::{MqttCluster, MqttClusterStatus, condition};

/// Why the volume does not have the size of the spec. It blocks no other change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mismatch {
    reason: &'static str,
    message: String,
}

/// Expands the claim. Then sets the size in `cluster` to that of the existing claim template, which is immutable.
pub(super) async fn resize(
    client: &Client,
    cluster: &mut ValidatedCluster,
    observed: &Observed,
) -> Option<Mismatch> {
    let template = observed.stateful_set.as_ref()?.spec.as_ref()?.volume_claim_templates.as_ref()?.first()?;
    let wanted = volume_size(cluster);
    cluster.storage.size = request(template).map(|size| size.0.clone());
    let name = format!("{}-{}", template.metadata.name.as_ref()?, cluster.pod(0));
    Box::pin(expand(client, cluster, &name, &wanted)).await.unwrap_or_else(|error| {
        let message =
            format!("cannot set PersistentVolumeClaim {name} to {}: {}", wanted.0, describe(&error));
        Some(Mismatch { reason: "ExpansionFailed", message })
    })
}

async fn expand(
    client: &Client,
    cluster: &ValidatedCluster,
    name: &str,
    wanted: &Quantity,
) -> Result<Option<Mismatch>, kube::Error> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &cluster.namespace);
    let Some(claim) = claims.get_opt(name).await? else { return Ok(None) };
    // Only a bound claim has a capacity and can be expanded.
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    let (Some(requested), Some(capacity)) = (request(&claim), capacity) else { return Ok(None) };
    if bytes(requested) > bytes(wanted) {
        let size = &requested.0;
        let message =
            format!("PersistentVolumeClaim {name} cannot shrink; set storage.size to {size} or more");
        return Ok(Some(Mismatch { reason: "CannotShrink", message }));
    }
    if bytes(requested) < bytes(wanted) && !cluster.paused {
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let patch = json!({"spec": {"resources": {"requests": {"storage": wanted}}}});
        claims.patch(name, &params, &Patch::Merge(patch)).await?;
    }
    Ok((bytes(capacity) < bytes(wanted)).then(|| Mismatch {
        reason: "Expanding",
        message: format!("PersistentVolumeClaim {name} has {} of {}; see its events", capacity.0, wanted.0),
    }))
}

/// Adds the condition `VolumeResized` while there is a mismatch.
pub(super) fn report(
    mut status: MqttClusterStatus,
    resource: &MqttCluster,
    mismatch: Option<Mismatch>,
    now: Timestamp,
) -> MqttClusterStatus {
    let Some(Mismatch { reason, message }) = mismatch else { return status };
    let mut previous = resource.status.iter().flat_map(|status| &status.conditions);
    let previous = previous.find(|previous| previous.type_ == condition::VOLUME_RESIZED);
    status.conditions.push(Condition {
        type_: condition::VOLUME_RESIZED.to_owned(),
        status: "False".to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: resource.metadata.generation,
        last_transition_time: previous.map_or(Time(now), |previous| previous.last_transition_time.clone()),
    });
    status
}

fn request(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// The API server has validated every quantity that reaches this function.
fn bytes(Quantity(text): &Quantity) -> f64 {
    let scaled = |suffix: &str, factor: f64| Some(text.strip_suffix(suffix)?.parse::<f64>().ok()? * factor);
    let powers = |suffixes: [&str; 6], base: f64| {
        suffixes.into_iter().zip(1..).find_map(|(suffix, power)| scaled(suffix, base.powi(power)))
    };
    let amount = powers(["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"], 1024.0)
        .or_else(|| powers(["k", "M", "G", "T", "P", "E"], 1000.0))
        .or_else(|| scaled("m", 0.001))
        .or_else(|| scaled("", 1.0));
    amount.unwrap_or_default().round()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_compared_by_value() {
        let of = |text: &str| bytes(&Quantity(text.to_owned()));

        for (one, other) in
            [("1.5Gi", "1536Mi"), ("1.1G", "1100M"), ("2e9", "2G"), ("1.1Gi", "1181116006400m")]
        {
            assert_eq!(of(one), of(other), "{one}");
        }
        assert!(of("8G") < of("8Gi") && of("900Gi") < of("1Ti"));
    }
}
