//! Reconcile passes on a real API server. No controller and no kubelet runs, so the tests write what those would report.

mod edits;
mod monitoring;
mod objects;
mod process;

use anyhow::{Context as _, Result};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, PodSpec, Secret, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::events::Recorder;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_crds::{MqttCluster, MqttClusterStatus};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kubernetes::manifest;
use tidemill_e2e::wait::{until, until_true};
use tidemill_operator::clients::kafka::KafkaObserver;
use tidemill_operator::clients::kafka_access::KafkaAccess;
use tidemill_operator::controller::platform::Platform;
use tidemill_operator::controller::reconcile::{Context, reconcile};
use tidemill_operator::metrics::Metrics;

const PATIENCE: Duration = Duration::from_secs(60);
const NAME: &str = "solo";
const IMAGE: &str = "tidemill/broker:0.3.0";

/// One cluster in a namespace of its own, and an operator that makes a pass on request.
struct World {
    namespace: String,
    context: Context,
}

impl World {
    async fn new(test: &str) -> Result<Self> {
        let client = super::clusters().await?.into_client();
        let namespace = format!("operator-{test}-{}", std::process::id());
        let object = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
        Api::<Namespace>::all(client.clone()).create(&PostParams::default(), &object).await?;
        let context = Context {
            recorder: Recorder::new(client.clone(), "tidemill-operator".into()),
            platform: Platform::detect(&client).await?,
            client,
            kafka: KafkaObserver::default(),
            default_image: IMAGE.to_owned(),
            extra_volume_types: Vec::new(),
            hashing: tokio::sync::Semaphore::new(1),
            user_secrets: Default::default(),
            metrics: Arc::new(Metrics::new()?),
        };
        Ok(Self { namespace, context })
    }

    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.context.client.clone(), &self.namespace)
    }

    async fn store(&self, spec: &Value) -> Result<MqttCluster> {
        let document = manifest(NAME, spec);
        Ok(self.api().patch(NAME, &PatchParams::apply("user").force(), &Patch::Apply(document)).await?)
    }

    /// Stores `spec` and makes one pass. Returns the resource as it was before the pass.
    async fn apply(&self, spec: &Value) -> Result<MqttCluster> {
        let stored = self.store(spec).await?;
        reconcile(&stored, &self.context).await?;
        Ok(stored)
    }

    async fn status(&self) -> Result<MqttClusterStatus> {
        self.api::<MqttCluster>().get(NAME).await?.status.context("a status")
    }

    async fn condition(&self, type_: &str) -> Result<Option<Condition>> {
        Ok(self.status().await?.conditions.into_iter().find(|condition| condition.type_ == type_))
    }

    async fn secret(&self, name: &str) -> Result<BTreeMap<String, ByteString>> {
        self.api::<Secret>().get(name).await?.data.context("data")
    }

    async fn config_map(&self, name: &str) -> Result<BTreeMap<String, String>> {
        self.api::<ConfigMap>().get(name).await?.data.context("data")
    }

    async fn stateful_set(&self) -> Result<StatefulSet> {
        Ok(self.api().get(NAME).await?)
    }

    async fn pod_spec(&self) -> Result<PodSpec> {
        self.stateful_set().await?.spec.and_then(|spec| spec.template.spec).context("a pod template")
    }

    async fn image(&self) -> Result<String> {
        self.pod_spec().await?.containers.remove(0).image.context("an image")
    }

    /// Reports one pod with the revision `update`, as the StatefulSet controller does.
    async fn report(&self, current: &str, update: &str, ready: i32) -> Result<()> {
        let status = json!({"status": {
            "observedGeneration": self.stateful_set().await?.metadata.generation,
            "replicas": 1,
            "updatedReplicas": 1,
            "readyReplicas": ready,
            "currentRevision": current,
            "updateRevision": update,
        }});
        self.api::<StatefulSet>().patch_status(NAME, &PatchParams::default(), &Patch::Merge(status)).await?;
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        let namespaces = Api::<Namespace>::all(self.context.client);
        namespaces.delete(&self.namespace, &DeleteParams::default()).await?;
        Ok(())
    }

    fn on_kafka(&self, replicas: i32) -> Result<Value> {
        let kafka = json!({
            "bootstrapServers": kafka()?,
            "partitions": 1,
            "replicationFactor": 1,
            "minInSyncReplicas": 1,
        });
        Ok(json!({"replicas": replicas, "kafka": kafka, "auth": {"anonymous": true}}))
    }
}

fn embedded(changes: &[(&str, Value)]) -> Value {
    super::changed(json!({"replicas": 1, "embedded": {}, "auth": {"anonymous": true}}), changes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_cached_spec_deletes_no_stream() -> Result<()> {
    let world = World::new("stream").await?;
    let stale = world.apply(&embedded(&[])).await?;
    world.apply(&embedded(&[("streams", json!([{"name": "orders", "filters": ["orders/#"]}]))])).await?;
    let before = world.api::<ConfigMap>().get("solo-streams").await?.data;

    reconcile(&stale, &world.context).await?;

    assert_eq!(world.api::<ConfigMap>().get("solo-streams").await?.data, before);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_cached_spec_removes_no_broker() -> Result<()> {
    let world = World::new("scale").await?;
    let stale = world.apply(&world.on_kafka(2)?).await?;
    world.apply(&world.on_kafka(3)?).await?;

    reconcile(&stale, &world.context).await?;

    assert_eq!(world.stateful_set().await?.spec.and_then(|spec| spec.replicas), Some(3));
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_resource_that_was_deleted_gets_no_objects() -> Result<()> {
    let world = World::new("deleted").await?;
    let stale = world.store(&embedded(&[])).await?;
    world.api::<MqttCluster>().delete(NAME, &DeleteParams::default()).await?;

    let _ = reconcile(&stale, &world.context).await;

    assert!(world.api::<StatefulSet>().get_opt(NAME).await?.is_none());
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_topics_are_not_recorded_again_from_the_cache() -> Result<()> {
    let world = World::new("topics").await?;
    let stored = world.apply(&world.on_kafka(1)?).await?;
    let recorded = async || {
        reconcile(&stored, &world.context).await?;
        let topics = world.status().await?.topics;
        Ok((!topics.is_empty()).then_some(topics))
    };
    let topics = until("the topics are recorded", PATIENCE, recorded).await?;
    let names: Vec<_> = topics.into_iter().map(|topic| topic.name).collect();
    let access = KafkaAccess::open(&kafka()?);
    KafkaObserver::default().delete(&access, names.clone()).await?;
    let admin = tidemill_kafka::Admin::connect(&access.settings(), "test", PATIENCE)?;
    let are_gone = async || Ok(admin.topic_ids(&names).await?.is_empty());
    until_true("the topics are deleted", PATIENCE, are_gone).await?;
    let reset = Patch::Merge(json!({"status": {"topics": null}}));
    world.api::<MqttCluster>().patch_status(NAME, &PatchParams::default(), &reset).await?;

    reconcile(&stored, &world.context).await?;

    assert_eq!(world.status().await?.topics, []);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_prefix_can_be_corrected_only_after_a_failed_restore() -> Result<()> {
    let world = World::new("prefix").await?;
    let spec = |suffix: &str| {
        let prefix = json!(format!("{}-{suffix}", world.namespace));
        let changes = [("kafka/topicPrefix", prefix), ("restore", json!({"url": "s3://bucket/backup"}))];
        anyhow::Ok(super::changed(world.on_kafka(1)?, &changes))
    };
    let jobs = world.api::<k8s_openapi::api::batch::v1::Job>();
    let until_import_runs = async |suffix: &str| {
        let is_running = async || {
            world.apply(&spec(suffix)?).await?;
            let status = world.status().await?;
            let has_topics = status.topics.first().is_some_and(|topic| topic.name.contains(suffix));
            let has_job = status.conditions.iter().any(|condition| condition.message.contains("is running"));
            Ok((has_topics && has_job).then_some(()))
        };
        until("the import Job runs", PATIENCE, is_running).await
    };
    until_import_runs("wrong").await?;
    assert!(
        world.store(&spec("right")?).await.is_err_and(|error| error.to_string().contains("cannot change"))
    );
    let failed = Patch::Merge(json!({"status": {"failed": 1}}));
    jobs.patch_status("solo-import", &PatchParams::default(), &failed).await?;
    world.apply(&spec("wrong")?).await?;

    until_import_runs("right").await?;

    assert!(world.store(&spec("wrong")?).await.is_err());
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_wrong_image_returns_to_the_last_image_that_ran() -> Result<()> {
    let world = World::new("image").await?;
    world.apply(&embedded(&[("image", json!("typo"))])).await?;
    world.report("a", "a", 0).await?;
    world.apply(&embedded(&[])).await?;
    assert_eq!(world.image().await?, IMAGE, "no image has run");

    world.apply(&embedded(&[("image", json!("good"))])).await?;
    world.report("b", "b", 1).await?;
    for wrong in ["wrong", "also-wrong"] {
        world.apply(&embedded(&[("image", json!(wrong))])).await?;
        world.report("b", wrong, 0).await?;
    }
    world.apply(&embedded(&[])).await?;

    assert_eq!(world.image().await?, "good");
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_rollback_keeps_the_pod_template_until_it_is_removed() -> Result<()> {
    let world = World::new("rollback").await?;
    world.apply(&embedded(&[])).await?;
    world.report("a", "a", 1).await?;
    let before = world.stateful_set().await?.spec;

    for _ in 0..2 {
        world.apply(&embedded(&[("image", json!("new")), ("allowRollback", json!(true))])).await?;
    }

    assert_eq!(world.stateful_set().await?.spec, before);
    let events = world.api::<Event>().list(&ListParams::default()).await?;
    assert_eq!(events.iter().filter(|event| event.reason.as_deref() == Some("UpgradeHeld")).count(), 1);
    world.apply(&embedded(&[("image", json!("new"))])).await?;
    assert_eq!(world.image().await?, "new");
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_is_stuck_in_an_abandoned_rollout_is_evicted() -> Result<()> {
    let world = World::new("stuck").await?;
    let stored = world.apply(&embedded(&[])).await?;
    let set = world.stateful_set().await?;
    let pods = world.api::<Pod>();
    let pod = json!({
        "metadata": {
            "name": "solo-0",
            "labels": {"tidemill.dev/cluster": NAME, "controller-revision-hash": "wrong"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": NAME, "uid": set.uid()}],
        },
        "spec": {"serviceAccountName": NAME, "containers": [{"name": "broker", "image": "wrong"}]},
    });
    pods.create(&PostParams::default(), &serde_json::from_value(pod)?).await?;

    world.report("good", "wrong", 0).await?;
    reconcile(&stored, &world.context).await?;
    assert!(pods.get_opt("solo-0").await?.is_some(), "its rollout is still in progress");
    world.report("good", "good", 0).await?;
    reconcile(&stored, &world.context).await?;

    assert!(pods.get_opt("solo-0").await?.is_none());
    let events = world.api::<Event>().list(&ListParams::default()).await?;
    assert_eq!(events.iter().filter(|event| event.reason.as_deref() == Some("RolloutStep")).count(), 1);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn more_partition_groups_are_applied_only_after_all_brokers_have_stopped() -> Result<()> {
    let world = World::new("groups").await?;
    let spec = |groups: u16| {
        let changes = [("kafka/partitions", json!(2)), ("kafka/partitionGroups", json!(groups))];
        anyhow::Ok(super::changed(world.on_kafka(1)?, &changes))
    };
    let replicas = async || anyhow::Ok(world.stateful_set().await?.spec.and_then(|spec| spec.replicas));
    world.apply(&spec(1)?).await?;
    world.report("a", "a", 1).await?;
    let before = world.stateful_set().await?.spec.context("a spec")?.template;

    world.apply(&spec(2)?).await?;
    assert_eq!(replicas().await?, Some(0));
    assert_eq!(world.stateful_set().await?.spec.context("a spec")?.template, before);
    assert!(world.api::<Lease>().get_opt("solo.pg.1").await?.is_none());
    world.report("a", "a", 0).await?;
    world.apply(&spec(2)?).await?;

    assert_eq!(replicas().await?, Some(1));
    assert_ne!(world.stateful_set().await?.spec.context("a spec")?.template, before);
    let lease = world.api::<Lease>().get("solo.pg.1").await?;
    assert_eq!(lease.spec.and_then(|spec| spec.lease_transitions), Some(1), "it can be claimed at once");
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn spec_pod_becomes_a_pod_that_the_api_server_accepts() -> Result<()> {
    let world = World::new("pod").await?;
    let every_key: Value =
        serde_saphyr::from_str(include_str!("../../../../../operator/tests/specs/pod.yaml"))?;
    let pod = super::changed(every_key["pod"].clone(), &[("priorityClassName", Value::Null)]);

    world.apply(&super::changed(world.on_kafka(1)?, &[("pod", pod.clone())])).await?;

    let template = world.stateful_set().await?.spec.context("a spec")?.template;
    let mut object =
        Pod { metadata: template.metadata.context("metadata")?, spec: template.spec, status: None };
    object.metadata.name = Some("solo-0".to_owned());
    let params = PostParams { dry_run: true, ..PostParams::default() };
    let created = json!(world.api::<Pod>().create(&params, &object).await?);
    assert_eq!(created["spec"]["imagePullSecrets"], pod["imagePullSecrets"]);
    assert_eq!(created["spec"]["affinity"]["nodeAffinity"], pod["affinity"]["nodeAffinity"]);
    let account = world.api::<ServiceAccount>().get(NAME).await?;
    assert_eq!(json!(account.annotations()), pod["serviceAccountAnnotations"]);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_kubernetes_rejects_is_reported_and_changes_no_config() -> Result<()> {
    let world = World::new("effect").await?;
    world.apply(&embedded(&[])).await?;
    let configs = async || anyhow::Ok(world.api::<ConfigMap>().get("solo-config").await?.data);
    let before = configs().await?;

    let pod = json!({"tolerations": [{"key": "a", "effect": "NoShedule"}]});
    assert!(world.apply(&embedded(&[("pod", pod), ("limits", json!({"connections": 7}))])).await.is_err());

    assert_eq!(configs().await?, before);
    let ready = world.condition("Ready").await?.context("Ready")?;
    assert!(ready.message.contains("NoShedule") && !ready.message.contains("Status {"), "{ready:?}");
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_path_is_rejected_and_changes_no_pod() -> Result<()> {
    let world = World::new("host").await?;
    world.apply(&embedded(&[])).await?;
    let before = world.pod_spec().await?;

    let volumes = json!([{"name": "node", "hostPath": {"path": "/srv"}}]);
    world.apply(&embedded(&[("pod", json!({"volumes": volumes}))])).await?;

    let ready = world.condition("Ready").await?.context("Ready")?;
    assert_eq!(ready.reason, "SpecInvalid");
    assert!(ready.message.contains("hostPath") && ready.message.contains("extraVolumeTypes"), "{ready:?}");
    assert_eq!(world.pod_spec().await?, before);
    world.finish().await
}
