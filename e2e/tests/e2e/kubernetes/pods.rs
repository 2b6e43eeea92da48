//! The cluster of `make demo`: operator, chart and three broker pods on a real kubelet, with a real Kafka.
//!
//! `make e2e` installs the operator and the charts before; each test applies its own `MqttCluster`.

mod bridges;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use std::time::{Duration, Instant};
use tidemill_crds::MqttCluster;
use tidemill_e2e::audit::{Audit, Load, Verdict};
use tidemill_e2e::environment::{is_soak, kafka};
use tidemill_e2e::kubernetes::{apply, broker_pods, client, deploy, kill_pod, kubectl, wait_for_brokers};
use tidemill_e2e::mosquitto::{Subscriber, publish};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_ok, until_true};
use tidemill_kafka::{Admin, ClientSettings};

const NAMESPACE: &str = "default";
const PERSISTENT: [&str; 3] = ["-i", "reader", "-c"];

/// Ten lines of YAML. All tests of this file share the cluster, because three brokers take some time to start.
fn cluster_yaml() -> String {
    format!(
        "apiVersion: tidemill.dev/v1alpha1\n\
         kind: MqttCluster\n\
         metadata: {{name: pods}}\n\
         spec:\n\
         \x20 replicas: 3\n\
         \x20 auth: {{anonymous: true}}\n\
         \x20 kafka:\n\
         \x20   bootstrapServers: {}\n\
         \x20   replicationFactor: 1\n\
         \x20   minInSyncReplicas: 1\n",
        kafka().expect("a Kafka for the tests")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_lines_of_yaml_become_a_cluster_that_delivers_and_keeps() {
    let kube = client().await.unwrap();
    let applied = Instant::now();
    let name = deploy(&kube, NAMESPACE, &cluster_yaml(), Duration::from_secs(240)).await.unwrap();
    println!("figure: kubectl apply to Ready: {:.1} s", applied.elapsed().as_secs_f64());
    let pods = wait_for_brokers(&kube, NAMESPACE, &name, 3, None).await.unwrap();

    // Story 1: a subscriber on one broker gets what is published on another.
    let mut subscriber = Subscriber::start(&pods[0].mqtt, "news/#", 1, &[]).await.unwrap();
    publish(&pods[1].mqtt, "news/local", "across", 1, &[]).await.unwrap();
    publish(&pods[2].mqtt, "news/local", "again", 0, &[]).await.unwrap();
    assert_eq!(subscriber.next_message().await.unwrap(), "news/local across");
    assert_eq!(subscriber.next_message().await.unwrap(), "news/local again");

    add_and_remove_a_stream(&kube, &name).await;
    bridges::add_bridges(&kube, &name).await.unwrap();
    change_limits(&kube, &name).await.unwrap();

    // Story 2: a subscriber that was away gets its message, although the broker that accepted it was killed in between.
    Subscriber::start(&pods[0].mqtt, "orders/#", 1, &PERSISTENT).await.unwrap().kill().await.unwrap();
    publish(&pods[1].mqtt, "orders/1", "kept", 1, &[]).await.unwrap();
    kill_pod(&kube, NAMESPACE, &pods[1].name).await.unwrap();
    let resumed = until_ok("the session at another broker", Duration::from_secs(60), async || {
        Subscriber::start(&pods[2].mqtt, "orders/#", 1, &PERSISTENT).await
    });
    assert_eq!(resumed.await.unwrap().next_message().await.unwrap(), "orders/1 kept");

    // A broker pod is deleted under light load: no acknowledged message is lost.
    let rounds = if is_soak() { 10 } else { 1 };
    for round in 0..rounds {
        let pods = wait_for_brokers(&kube, NAMESPACE, &name, 3, None).await.unwrap();
        let verdict = audit_one_kill(&kube, &name, &pods[round % 3].name).await.unwrap();
        println!("audit: {verdict:?}");
    }
}

async fn add_and_remove_a_stream(kube: &kube::Client, name: &str) {
    const PATIENCE: Duration = Duration::from_secs(240);
    let pods = wait_for_brokers(kube, NAMESPACE, name, 3, None).await.unwrap();

    let with_stream = cluster_yaml() + "  streams: [{name: chat, filters: ['chat/#'], partitions: 2}]\n";
    deploy(kube, NAMESPACE, &with_stream, PATIENCE).await.unwrap();
    let clusters = kube::Api::<MqttCluster>::namespaced(kube.clone(), NAMESPACE);
    let stream = clusters.get(name).await.unwrap().status.unwrap().streams.remove(0);
    assert_eq!(stream.ready, Some(true), "{stream:?}");

    for pod in &pods {
        publish(&pod.mqtt, "chat/lobby", &pod.name, 1, &[]).await.unwrap();
    }
    // Removing the stream by mistake deletes no message.
    for (yaml, removed) in [(cluster_yaml(), 1), (with_stream, 0)] {
        deploy(kube, NAMESPACE, &yaml, PATIENCE).await.unwrap();
        let status = clusters.get(name).await.unwrap().status.unwrap();
        assert_eq!(status.removed_streams.iter().filter(|id| id.starts_with("chat")).count(), removed);
        assert!(status.conditions.iter().any(|it| it.type_ == "ZoneRedundant" && it.status != "True"));
    }
    let subscribed = until_ok("a subscription to the stream", PATIENCE, async || {
        Subscriber::start(&pods[0].mqtt, "$stream/chat/@earliest", 1, &[]).await
    });
    let mut subscriber = subscribed.await.unwrap();
    for pod in &pods {
        let message = subscriber.next_message().await.unwrap();
        assert!(message.ends_with(&format!("chat/lobby {}", pod.name)), "{message}");
    }
    subscriber.kill().await.unwrap();

    apply(kube, NAMESPACE, &cluster_yaml()).await.unwrap();
    // A later step adds and removes the two bridges.
    let annotation = "tidemill.dev/delete-streams=chat,bridge-buffered,bridge-hub";
    kubectl(&format!("annotate --overwrite mqttcluster {name} {annotation}"), "").await.unwrap();
    let admin = Admin::connect(&ClientSettings::plaintext(kafka().unwrap()), "test", Duration::from_secs(30))
        .unwrap();
    let topic = [stream.topic.unwrap()];
    let deleted = until_true("the stream's topic is deleted", PATIENCE, async || {
        Ok(admin.topic_ids(&topic).await?.is_empty())
    });
    deleted.await.unwrap();
    publish(&pods[1].mqtt, "chat/lobby", "waits for no topic", 1, &[]).await.unwrap();
    assert_eq!(wait_for_brokers(kube, NAMESPACE, name, 3, None).await.unwrap(), pods, "no pod was replaced");
}

/// Changed limits restart no broker and disconnect no client, and are in effect when the cluster is ready.
async fn change_limits(kube: &kube::Client, name: &str) -> anyhow::Result<()> {
    let pods = wait_for_brokers(kube, NAMESPACE, name, 3, None).await?;
    let mut clients = Vec::new();
    for pod in &pods {
        clients.push(RawClient::log_in(&pod.mqtt, &format!("limits-{}", pod.name), None).await?);
    }

    let applied = Instant::now();
    deploy(
        kube,
        NAMESPACE,
        &(cluster_yaml() + "  limits: {inFlight: 50, topicLevels: 8}\n"),
        Duration::from_secs(240),
    )
    .await?;
    println!("figure: changed limits to Ready: {:.1} s", applied.elapsed().as_secs_f64());

    // These clients do not reconnect.
    for client in &mut clients {
        assert_eq!(client.try_publish("1/2/3/4/5/6/7/8/9").await?, 0x90, "Topic Name invalid");
    }
    assert_eq!(wait_for_brokers(kube, NAMESPACE, name, 3, None).await?, pods, "no pod was replaced");
    Ok(())
}

async fn audit_one_kill(kube: &kube::Client, cluster: &str, victim: &str) -> anyhow::Result<Verdict> {
    let pods = broker_pods(kube, NAMESPACE, cluster).await?;
    let uid = pods.iter().find(|pod| pod.name == victim).context("the victim runs")?.uid.clone();
    let load = Load { name: format!("pods-{uid}"), publishers: 6, pause: Duration::from_millis(5) };
    let audit = Audit::start(pods.iter().map(|pod| pod.mqtt.clone()).collect(), load).await?;
    audit.wait_for_progress(200, Duration::from_secs(60)).await?;

    let killed = Instant::now();
    kill_pod(kube, NAMESPACE, victim).await?;
    audit.wait_for_progress(200, Duration::from_secs(60)).await?;
    println!("figure: 200 further acknowledgements {:.1} s after the kill", killed.elapsed().as_secs_f64());
    wait_for_brokers(kube, NAMESPACE, cluster, 3, Some(&uid)).await?;
    println!("figure: three ready brokers again {:.1} s after the kill", killed.elapsed().as_secs_f64());
    audit.finish(Duration::from_secs(40)).await
}

/// One broker with additions to its pod. `more` has further lines of the spec.
fn custom_yaml(more: &str) -> String {
    let pod = "  pod:\n\
               \x20   labels: {team: iot}\n\
               \x20   nodeSelector: {kubernetes.io/os: linux}\n\
               \x20   env: [{name: TIDEMILL_LOG, value: info}]\n\
               \x20   volumes: [{name: scratch, emptyDir: {}}]\n\
               \x20   volumeMounts: [{name: scratch, mountPath: /scratch}]\n";
    let base = cluster_yaml().replace("{name: pods}", "{name: custom}").replace("replicas: 3", "replicas: 1");
    format!("{base}    partitions: 2\n{pod}{more}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_spec_pod_recovers_from_a_wrong_image_and_from_being_applied_again()
-> anyhow::Result<()> {
    const PATIENCE: Duration = Duration::from_secs(240);
    let kube = client().await?;
    let pods = kube::Api::<Pod>::namespaced(kube.clone(), NAMESPACE);
    let name = deploy(&kube, NAMESPACE, &custom_yaml(""), PATIENCE).await?;
    let pod = serde_json::to_value(pods.get("custom-0").await?)?;
    assert_eq!(pod["metadata"]["labels"]["team"], "iot");
    assert_eq!(pod["spec"]["nodeSelector"]["kubernetes.io/os"], "linux");
    assert!(pod["spec"]["containers"][0]["volumeMounts"].to_string().contains("/scratch"), "{pod}");
    assert_eq!(pod["status"]["qosClass"], "Burstable");

    // An invalid name, so that the kubelet asks no registry.
    apply(&kube, NAMESPACE, &custom_yaml("  image: localhost/NO-SUCH-IMAGE\n")).await?;
    let is_stuck = async || {
        let pod = serde_json::to_value(pods.get("custom-0").await?)?;
        let state = &pod["status"]["containerStatuses"][0]["state"];
        ensure!(state["waiting"]["reason"] == "InvalidImageName", "{state}");
        Ok(Some(()))
    };
    until("a pod with the wrong image", PATIENCE, is_stuck).await?;
    deploy(&kube, NAMESPACE, &custom_yaml(""), PATIENCE).await?;
    let before = wait_for_brokers(&kube, NAMESPACE, &name, 1, None).await?;

    kubectl("delete mqttcluster custom", "").await?;
    let applied = Instant::now();
    deploy(&kube, NAMESPACE, &custom_yaml(""), PATIENCE).await?;
    println!("figure: delete and apply to Ready: {:.1} s", applied.elapsed().as_secs_f64());
    let after = wait_for_brokers(&kube, NAMESPACE, &name, 1, Some(&before[0].uid)).await?;
    let is_served = async || publish(&after[0].mqtt, "news/again", "served", 1, &[]).await;
    until_ok("a publish", PATIENCE, is_served).await?;

    kubectl("delete mqttcluster custom --wait=false", "").await?;
    Ok(())
}
