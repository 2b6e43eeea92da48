//! The real cluster: pods, leases and `MqttCluster` resources.

use crate::environment::kubeconfig;
use crate::mosquitto::Endpoint;
use crate::wait::{until, until_ok};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config, ResourceExt};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tidemill_contract::{names, ports};
use tidemill_crds::MqttCluster;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The client config for the API server that `make e2e` started.
///
/// # Errors
///
/// When there is none.
pub async fn config() -> Result<Config> {
    // Fails if something in this process has already installed a provider, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Ok(Config::from_custom_kubeconfig(Kubeconfig::read_from(kubeconfig()?)?, &KubeConfigOptions::default())
        .await?)
}

/// A client with [`config`].
///
/// # Errors
///
/// When there is no API server.
pub async fn client() -> Result<Client> {
    Ok(config().await?.try_into()?)
}

/// Runs `kubectl` with the words of `arguments` and with `input`, and returns what it prints.
///
/// # Errors
///
/// When it fails, with its complaint.
pub async fn kubectl(arguments: &str, input: &str) -> Result<String> {
    let mut command = Command::new("kubectl");
    command.env("KUBECONFIG", kubeconfig()?).args(arguments.split(' ')).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("start kubectl")?;
    child.stdin.take().context("its input")?.write_all(input.as_bytes()).await?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "kubectl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Applies an `MqttCluster` written as YAML, as `kubectl apply --server-side` would.
///
/// # Errors
///
/// The answer of the API server.
pub async fn apply(client: &Client, namespace: &str, yaml: &str) -> Result<String> {
    let object: Value = serde_saphyr::from_str(yaml).map_err(|error| anyhow::anyhow!("{error}"))?;
    let name = object["metadata"]["name"].as_str().context("metadata.name")?.to_owned();
    let clusters: Api<MqttCluster> = Api::namespaced(client.clone(), namespace);
    clusters.patch(&name, &PatchParams::apply("tidemill-e2e").force(), &Patch::Apply(object)).await?;
    Ok(name)
}

/// Runs [`apply`] and [`wait_until_ready`], and returns the name of the cluster.
///
/// # Errors
///
/// When either one fails.
pub async fn deploy(client: &Client, namespace: &str, yaml: &str, limit: Duration) -> Result<String> {
    let name = apply(client, namespace, yaml).await?;
    wait_until_ready(client, namespace, &name, limit).await.map(|()| name)
}

/// An `MqttCluster` resource.
#[must_use]
pub fn manifest(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "tidemill.dev/v1alpha1", "kind": "MqttCluster", "metadata": {"name": name}, "spec": spec})
}

/// Waits until the condition `type_` of a cluster satisfies `wanted`, and returns the condition.
///
/// # Errors
///
/// After `limit`, with the condition.
pub async fn wait_for_condition(
    clusters: &Api<MqttCluster>,
    name: &str,
    type_: &str,
    limit: Duration,
    wanted: impl Fn(&Condition) -> bool,
) -> Result<Condition> {
    let check = || async {
        let conditions = clusters.get(name).await?.status.unwrap_or_default().conditions;
        let condition = conditions.into_iter().find(|it| it.type_ == type_).context("no such condition")?;
        ensure!(wanted(&condition), "{condition:?}");
        Ok(condition)
    };
    until_ok(type_, limit, check).await
}

/// Waits until the condition `Ready` of the cluster is true for its current generation.
///
/// # Errors
///
/// When it is not true within `limit`, with all conditions.
pub async fn wait_until_ready(client: &Client, namespace: &str, name: &str, limit: Duration) -> Result<()> {
    let clusters: Api<MqttCluster> = Api::namespaced(client.clone(), namespace);
    until("MqttCluster Ready", limit, || async {
        let cluster = clusters.get(name).await?;
        let conditions = cluster.status.as_ref().map(|status| status.conditions.clone()).unwrap_or_default();
        let ready = conditions.iter().any(|condition| {
            condition.type_ == "Ready"
                && condition.status == "True"
                && condition.observed_generation == cluster.metadata.generation
        });
        let said: Vec<_> =
            conditions.iter().map(|is| format!("{}={} {}", is.type_, is.status, is.message)).collect();
        ensure!(ready, "{}", said.join("; "));
        Ok(Some(()))
    })
    .await
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerPod {
    /// Also the member id.
    pub name: String,
    /// Distinguishes the pod from its successors of the same name.
    pub uid: String,
    /// Where clients reach the pod directly.
    pub mqtt: Endpoint,
    /// Whether its readiness probe succeeds.
    pub is_ready: bool,
}

/// The broker pods of a cluster that have an address, sorted by name.
///
/// # Errors
///
/// The answer of the API server.
pub async fn broker_pods(client: &Client, namespace: &str, cluster: &str) -> Result<Vec<BrokerPod>> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let selector = format!("{}={cluster}", names::LABEL_CLUSTER);
    let list = pods.list(&ListParams::default().labels(&selector)).await?;
    let mut brokers: Vec<_> = list
        .iter()
        .filter_map(|pod| {
            let status = pod.status.as_ref()?;
            let address = status.pod_ip.clone()?;
            let is_ready =
                status.conditions.iter().flatten().any(|is| is.type_ == "Ready" && is.status == "True");
            Some(BrokerPod {
                name: pod.name_any(),
                uid: pod.uid()?,
                mqtt: Endpoint::new(address, ports::MQTT),
                is_ready,
            })
        })
        .collect();
    brokers.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(brokers)
}

/// Waits until `count` brokers are ready and none of them has the UID `not`.
///
/// # Errors
///
/// When they are not within `limit`.
pub async fn wait_for_brokers(
    client: &Client,
    namespace: &str,
    cluster: &str,
    count: usize,
    not: Option<&str>,
) -> Result<Vec<BrokerPod>> {
    until("ready broker pods", Duration::from_secs(180), || async {
        let pods = broker_pods(client, namespace, cluster).await?;
        let ready = pods.iter().filter(|pod| pod.is_ready && Some(pod.uid.as_str()) != not).count();
        ensure!(ready == count && pods.len() == count, "{ready} of {count} ready");
        Ok(Some(pods))
    })
    .await
}

/// Kills a pod without a grace period, as if its node had failed.
///
/// # Errors
///
/// The answer of the API server.
pub async fn kill_pod(client: &Client, namespace: &str, name: &str) -> Result<()> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    pods.delete(name, &DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() }).await?;
    Ok(())
}

/// The text at `key` of a Secret.
///
/// # Errors
///
/// When there is none.
pub async fn secret_text(client: &Client, namespace: &str, name: &str, key: &str) -> Result<String> {
    let secret = Api::<Secret>::namespaced(client.clone(), namespace).get(name).await?;
    let value =
        secret.data.unwrap_or_default().remove(key).with_context(|| format!("{name} has no {key}"))?;
    Ok(String::from_utf8(value.0)?)
}
