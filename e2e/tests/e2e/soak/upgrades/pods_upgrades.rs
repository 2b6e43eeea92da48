//! Upgrades a loaded cluster of the newest release on real pods. Only `make soak` runs this file.

use crate::kubernetes::pods_rollouts::cluster::{Cluster, PATIENCE};
use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::{kubeconfig, number, released_binaries};
use tidemill_e2e::kubernetes::{broker_pods, kubectl};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::client_of_each_group;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_true};
use tidemill_testkit::released::fixtures::NEWEST;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

const CURRENT: &str = env!("CARGO_PKG_VERSION");
/// Every session subscribes to this topic, and has one message of it in its queue.
const BROADCAST: &str = "devices/all";

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_cluster_on_kafka_is_upgraded_with_one_stop() -> Result<()> {
    upgrade(in_new_namespace("upgrade-kafka").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_cluster_on_postgres_is_upgraded_with_one_stop() -> Result<()> {
    let mut cluster = in_new_namespace("upgrade-postgres").await?;
    let sample = include_str!("../../../../../deploy/samples/postgres.yaml");
    let (database, resource) = sample.rsplit_once("---\n").context("several documents")?;
    let database = database.replace("image: postgres:15", "image: localhost/tidemill-postgres:local");
    kubectl(&format!("apply --namespace {} -f -", cluster.namespace), &database).await?;
    cluster.spec["postgres"] = serde_saphyr::from_str::<Value>(resource)?["spec"]["postgres"].take();
    cluster.spec["kafka"] = Value::Null;
    upgrade(cluster).await
}

async fn in_new_namespace(name: &'static str) -> Result<Cluster> {
    kubectl(&format!("delete namespace {name} --ignore-not-found"), "").await?;
    kubectl(&format!("create namespace {name}"), "").await?;
    Cluster::new(name, name).await
}

async fn upgrade(mut cluster: Cluster) -> Result<()> {
    start_released(&mut cluster).await?;
    let (service, sessions) = (cluster.service().await?, number("TIDEMILL_UPGRADE_SESSIONS", 200)?);
    create_sessions(&service, sessions).await?;
    let (audit, released) = (cluster.audit().await?, cluster.brokers(3).await?);

    cluster.spec["allowRollback"] = json!(true);
    cluster.set("image", json!(image(CURRENT))).await?;
    cluster.wait_for_message("Degraded", "allowRollback").await?;
    audit.wait_for_progress(100, PATIENCE).await?;
    let pods = broker_pods(&cluster.kube, cluster.namespace, cluster.name).await?;
    ensure!(released.iter().all(|pod| pods.contains(pod)), "the operator has stopped a broker: {pods:?}");
    assert_eq!(cluster.notes("StoppingAllBrokers", 0).await?, [""; 0]);

    let change = async {
        cluster.set("allowRollback", Value::Null).await?;
        cluster.ready().await
    };
    let outage = longest_outage(&service, change).await?;
    println!("figure: {} with {sessions} sessions: {outage:.1?} without service", cluster.name);

    assert_eq!(cluster.notes("StoppingAllBrokers", 1).await?.len(), 1);
    for pod in cluster.brokers(3).await? {
        let spec = cluster.api::<Pod>().get(&pod.name).await?.spec.context("a spec")?;
        ensure!(spec.containers[0].image == Some(image(CURRENT)), "{} has another image", pod.name);
    }
    expect_sessions(&service, sessions).await?;
    let namespace = cluster.namespace;
    cluster.finish(audit).await?;
    kubectl(&format!("delete namespace {namespace} --wait=false"), "").await.map(drop)
}

fn image(tag: &str) -> String {
    format!("localhost/tidemill-broker:{tag}")
}

/// The released operator creates the cluster. The installed operator then takes over, which must restart no broker.
async fn start_released(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Command::new(released_binaries(NEWEST)?.join("tidemill-operator"))
        .args(["run", "--class=released", "--watch-namespace", cluster.namespace])
        .args(["--admin", &format!("127.0.0.1:{}", free_port()?)])
        .env("KUBECONFIG", kubeconfig()?)
        .kill_on_drop(true)
        .spawn()?;
    // The installed operator ignores clusters of another class.
    cluster.labels = json!({"tidemill.dev/operator-class": "released"});
    cluster.spec["image"] = json!(image(NEWEST));
    cluster.set("replicas", json!(3)).await?;
    cluster.ready().await?;
    let pods = cluster.brokers(3).await?;

    operator.kill().await?;
    cluster.labels = json!({});
    // This change restarts no pod. Only the installed operator can report the new generation as ready.
    cluster.set("pod", json!({"serviceAccountAnnotations": {"operator": "installed"}})).await?;
    cluster.ready().await?;

    assert_eq!(cluster.brokers(3).await?, pods);
    Ok(())
}

async fn create_sessions(service: &Endpoint, count: u64) -> Result<()> {
    for_each_session(service, count, async |device, topic, _| {
        device.subscribe(topic, 1).await?;
        device.subscribe(BROADCAST, 1).await.map(drop)
    })
    .await?;
    let (mut publisher, _) = RawClient::connect(service, 4, "publisher", true).await?;
    publisher.publish(BROADCAST, b"before the upgrade", 1, false).await
}

async fn expect_sessions(service: &Endpoint, count: u64) -> Result<()> {
    for_each_session(service, count, async |device, topic, is_present| {
        ensure!(is_present, "the session of {topic} is lost");
        ensure!(device.next_delivery().await?.payload == b"before the upgrade", "{topic}");
        Ok(())
    })
    .await
}

/// Connects each device. `action` also gets the topic of the device, and the flag Session Present.
async fn for_each_session(
    service: &Endpoint,
    count: u64,
    action: impl AsyncFn(&mut RawClient, &str, bool) -> Result<()>,
) -> Result<()> {
    let visit = async |number| {
        let client_id = format!("device-{number}");
        // A handover can interrupt a connection.
        let attempt = || async {
            let (mut device, is_present) = RawClient::connect(service, 4, &client_id, false).await?;
            action(&mut device, &format!("devices/{number}"), is_present).await?;
            Ok(Some(device))
        };
        until(&client_id, PATIENCE, attempt).await?.disconnect().await
    };
    stream::iter(0..count).map(visit).buffer_unordered(200).try_for_each(async |_| Ok(())).await
}

/// Runs `change`. Returns the longest time in which the persistent sessions of some partition group could not connect.
async fn longest_outage(service: &Endpoint, change: impl Future<Output = Result<()>>) -> Result<Duration> {
    let client_ids = client_of_each_group("probe");
    let probe = async || {
        let connects = client_ids.iter().map(|client_id| RawClient::connect(service, 4, client_id, false));
        matches!(timeout(Duration::from_secs(2), futures::future::try_join_all(connects)).await, Ok(Ok(_)))
    };
    let (mut longest, mut last_success) = (Duration::ZERO, Instant::now());
    let watch = async {
        loop {
            if probe().await {
                longest = longest.max(std::mem::replace(&mut last_success, Instant::now()).elapsed());
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        result = change => result?,
        () = watch => {}
    }
    until_true("a connection", PATIENCE, async || Ok(probe().await)).await?;
    Ok(longest.max(last_success.elapsed()))
}
