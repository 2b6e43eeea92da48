//! Upgrades on real pods, from clusters that the released operators have created. Only `make soak` runs this file.

use crate::kubernetes::pods_rollouts::cluster::{Cluster, PATIENCE};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use std::time::Instant;
use tidemill_e2e::audit::Audit;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::{kubeconfig, released_binaries};
use tidemill_e2e::kubernetes::kubectl;
use tidemill_e2e::wait::until;
use tokio::process::Command;

/// These operators have no option `--class`, and use another update strategy.
const RELEASES_0_1: [&str; 2] = ["7b06457", "d4fde9e"];
const CURRENT: &str = env!("CARGO_PKG_VERSION");

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_d4fde9e_rolls_forward_and_back() -> Result<()> {
    roll_forward_and_back("rolling", "d4fde9e").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_77a21fb_rolls_forward_and_back() -> Result<()> {
    roll_forward_and_back("rolling-77a21fb", "77a21fb").await
}

async fn roll_forward_and_back(name: &'static str, commit: &str) -> Result<()> {
    let (mut cluster, audit) = start_released(name, commit).await?;

    cluster.spec["allowRollback"] = json!(true);
    for tag in [CURRENT, commit] {
        change_image(&mut cluster, tag).await?;
        audit.wait_for_progress(20, PATIENCE).await?;
    }

    assert_eq!(cluster.notes("StoppingAllBrokers", 0).await?, [""; 0]);
    cluster.finish(audit).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_7b06457_is_upgraded_with_one_announced_stop() -> Result<()> {
    let (mut cluster, audit) = start_released("stopping", "7b06457").await?;

    change_image(&mut cluster, CURRENT).await?;

    assert_eq!(cluster.notes("StoppingAllBrokers", 1).await?.len(), 1);
    cluster.finish(audit).await
}

fn image(tag: &str) -> String {
    format!("localhost/tidemill-broker:{tag}")
}

/// The operator of `commit` creates a cluster in the namespace `name`. The installed operator then takes over, which
/// must restart no broker.
async fn start_released(name: &'static str, commit: &str) -> Result<(Cluster, Audit)> {
    kubectl(&format!("delete namespace {name} --ignore-not-found"), "").await?;
    kubectl(&format!("create namespace {name}"), "").await?;
    let is_0_1 = RELEASES_0_1.contains(&commit);
    let mut operator = Command::new(released_binaries(commit)?.join("tidemill-operator"))
        .args(["run", "--watch-namespace", name, "--broker-image", &image(commit)])
        .args(["--admin", &format!("127.0.0.1:{}", free_port()?)])
        .args((!is_0_1).then_some("--class=released"))
        .env("KUBECONFIG", kubeconfig()?)
        .kill_on_drop(true)
        .spawn()?;
    let mut cluster = Cluster::new(name, name).await?;
    // The installed operator ignores clusters of another class.
    cluster.labels = json!({"tidemill.dev/operator-class": "released"});
    cluster.set("replicas", json!(3)).await?;
    cluster.ready().await?;
    let (audit, sets) = (cluster.audit().await?, cluster.api::<StatefulSet>());
    let (pods, before) = (cluster.brokers(3).await?, sets.get(name).await?.spec.context("a spec")?);

    operator.kill().await?;
    cluster.labels = json!({});
    cluster.set("replicas", json!(3)).await?;
    if is_0_1 {
        let is_applied = async || {
            Ok(sets.get(name).await?.spec.filter(|spec| spec.update_strategy != before.update_strategy))
        };
        until("a reconcile of the installed operator", PATIENCE, is_applied).await?;
    } else {
        // This change restarts no pod. Only the installed operator can report the new generation as ready.
        cluster.set("pod", json!({"serviceAccountAnnotations": {"operator": "installed"}})).await?;
        cluster.ready().await?;
    }
    audit.wait_for_progress(100, PATIENCE).await?;
    cluster.ready().await?;

    let after = sets.get(name).await?.spec.context("a spec")?;
    assert_eq!((after.template, cluster.brokers(3).await?), (before.template, pods));
    Ok((cluster, audit))
}

async fn change_image(cluster: &mut Cluster, tag: &str) -> Result<()> {
    let started = Instant::now();
    cluster.set("image", json!(image(tag))).await?;
    cluster.ready().await?;
    println!("{}: ready with {tag} after {:.0?}", cluster.name, started.elapsed());

    for pod in cluster.brokers(3).await? {
        let spec = cluster.api::<Pod>().get(&pod.name).await?.spec.context("a spec")?;
        ensure!(spec.containers[0].image == Some(image(tag)), "{} has another image", pod.name);
    }
    Ok(())
}
