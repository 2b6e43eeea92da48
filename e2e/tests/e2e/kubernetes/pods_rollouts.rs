//! Rolling restarts and scaling on real pods, under the audit.

pub(crate) mod cluster;

use anyhow::{Context, Result, ensure};
use cluster::{Cluster, NAMESPACE, PATIENCE};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{EvictParams, ListParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Instant;
use tidemill_contract::{names, ports};
use tidemill_crds::MqttCluster;
use tidemill_e2e::audit::{Audit, Plan};
use tidemill_e2e::broker::metric;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kubernetes::{kill_pod, kubectl, wait_for_brokers};
use tidemill_e2e::mosquitto::{Endpoint, Subscriber, publish};
use tidemill_e2e::wait::{until, until_ok};
use tidemill_operator::controller::plan::is_ready;

/// An invalid name, so that the kubelet asks no registry.
const WRONG_IMAGE: &str = "localhost/NO-SUCH-IMAGE";

/// Watches the pods, and returns the first set of two that are down at the same time.
async fn two_down(pods: Api<Pod>, cluster: &str) -> Result<BTreeSet<String>> {
    let config = watcher::Config::default().labels(&format!("{}={cluster}", names::LABEL_CLUSTER));
    let mut changes = watcher(pods, config).touched_objects().boxed();
    let mut down = BTreeSet::new();
    while down.len() < 2 {
        let pod = changes.try_next().await?.context("the watch has ended")?;
        if is_ready(&pod) && pod.metadata.deletion_timestamp.is_none() {
            down.remove(&pod.name_any());
        } else {
            down.insert(pod.name_any());
        }
    }
    Ok(down)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_never_takes_a_second_broker_down_and_heals_when_the_spec_is_corrected() -> Result<()> {
    let replicas = if is_soak() { 3 } else { 2 };
    let mut cluster = Cluster::start("rolled", replicas).await?;
    let audit = cluster.audit().await?;
    let pods = cluster.api::<Pod>();
    let changes = async {
        correct_a_wrong_image(&mut cluster, replicas).await?;
        if is_soak() {
            change_while_a_broker_crashes(&mut cluster).await?;
            disturb_a_rollout(&mut cluster).await?;
            count_disconnects(&mut cluster).await?;
        }
        anyhow::Ok(())
    };

    tokio::select! {
        down = two_down(pods, "rolled") => panic!("two brokers are down: {down:?}"),
        changed = Box::pin(changes) => changed?,
    }

    cluster.finish(audit).await
}

/// The short form reverts the image together with another change, so that one rollout covers both.
async fn correct_a_wrong_image(cluster: &mut Cluster, replicas: usize) -> Result<()> {
    let last = replicas - 1;
    let before = cluster.brokers(replicas).await?;
    cluster.set("image", json!(WRONG_IMAGE)).await?;
    cluster.wait_for_message("Degraded", &format!("pod rolled-{last} cannot use the image")).await?;
    assert_eq!(cluster.api::<Pod>().get("rolled-0").await?.uid().as_ref(), Some(&before[0].uid));

    if is_soak() {
        cluster.set("image", Value::Null).await?;
        cluster.ready().await?;
        let after = cluster.brokers(replicas).await?;
        assert_eq!(after[..last], before[..last], "reverting restarts no other broker");
    }
    cluster.spec["image"] = Value::Null;
    cluster.set("threads", json!(2)).await?;
    cluster.ready().await?;

    wait_for_brokers(&cluster.kube, NAMESPACE, cluster.name, replicas, Some(&before[0].uid)).await?;
    let status = cluster.api::<StatefulSet>().get(cluster.name).await?.status.context("a status")?;
    assert_eq!(status.current_revision, status.update_revision);
    let steps = cluster.notes("RolloutStep", replicas + 1).await?;
    assert_eq!(steps.iter().filter(|note| note.contains("rolled-0")).count(), 1, "{steps:?}");
    Ok(())
}

/// The image of a pod can change without a new revision. With a wrong one, pod 0 stays down after its container stops.
async fn change_while_a_broker_crashes(cluster: &mut Cluster) -> Result<()> {
    kubectl(&format!("set image pod/rolled-0 broker={WRONG_IMAGE}"), "").await?;
    cluster.wait_for_message("Degraded", "pod rolled-0").await?;
    cluster.set("threads", json!(1)).await?;
    cluster.ready().await
}

/// Kills the operator at each step, and evicts a pod as a node drain does.
async fn disturb_a_rollout(cluster: &mut Cluster) -> Result<()> {
    let pods = cluster.api::<Pod>();
    let before = cluster.brokers(3).await?;
    cluster.set("threads", json!(2)).await?;
    for pod in before.iter().rev() {
        let is_evicted = async || {
            let found = pods.get_opt(&pod.name).await?.map(|found| found.metadata);
            let runs =
                found.is_some_and(|it| it.uid.as_ref() == Some(&pod.uid) && it.deletion_timestamp.is_none());
            Ok((!runs).then_some(()))
        };
        until("the next eviction", PATIENCE, is_evicted).await?;
        let operators = ListParams::default().labels("app.kubernetes.io/name=tidemill-operator");
        let operators = Api::<Pod>::all(cluster.kube.clone()).list(&operators).await?;
        ensure!(!operators.items.is_empty(), "no operator pod was found");
        for operator in operators {
            kill_pod(&cluster.kube, &operator.namespace().unwrap_or_default(), &operator.name_any()).await?;
        }
        if pod.name == "rolled-1" {
            let is_drained = async || Ok(Some(pods.evict("rolled-2", &EvictParams::default()).await?));
            until("the disruption budget allows the eviction", PATIENCE, is_drained).await?;
        }
    }
    cluster.ready().await
}

/// The Service picks a broker at random, which gives 1.58 disconnects per client with three brokers.
async fn count_disconnects(cluster: &mut Cluster) -> Result<()> {
    let crowd = Audit::start(vec![cluster.service().await?], Plan::idle(3_000)).await?;
    let before = cluster.brokers(3).await?;
    let started = Instant::now();

    cluster.set("threads", json!(1)).await?;
    wait_for_brokers(&cluster.kube, NAMESPACE, cluster.name, 3, Some(&before[0].uid)).await?;
    cluster.ready().await?;

    let seen = crowd.reconnects(PATIENCE).await?;
    println!("rollout of 3 brokers with 3,000 clients in {:.0?}: {seen:?}", started.elapsed());
    assert!((1.0..=1.7).contains(&seen.per_client) && seen.failed_attempts == 0, "{seen:?}");
    Ok(())
}

/// Three brokers have 3,000 clients each, and three more brokers start.
async fn rebalance(cluster: &mut Cluster) -> Result<()> {
    const CLIENTS: usize = 9_000;
    let crowd = Audit::start(vec![cluster.service().await?], Plan::idle(CLIENTS)).await?;

    cluster.set("replicas", json!(6)).await?;
    let pods = cluster.brokers(6).await?;
    let started = Instant::now();
    let balanced = async || {
        let mut counts = Vec::new();
        for pod in &pods {
            let admin = Endpoint::new(pod.mqtt.host.clone(), ports::ADMIN);
            counts.push(metric(&admin, "tidemill_connections").await?.context("the connections")?);
        }
        ensure!(counts.iter().all(|count| *count <= 1.25 * CLIENTS as f64 / 6.0), "{counts:?}");
        Ok(Some(counts))
    };
    let counts = until("balanced connections", PATIENCE, balanced).await?;

    let seen = crowd.reconnects(PATIENCE).await?;
    println!("connections {:.0?} after the scale-out: {counts:?}, {seen:?}", started.elapsed());
    assert!(seen.per_client < 1.0 && seen.failed_attempts == 0, "{seen:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_survive_scaling_to_zero_and_more_partition_groups() -> Result<()> {
    let (first, steps): (_, &[usize]) = if is_soak() { (3, &[2, 0, 3]) } else { (1, &[0, 1]) };
    let mut cluster = Cluster::start("scaled", first).await?;
    let audit = cluster.audit().await?;
    let service = cluster.service().await?;
    // Eight sessions, so that some are in partitions that move to a new partition group.
    let subscribe = async |number: usize| {
        Subscriber::start(&service, "orders/#", 1, &["-i", &format!("reader-{number}"), "-c"]).await
    };
    for number in 0..8 {
        subscribe(number).await?.kill().await?;
    }
    publish(&service, "orders/1", "kept", 1, &[]).await?;

    if is_soak() {
        rebalance(&mut cluster).await?;
    }
    for replicas in steps {
        // The short form changes the number while the cluster is stopped, which saves a restart.
        if !is_soak() && *replicas > 0 {
            cluster.spec["kafka"]["partitionGroups"] = json!(4);
        }
        cluster.set("replicas", json!(replicas)).await?;
        cluster.ready().await?;
        cluster.brokers(*replicas).await?;
    }
    if is_soak() {
        cluster.notes("Scaling", steps.len() + 1).await?;
        cluster.spec["kafka"]["partitionGroups"] = json!(4);
        cluster.set("replicas", json!(3)).await?;
        cluster.ready().await?;
        assert_eq!(cluster.notes("StoppingAllBrokers", 1).await?.len(), 1);
    }

    let status = cluster.api::<MqttCluster>().get(cluster.name).await?.status.context("a status")?;
    assert_eq!(status.partition_groups.map(|groups| groups.owned), Some(4));
    audit.wait_for_progress(20, PATIENCE).await?;
    for number in 0..8 {
        let mut subscriber = until_ok("the session", PATIENCE, async || subscribe(number).await).await?;
        assert_eq!(subscriber.next_message().await?, "orders/1 kept");
    }
    cluster.finish(audit).await
}
