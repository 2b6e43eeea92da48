//! Tasks of an administrator on real pods: `helm test`, a CA renewal, and the recovery from a deleted topic.

use crate::kubernetes::pods_rollouts::cluster::{Cluster, PATIENCE};
use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::audit::{Audit, Plan};
use tidemill_e2e::environment::{is_soak, kafka, kubeconfig};
use tidemill_e2e::kubernetes::kubectl;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_ok, until_true};
use tidemill_kafka::{Admin, ClientSettings};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn helm_test_passes() -> Result<()> {
    let arguments = ["test", "tidemill", "--namespace", "tidemill-system", "--logs"];

    let output = Command::new("helm").env("KUBECONFIG", kubeconfig()?).args(arguments).output().await?;

    let has_run = String::from_utf8_lossy(&output.stdout).contains("Succeeded");
    assert!(output.status.success() && has_run, "{output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_renewal_disconnects_no_client_and_a_new_broker_joins_afterward() -> Result<()> {
    let mut cluster = Cluster::start("renewed", 2).await?;
    let (before, audit) = (cluster.brokers(2).await?, cluster.audit().await?);
    let crowd = Audit::start(vec![cluster.service().await?], Plan::idle(20)).await?;
    let (secrets, skip_pause) = (cluster.api::<Secret>(), "renewal-step-started=2020-01-01T00:00:00Z");

    for (annotation, keys) in [("renew=1", 4), (skip_pause, 3), (skip_pause, 2)] {
        // A concurrent reconcile can restore the start of the step, so the annotation is repeated.
        let has_advanced = async || {
            let secret = secrets.get("renewed-ca").await?;
            if secret.data.context("data")?.len() == keys {
                return Ok(Some(()));
            }
            let version = secret.metadata.resource_version.context("a version")?;
            let options = format!("--overwrite --resource-version {version}");
            kubectl(&format!("annotate {options} secret renewed-ca tidemill.dev/{annotation}"), "").await?;
            // The operator does not watch Secrets.
            kubectl(&format!("annotate --overwrite mqttcluster renewed reconcile={version}"), "").await?;
            Ok(None)
        };
        until("the next step of the renewal", PATIENCE, has_advanced).await?;
    }
    // The new broker trusts only the new CA.
    cluster.set("replicas", json!(3)).await?;
    cluster.ready().await?;

    assert_eq!(cluster.brokers(3).await?[..2], before);
    assert_eq!(crowd.reconnects(PATIENCE).await?.per_client, 0.0);
    cluster.finish(audit).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_recovers_from_a_deleted_topic() -> Result<()> {
    let cluster = Cluster::start("emptied", 2).await?;
    let service = cluster.service().await?;
    let prefix = cluster.spec["kafka"]["topicPrefix"].as_str().context("the prefix")?;
    let admin = Admin::connect(&ClientSettings::plaintext(kafka()?), "test", Duration::from_secs(60))?;
    exchange(&service).await?;

    // Each loss needs its own decision, although the previous annotation is still set.
    let topics: &[&str] = if is_soak() { &["log", "state", "log"] } else { &["log"] };
    for (earlier, topic) in topics.iter().enumerate() {
        let crowd = Audit::start(vec![service.clone()], Plan::idle(20)).await?;
        admin.delete(&format!("{prefix}.{topic}")).await?;
        let message = cluster.wait_for_message("TopicsReady", &format!("{topic} no longer exists")).await?;
        assert_eq!(cluster.notes("TopicLossAccepted", earlier).await?.len(), earlier);

        let (_, command) = message.split_once("kubectl ").context("a command")?;
        kubectl(command.split(';').next().unwrap_or(command), "").await?;

        until_true("the restart of the brokers", PATIENCE, async || Ok(crowd.disconnects() >= 20)).await?;
        until_ok("messages in all partitions", PATIENCE, async || exchange(&service).await).await?;
        cluster.ready().await?;
    }
    let audit = cluster.audit().await?;
    cluster.finish(audit).await
}

/// Sends a message to enough persistent sessions to cover all partitions.
async fn exchange(service: &Endpoint) -> Result<()> {
    for number in 0..16 {
        let id = format!("session-{number}");
        let mut client = RawClient::subscriber(service, 5, &id, false, &id, 1).await?;
        client.publish(&id, b"probe", 1, false).await?;
        client.next_delivery().await?;
        client.disconnect().await?;
    }
    Ok(())
}
