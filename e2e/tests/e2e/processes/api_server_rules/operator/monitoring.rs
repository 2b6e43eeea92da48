//! `spec.monitoring` on a real API server, with the CRDs of the Prometheus Operator and the RBAC rules of the chart.

mod alerts;
mod prometheus;
mod queries;

use super::{NAME, PATIENCE, World, embedded};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use tidemill_crds::MqttCluster;
use tidemill_e2e::environment::required;
use tidemill_e2e::kubernetes::kubectl;
use tidemill_e2e::site::output_of;
use tidemill_e2e::wait::until;
use tidemill_operator::controller::reconcile::reconcile;
use tokio::process::Command;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/tidemill");
const KINDS: &str = "podmonitors,prometheusrules,configmaps";

fn all_objects() -> Value {
    json!({"labels": {"release": "kps"}, "podMonitor": {"intervalSecs": 1}, "prometheusRule": {}, "dashboard": {}})
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The objects of one template of the chart, for an operator that watches only `namespace`.
async fn render_chart(namespace: &str, template: &str) -> Result<Vec<Value>> {
    let arguments = format!(
        "--kube-version 1.34.0 --namespace {namespace} --show-only templates/{template}.yaml \
         --set watchNamespaces[0]={namespace},rbac.aggregate=false,monitoring.enabled=true,monitoring.labels.team=iot"
    );
    let text =
        output_of(Command::new("helm").args(["template", "tidemill", CHART]).args(arguments.split(' ')))
            .await?;
    Ok(serde_saphyr::from_multiple(&text)?)
}

async fn apply_all(objects: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    kubectl("apply --server-side --validate=strict -f -", &list.to_string()).await.map(drop)
}

/// Deletes only CRDs that this test has created.
async fn delete_definitions() -> Result<()> {
    kubectl("delete customresourcedefinitions --selector tidemill.dev/test=monitoring", "").await.map(drop)
}

async fn create_definitions() -> Result<()> {
    let file = required("TIDEMILL_E2E_PROMETHEUS_CRDS")?;
    let label = "label --local --output json -f - tidemill.dev/test=monitoring";
    kubectl("create -f -", &kubectl(label, &std::fs::read_to_string(file)?).await?).await.map(drop)
}

impl World {
    /// Reconciles as the chart's ServiceAccount until `MonitoringReady` has `reason`. Returns the message.
    async fn reconcile_until(&mut self, spec: &Value, reason: Option<&str>) -> Result<String> {
        let stored = self.store(spec).await?;
        let mut config = tidemill_e2e::kubernetes::config().await?;
        config.auth_info.impersonate =
            Some(format!("system:serviceaccount:{}:tidemill-operator", self.namespace));
        let administrator = std::mem::replace(&mut self.context.client, config.try_into()?);
        // The API server applies new roles and CRDs after a delay.
        let message = until(&format!("the reason {reason:?}"), PATIENCE, || async {
            Box::pin(reconcile(&stored, &self.context)).await?;
            let found = self.condition("MonitoringReady").await?;
            ensure!(found.as_ref().map(|found| found.reason.as_str()) == reason, "{found:?}");
            Ok(Some(found.map(|found| found.message).unwrap_or_default()))
        })
        .await;
        self.context.client = administrator;
        message
    }

    async fn monitoring_objects(&self) -> Result<Vec<Value>> {
        let get = format!("get {KINDS} --namespace {} --selector release=kps --output json", self.namespace);
        let list: Value = serde_json::from_str(&kubectl(&get, "").await?)?;
        Ok(items(&list["items"]).cloned().collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_recovers_from_missing_rbac_and_crds_and_restarts_no_broker() -> Result<()> {
    let mut world = World::new("monitoring").await?;
    let (off, on) = (embedded(&[]), embedded(&[("monitoring", all_objects())]));
    let rbac = render_chart(&world.namespace, "rbac").await?;
    let mut outdated = rbac.clone();
    let rules = outdated[0]["rules"].as_array_mut().context("a Role")?;
    rules.retain(|rule| rule["apiGroups"][0] != "monitoring.coreos.com");
    apply_all(&outdated).await?;
    delete_definitions().await?;
    // The reason of `Ready` changes after the pass that creates the StatefulSet.
    world.apply(&off).await?;
    world.reconcile_until(&off, None).await?;
    let before = (world.stateful_set().await?.spec, world.condition("Ready").await?.map(|it| it.reason));

    assert!(world.reconcile_until(&on, Some("Forbidden")).await?.contains("podmonitors"));
    assert_eq!(world.condition("Ready").await?.map(|it| it.reason), before.1);
    let dashboard = json!(world.api::<ConfigMap>().get("solo-dashboard").await?);
    assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
    apply_all(&rbac).await?;
    for _ in 0..2 {
        assert!(
            world.reconcile_until(&on, Some("CrdMissing")).await?.contains("install the Prometheus Operator")
        );
    }
    let events = world.api::<Event>().list(&ListParams::default().fields("reason=MonitoringFailed")).await?;
    assert_eq!(events.items.len(), 2, "one Event for each cause");
    create_definitions().await?;
    world.reconcile_until(&on, Some("Applied")).await?;

    let (objects, resource) =
        (world.monitoring_objects().await?, world.api::<MqttCluster>().get(NAME).await?);
    assert_eq!(objects.len(), 3);
    assert_eq!(world.stateful_set().await?.spec, before.0);
    let set = json!(before.0);
    assert_eq!(objects[0]["spec"]["selector"], set["selector"]);
    let port = &objects[0]["spec"]["podMetricsEndpoints"][0]["port"];
    assert!(items(&set["template"]["spec"]["containers"][0]["ports"]).any(|it| it["name"] == *port));
    world.reconcile_until(&on, Some("Applied")).await?;
    assert_eq!(world.api::<MqttCluster>().get(NAME).await?, resource, "a second pass changes nothing");
    world.reconcile_until(&embedded(&[("paused", json!(true))]), Some("Applied")).await?;
    assert_eq!(world.monitoring_objects().await?, objects);

    world.reconcile_until(&off, None).await?;
    assert!(world.monitoring_objects().await?.is_empty());

    kubectl(&format!("create configmap solo-dashboard --namespace {}", world.namespace), "").await?;
    world.reconcile_until(&on, Some("NameConflict")).await?;
    world.reconcile_until(&off, None).await?;
    assert_eq!(world.api::<ConfigMap>().get("solo-dashboard").await?.data, None);

    apply_all(&render_chart(&world.namespace, "monitoring").await?).await?;
    delete_definitions().await?;
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_and_the_tracing_headers_are_checked_and_the_console_gets_a_service() -> Result<()> {
    let world = World::new("console").await?;
    let spec = embedded(&[
        ("admin", json!({"readOnlyTokenFile": {"secretName": "support", "key": "token"}})),
        ("diagnostics", json!({"eventBytes": 2_147_483_648_u32})),
        ("tracing", json!({"otlp": {"endpoint": "http://collector.example:4318", "sampleRatio": 0.25}})),
        ("tracing/otlp/headersFile", json!({"secretName": "support", "key": "headers"})),
    ]);

    for (token, headers, is_valid) in [
        ("short\n", "Key: 1", false),
        ("0123456789abcdef", "Key=1", false),
        ("0123456789abcdef\n", "\u{feff}# comment\r\nKey: 1\r\n", true),
    ] {
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "support"},
            "stringData": {"token": token, "headers": headers},
        });
        world.api::<Secret>().patch("support", &PatchParams::apply("user"), &Patch::Apply(secret)).await?;
        world.apply(&spec).await?;
        let access = world.condition("AccessReady").await?.context("a condition")?;
        assert_eq!(access.status == "True", is_valid, "{access:?}");
    }

    let volumes = json!(world.pod_spec().await?.volumes);
    assert!(items(&volumes).any(|volume| volume["secret"]["secretName"] == "support"));
    assert_eq!(json!(world.api::<Service>().get("solo-console").await?)["spec"]["ports"][0]["port"], 8080);
    world.apply(&embedded(&[])).await?;
    assert!(world.api::<Service>().get_opt("solo-console").await?.is_none());
    world.finish().await
}
