//! A small `MqttCluster` on real pods, whose spec a test changes.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_contract::ports;
use tidemill_crds::MqttCluster;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kubernetes::{
    BrokerPod, apply, client, kubectl, manifest, wait_for_brokers, wait_for_condition, wait_until_ready,
};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wait::until;

pub(crate) const NAMESPACE: &str = "default";
pub(crate) const PATIENCE: Duration = Duration::from_secs(400);

pub(crate) struct Cluster {
    pub(crate) kube: Client,
    pub(crate) namespace: &'static str,
    pub(crate) name: &'static str,
    pub(crate) spec: Value,
    pub(crate) labels: Value,
}

impl Cluster {
    pub(crate) async fn start(name: &'static str, replicas: usize) -> Result<Self> {
        let mut cluster = Self::new(NAMESPACE, name).await?;
        cluster.set("replicas", json!(replicas)).await?;
        cluster.ready().await?;
        Ok(cluster)
    }

    /// The first [`Self::set`] creates the resource.
    pub(crate) async fn new(namespace: &'static str, name: &'static str) -> Result<Self> {
        let kafka = json!({
            "bootstrapServers": kafka()?,
            "topicPrefix": format!("{name}-{}", std::process::id()),
            "partitions": 4,
            "partitionGroups": 2,
            "replicationFactor": 1,
            "minInSyncReplicas": 1,
        });
        let spec = json!({"auth": {"anonymous": true}, "resources": {}, "kafka": kafka});
        Ok(Self { kube: client().await?, namespace, name, spec, labels: json!({}) })
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.kube.clone(), self.namespace)
    }

    /// `null` removes the key.
    pub(crate) async fn set(&mut self, key: &str, value: Value) -> Result<()> {
        self.spec[key] = value;
        self.spec.as_object_mut().context("a spec")?.retain(|_, value| !value.is_null());
        let mut document = manifest(self.name, &self.spec);
        document["metadata"]["labels"] = self.labels.clone();
        apply(&self.kube, self.namespace, &document.to_string()).await.map(|_| ())
    }

    pub(crate) async fn ready(&self) -> Result<()> {
        wait_until_ready(&self.kube, self.namespace, self.name, PATIENCE).await
    }

    pub(crate) async fn wait_for_message(&self, type_: &str, words: &str) -> Result<String> {
        let clusters = self.api();
        Ok(wait_for_condition(&clusters, self.name, type_, PATIENCE, |it| it.message.contains(words))
            .await?
            .message)
    }

    /// Events follow the status, so this waits for at least `count`.
    pub(crate) async fn notes(&self, reason: &str, count: usize) -> Result<Vec<String>> {
        let uid = self.api::<MqttCluster>().get(self.name).await?.uid().context("a UID")?;
        let params = ListParams::default().fields(&format!("regarding.uid={uid},reason={reason}"));
        let published = async || {
            let events = self.api::<Event>().list(&params).await?;
            let notes: Vec<_> = events.into_iter().filter_map(|event| event.note).collect();
            Ok((notes.len() >= count).then_some(notes))
        };
        until(reason, PATIENCE, published).await
    }

    /// Waits until exactly `count` broker pods exist and are ready.
    pub(crate) async fn brokers(&self, count: usize) -> Result<Vec<BrokerPod>> {
        wait_for_brokers(&self.kube, self.namespace, self.name, count, None).await
    }

    pub(crate) async fn service(&self) -> Result<Endpoint> {
        let service = self.api::<Service>().get(&format!("{}-mqtt", self.name)).await?;
        Ok(Endpoint::new(service.spec.and_then(|spec| spec.cluster_ip).context("an address")?, ports::MQTT))
    }

    pub(crate) async fn audit(&self) -> Result<Audit> {
        let load = Load { name: self.name.to_owned(), publishers: 3, pause: Duration::from_millis(50) };
        Audit::start(vec![self.service().await?], load).await
    }

    pub(crate) async fn finish(self, audit: Audit) -> Result<()> {
        audit.wait_for_progress(20, PATIENCE).await?;
        audit.finish(Duration::from_secs(40)).await?;
        kubectl(&format!("delete mqttcluster {} --namespace {} --wait=false", self.name, self.namespace), "")
            .await
            .map(|_| ())
    }
}
