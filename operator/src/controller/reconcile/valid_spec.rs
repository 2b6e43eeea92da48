//! Stores the last valid spec. While the spec is invalid, passes use that copy, so that users are still revoked and
//! certificates are still renewed.

use super::PassError;
use crate::controller::apply::apply_object;
use crate::controller::build::metadata;
use crate::controller::validate::ValidatedCluster;
use crate::controller::validate::annotations::{DELETE_STREAMS, LAST_APPLIED};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use std::collections::BTreeMap;
use tidemill_crds::{Bridge, MqttCluster, MqttClusterSpec};

const SPEC: &str = "spec.json";
const GENERATION: &str = "generation";

fn name(resource: &ObjectMeta) -> String {
    format!("{}-valid-spec", resource.name.as_deref().unwrap_or_default())
}

async fn read(client: &Client, resource: &ObjectMeta) -> Result<Option<ConfigMap>, PassError> {
    let maps =
        Api::<ConfigMap>::namespaced(client.clone(), resource.namespace.as_deref().unwrap_or_default());
    maps.get_opt(&name(resource)).await.map_err(PassError::Dereference)
}

/// Returns the stored generation, or `None` if the ConfigMap belongs to something else.
pub(super) async fn store(
    client: &Client,
    resource: &MqttCluster,
    cluster: &ValidatedCluster,
) -> Result<Option<i64>, PassError> {
    let mut spec = resource.spec.clone();
    if cluster.bridges.rejection.is_some() {
        spec.bridges.iter_mut().for_each(hide_credentials);
    }
    let data = Some(BTreeMap::from([
        (SPEC.to_owned(), json!(spec).to_string()),
        (GENERATION.to_owned(), cluster.generation.to_string()),
    ]));
    match read(client, &resource.metadata).await? {
        Some(map) if !cluster.owns(&map.metadata) && !cluster.may_adopt(&map.metadata) => return Ok(None),
        Some(map) if cluster.owns(&map.metadata) && map.data == data => {}
        Some(_) | None => {
            let map = ConfigMap {
                metadata: metadata(cluster, name(&resource.metadata)),
                data,
                ..ConfigMap::default()
            };
            apply_object(client, &cluster.namespace, &map).await?;
        }
    }
    Ok(Some(cluster.generation))
}

/// A rejected URL may contain a password. The `@` stays, so that the copy is rejected too.
/// The API server already rejects credentials in the URL of an MQTT bridge.
fn hide_credentials(bridge: &mut Bridge) {
    let urls = [
        bridge.http.as_mut().map(|target| &mut target.endpoint.url),
        bridge.schema_registry.as_mut().map(|registry| &mut registry.url),
    ];
    for url in urls.into_iter().flatten() {
        if let Some(end) = url.rfind('@') {
            url.replace_range(..end, "hidden");
        }
    }
}

/// `resource` with its last valid spec.
pub(super) async fn load(client: &Client, resource: &MqttCluster) -> Result<Option<MqttCluster>, PassError> {
    let Some(spec) = load_spec(client, &resource.metadata).await? else { return Ok(None) };
    let spec = MqttClusterSpec { paused: resource.spec.paused, ..spec };
    let mut restored =
        MqttCluster { spec, metadata: resource.metadata.clone(), status: resource.status.clone() };
    // The invalid spec may have restored a stream that the copy lacks.
    restored.annotations_mut().remove(DELETE_STREAMS);
    restored.annotations_mut().remove(LAST_APPLIED);
    Ok(Some(restored))
}

pub(super) async fn load_spec(
    client: &Client,
    resource: &ObjectMeta,
) -> Result<Option<MqttClusterSpec>, PassError> {
    let is_own = |map: &ConfigMap| {
        map.owner_references().iter().any(|owner| Some(&owner.uid) == resource.uid.as_ref())
    };
    let map = read(client, resource).await?.filter(is_own);
    Ok(map.and_then(|map| serde_json::from_str(map.data?.get(SPEC)?).ok()))
}
