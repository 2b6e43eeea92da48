//! Adoption, the NetworkPolicy and the volume claim.

use super::{NAME, World, embedded};
use anyhow::{Context, Result};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tidemill_crds::{MqttCluster, MqttUser};
use tidemill_e2e::kubernetes::kubectl;

const OWNED_KINDS: &str =
    "statefulsets,services,configmaps,secrets,leases,serviceaccounts,roles,rolebindings,poddisruptionbudgets";

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_adopts_its_objects_and_keeps_its_pods_and_passwords() -> Result<()> {
    let world = World::new("adopt").await?;
    let spec = super::super::changed(world.on_kafka(2)?, &[("auth", Value::Null)]);
    let user = json!({
        "apiVersion": "tidemill.dev/v1alpha1",
        "kind": "MqttUser",
        "metadata": {"name": "pump"},
        "spec": {"cluster": NAME},
    });
    let user =
        world.api::<MqttUser>().patch("pump", &PatchParams::apply("user"), &Patch::Apply(user)).await?;
    world.apply(&spec).await?;
    let (set, password) = (world.stateful_set().await?, world.api::<Secret>().get("pump-mqtt").await?.data);
    let all = format!("get {OWNED_KINDS} --namespace {} --selector tidemill.dev/cluster", world.namespace);
    let names = kubectl(&format!("{all} --output name"), "").await?;
    let names = names.split_whitespace().collect::<Vec<_>>().join(" ");
    let orphan = r#"--type merge --patch {"metadata":{"ownerReferences":null}}"#;
    kubectl(&format!("patch {names} --namespace {} {orphan}", world.namespace), "").await?;
    world.api::<MqttCluster>().delete(NAME, &DeleteParams::default()).await?;

    world.apply(&spec).await?;
    let restored = world.apply(&spec).await?;

    let objects: Value = serde_json::from_str(&kubectl(&format!("{all} --output json"), "").await?)?;
    for object in objects["items"].as_array().context("a list")? {
        let metadata = &object["metadata"];
        let owner = if metadata["name"] == "pump-mqtt" { user.uid() } else { restored.uid() };
        assert_eq!(metadata["ownerReferences"][0]["uid"], json!(owner), "{metadata}");
    }
    assert_eq!(world.api::<Lease>().get("solo.view").await?.owner_references().len(), 1);
    assert_eq!(world.stateful_set().await?.metadata.generation, set.metadata.generation);
    assert_eq!(world.api::<Secret>().get("pump-mqtt").await?.data, password);
    let status = world.api::<MqttCluster>().get(NAME).await?.status.context("a status")?;
    assert_eq!(status.observed_generation, restored.metadata.generation);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_network_policy_follows_the_spec_and_restarts_no_broker() -> Result<()> {
    let world = World::new("policy").await?;
    let policies = world.api::<NetworkPolicy>();
    world.apply(&embedded(&[])).await?;
    let before = world.stateful_set().await?.metadata.generation;

    let settings = json!({"clients": [{"podSelector": {}}], "egress": [{"ports": [{"port": 9092}]}]});
    world.apply(&embedded(&[("networkPolicy", settings)])).await?;
    assert_eq!(json!(policies.get(NAME).await?)["spec"]["ingress"][1]["from"], json!([{"podSelector": {}}]));
    assert_eq!(world.stateful_set().await?.metadata.generation, before);

    world.apply(&embedded(&[])).await?;
    assert!(policies.get_opt(NAME).await?.is_none());

    let foreign = serde_json::from_value(json!({"metadata": {"name": NAME}, "spec": {"podSelector": {}}}))?;
    let foreign = policies.create(&PostParams::default(), &foreign).await?;
    world.apply(&embedded(&[])).await?;
    assert!(world.apply(&embedded(&[("networkPolicy", json!({}))])).await.is_err());
    assert_eq!(policies.get(NAME).await?, foreign, "the policy of another owner is unchanged");
    world.finish().await
}
