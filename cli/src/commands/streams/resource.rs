//! Changes `spec.streams` of an `MqttCluster`, and waits for the operator.

use super::define::not_found;
use crate::error::{Error, Exit, Result};
use crate::kubernetes::{Cluster, elements};
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_contract::names;
use tokio::time::{Instant, sleep};

const DELETE_ANNOTATION: &str = "tidemill.dev/delete-streams";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

fn target(cluster: &Cluster) -> String {
    format!("mqttclusters.{}/{}", names::GROUP, cluster.name)
}

/// Adds, replaces or removes one entry. Returns the resource after the operator has accepted it.
pub(super) async fn replace(cluster: &Cluster, name: &str, definition: Option<&Value>) -> Result<Value> {
    let mut streams = elements(&cluster.resource["spec"]["streams"]).to_vec();
    let index = streams.iter().position(|stream| stream["name"] == name);
    streams.splice(index.map_or(streams.len()..streams.len(), |index| index..index + 1), definition.cloned());
    let changed = patch(cluster, &cluster.resource, &streams).await?;

    let (generation, deadline) =
        (changed["metadata"]["generation"].as_u64(), Instant::now() + cluster.kubectl.timeout);
    while Instant::now() < deadline {
        let current = cluster.kubectl.json(&["get", &target(cluster)]).await?;
        let status = &current["status"];
        if status["validGeneration"].as_u64() >= generation {
            return Ok(current);
        }
        let is_rejection = |condition: &&Value| {
            condition["reason"] == "SpecInvalid" && status["observedGeneration"].as_u64() >= generation
        };
        if let Some(rejection) = elements(&status["conditions"]).iter().find(is_rejection) {
            // An invalid spec would block all other changes.
            let undone = patch(cluster, &changed, elements(&cluster.resource["spec"]["streams"])).await;
            let outcome = if undone.is_ok() { "so the change was undone" } else { "and you must correct it" };
            let cause = rejection["message"].as_str().unwrap_or_default();
            return Err(Error::new(
                Exit::Usage,
                format!("the operator rejected the spec, {outcome}: {cause}"),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::new(Exit::Unreachable, "the MqttCluster was changed, but the operator has not applied it")
        .remedy(cluster.remedy()))
}

/// Fails if the spec has changed since `base`.
async fn patch(cluster: &Cluster, base: &Value, streams: &[Value]) -> Result<Value> {
    let operations = json!([
        {"op": "test", "path": "/metadata/generation", "value": base["metadata"]["generation"]},
        {"op": "add", "path": "/spec/streams", "value": streams},
    ]);
    cluster.kubectl.json(&["patch", &target(cluster), "--type=json", &format!("--patch={operations}")]).await
}

pub(super) async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    let is_listed =
        elements(&cluster.resource["spec"]["streams"]).iter().any(|stream| stream["name"] == name);
    let current = if is_listed { replace(cluster, name, None).await? } else { cluster.resource.clone() };
    let removed = || elements(&current["status"]["removedStreams"]).iter().filter_map(Value::as_str);
    let Some(id) = removed().find(|id| id.split('.').next() == Some(name)) else {
        return if is_listed { Ok(()) } else { Err(not_found(name)) };
    };
    let requested = current["metadata"]["annotations"][DELETE_ANNOTATION].as_str().unwrap_or_default();
    let ids: Vec<_> = removed()
        .filter(|other| *other == id || requested.split(',').any(|one| one.trim() == *other))
        .collect();
    cluster
        .kubectl
        .output(&[
            "annotate",
            "--overwrite",
            &target(cluster),
            &format!("{DELETE_ANNOTATION}={}", ids.join(",")),
        ])
        .await
        .map(drop)
}
