//! Adoption, the NetworkPolicy, the volume claim, the renewal of the CA and the sample autoscaler.

use super::{NAME, PATIENCE, World, embedded};
use anyhow::{Context, Result};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tidemill_crds::{MqttCluster, MqttUser};
use tidemill_e2e::kubernetes::kubectl;
use tidemill_e2e::wait::until;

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
    let status = world.status().await?;
    assert_eq!(status.observed_generation, restored.metadata.generation);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_fields_can_be_removed_and_foreign_annotations_are_kept() -> Result<()> {
    let world = World::new("restore").await?;
    let spec = |resources: Value| embedded(&[("admin", json!({"tls": {}})), ("resources", resources)]);
    let (first, secrets) = (spec(json!({"requests": {"cpu": "1"}})), world.api::<Secret>());
    let annotate = async |annotations: Value| {
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        secrets.patch("solo-ca", &PatchParams::default(), &patch).await
    };
    let namespace = &world.namespace;
    world.apply(&first).await?;
    annotate(json!({"tidemill.dev/renew": "1", "example.com/team": "a"})).await?;
    kubectl(&format!("rollout restart statefulset/solo --namespace {namespace}"), "").await?;
    world.apply(&first).await?;
    let before = world.stateful_set().await?.spec;

    let all = format!("statefulsets,secrets --namespace {namespace} --selector tidemill.dev/cluster");
    let mut backup: Value = serde_json::from_str(&kubectl(&format!("get {all} --output json"), "").await?)?;
    for object in backup["items"].as_array_mut().context("a list")? {
        let metadata = object["metadata"].as_object_mut().context("metadata")?;
        metadata.retain(|key, _| ["name", "namespace", "labels", "annotations"].contains(&key.as_str()));
    }
    let others = "services,configmaps,serviceaccounts";
    kubectl(&format!("delete {others},{all}"), "").await?;
    world.api::<MqttCluster>().delete(NAME, &DeleteParams::default()).await?;
    kubectl("create -f -", &backup.to_string()).await?;
    world.apply(&first).await?;
    world.apply(&first).await?;
    assert_eq!(world.stateful_set().await?.spec, before, "adoption restarts no broker");
    assert!(secrets.get("solo-ca").await?.data.context("data")?.contains_key("next.crt"));

    for _ in 0..2 {
        annotate(json!({"tidemill.dev/renewal-step-started": "2020-01-01T00:00:00Z"})).await?;
        world.apply(&spec(json!({"limits": {"memory": "1Gi"}}))).await?;
    }

    assert_eq!(world.pod_spec().await?.containers.remove(0).resources.and_then(|it| it.requests), None);
    let authority = secrets.get("solo-ca").await?;
    assert_eq!(authority.annotations()["tidemill.dev/renew"], "1");
    assert_eq!(authority.annotations()["example.com/team"], "a");
    assert_eq!(authority.data.context("data")?.into_keys().collect::<Vec<_>>(), ["ca.crt", "ca.key"]);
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

#[tokio::test(flavor = "multi_thread")]
async fn a_larger_size_expands_the_claim_and_leaves_the_stateful_set_unchanged() -> Result<()> {
    let world = World::new("volume").await?;
    let (class, claims) = (&world.namespace, world.api::<PersistentVolumeClaim>());
    let classes = Api::<StorageClass>::all(world.context.client.clone());
    let object = json!({"metadata": {"name": class}, "provisioner": "example.com/none"});
    classes.create(&PostParams::default(), &serde_json::from_value(object)?).await?;
    // Returns the reason of the condition `VolumeResized`.
    let resize = async |size: &str| {
        world.apply(&embedded(&[("storage", json!({"size": size, "storageClassName": class}))])).await?;
        anyhow::Ok(world.condition("VolumeResized").await?.map(|condition| condition.reason))
    };
    let bind = async |size: &str| {
        let status = Patch::Merge(json!({"status": {"phase": "Bound", "capacity": {"storage": size}}}));
        claims.patch_status("data-solo-0", &PatchParams::default(), &status).await
    };
    resize("1Gi").await?;
    let before = world.stateful_set().await?.spec.context("a spec")?;
    let mut claim = before.volume_claim_templates.clone().context("a claim template")?.remove(0);
    claim.metadata.name = Some("data-solo-0".to_owned());
    claims.create(&PostParams::default(), &claim).await?;
    bind("1Gi").await?;

    assert_eq!(resize("2Gi").await?.as_deref(), Some("ExpansionFailed"));
    classes
        .patch(class, &PatchParams::default(), &Patch::Merge(json!({"allowVolumeExpansion": true})))
        .await?;
    // The API server reads storage classes from a cache.
    let is_expanding = || async { Ok(resize("2Gi").await?.filter(|reason| reason == "Expanding")) };
    until("the claim is expanded", PATIENCE, is_expanding).await?;
    assert_eq!(json!(bind("2Gi").await?)["spec"]["resources"]["requests"]["storage"], "2Gi");
    assert_eq!(resize("2048Mi").await?, None);
    assert_eq!(resize("1Gi").await?.as_deref(), Some("CannotShrink"));

    assert_eq!(world.stateful_set().await?.spec, Some(before));
    classes.delete(class, &DeleteParams::default()).await?;
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_replaces_the_ca_in_three_steps_and_restarts_no_broker() -> Result<()> {
    let world = World::new("renew").await?;
    let (spec, secrets) = (embedded(&[("admin", json!({"tls": {}}))]), world.api::<Secret>());
    world.apply(&spec).await?;
    let (set, first) = (world.stateful_set().await?, secrets.get("solo-ca").await?.data.context("data")?);
    let elapsed = json!({"tidemill.dev/renewal-step-started": "2020-01-01T00:00:00Z"});

    let mut keys = Vec::new();
    for annotations in [json!({"tidemill.dev/renew": "1"}), elapsed.clone(), elapsed, json!({})] {
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        secrets.patch("solo-ca", &PatchParams::default(), &patch).await?;
        world.apply(&spec).await?;
        let data = secrets.get("solo-ca").await?.data.context("data")?;
        keys.push(data.into_keys().filter(|key| !key.starts_with("ca.")).collect::<Vec<_>>().join(" "));
    }

    assert_eq!(keys, ["next.crt next.key", "previous.crt", "", ""]);
    let renewed = secrets.get("solo-ca").await?.data.context("data")?;
    assert_ne!(renewed["ca.crt"], first["ca.crt"]);
    assert_eq!(secrets.get("solo-admin-client").await?.data.context("data")?["ca.crt"], renewed["ca.crt"]);
    assert_eq!(world.stateful_set().await?.metadata.generation, set.metadata.generation);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_autoscaler_is_valid_and_can_select_the_brokers() -> Result<()> {
    let world = World::new("autoscaler").await?;
    world.apply(&embedded(&[])).await?;
    let sample = include_str!("../../../../../../deploy/samples/autoscaler.yaml");

    kubectl(&format!("create --validate=strict --namespace {} -f -", world.namespace), sample).await?;

    let scale = world.api::<MqttCluster>().get_scale(NAME).await?;
    let selector = scale.status.and_then(|status| status.selector).context("a selector")?;
    assert!(selector.contains("tidemill.dev/cluster=solo"), "{selector}");
    world.finish().await
}
