//! Three broker pods under the operator on each database, created from the samples.
//!
//! The local cluster pulls no images, so the database pods use those of `deploy/images/build.sh`.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::json;
use std::time::{Duration, Instant};
use tidemill_crds::{MqttCluster, MqttClusterStatus};
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::kubernetes::{
    BrokerPod, client, kubectl, wait_for_brokers, wait_for_condition, wait_until_ready,
};
use tidemill_e2e::mosquitto::{Subscriber, publish};
use tidemill_e2e::processes::unique;
use tidemill_e2e::stores::hbase::HbaseServers;
use tidemill_e2e::stores::{Database, Section, Topology};
use tidemill_e2e::wait::{until, until_ok};

const NAME: &str = "demo";
const PATIENCE: Duration = Duration::from_secs(300);
const VALKEY_PODS: [&str; 3] = ["valkey-0", "valkey-1", "valkey-2"];

/// A sample in its own namespace.
struct Sample {
    kube: kube::Client,
    namespace: String,
}

impl Sample {
    async fn apply(store: &str, yaml: &str) -> Result<Self> {
        let sample = Self { kube: client().await?, namespace: unique(store) };
        kubectl(&format!("create namespace {}", sample.namespace), "").await?;
        let with_local_image = |line: &str| match line.split_once("image: ") {
            Some((indent, _)) => format!("{indent}image: localhost/tidemill-{store}:local\n"),
            None => format!("{line}\n"),
        };
        sample.kubectl("apply -f -", &yaml.lines().map(with_local_image).collect::<String>()).await?;
        Ok(sample)
    }

    async fn kubectl(&self, arguments: &str, input: &str) -> Result<String> {
        kubectl(&format!("--namespace {} {arguments}", self.namespace), input).await
    }

    async fn psql(&self, statements: &str) -> Result<String> {
        self.kubectl("exec -i postgres-0 -- psql -At -v ON_ERROR_STOP=1 app", statements).await
    }

    async fn valkey(&self, pod: &str, command: &str) -> Result<String> {
        self.kubectl(&format!("exec {pod} -c valkey -- valkey-cli -e {command}"), "").await
    }

    /// Waits for a primary with two online replicas that all Sentinels have discovered.
    async fn valkey_primary(&self) -> Result<&'static str> {
        until("a primary with two replicas", PATIENCE, || async {
            self.kubectl("rollout status statefulset/valkey --timeout=60s", "").await?;
            let mut primary = None;
            for pod in VALKEY_PODS {
                let script = ". /etc/valkey/common.sh; server 127.0.0.1 info replication; sentinel 127.0.0.1 info sentinel";
                let info = self.kubectl(&format!("exec -i {pod} -c valkey -- sh"), script).await?;
                ensure!(info.contains("status=ok") && info.contains("slaves=2,sentinels=3"), "{pod}: {info}");
                if info.matches("state=online").count() == 2 {
                    primary = Some(pod);
                }
            }
            Ok(primary)
        })
        .await
    }

    async fn status(&self) -> Result<MqttClusterStatus> {
        let cluster = Api::<MqttCluster>::namespaced(self.kube.clone(), &self.namespace).get(NAME).await?;
        cluster.status.context("no status")
    }

    /// Returns the message of `StoreReady`.
    async fn wait_for_store(&self, reason: &str) -> Result<String> {
        let clusters = Api::namespaced(self.kube.clone(), &self.namespace);
        Ok(wait_for_condition(&clusters, NAME, "StoreReady", PATIENCE, |it| it.reason == reason)
            .await?
            .message)
    }

    async fn ready_brokers(&self) -> Result<Vec<BrokerPod>> {
        wait_until_ready(&self.kube, &self.namespace, NAME, PATIENCE).await?;
        wait_for_brokers(&self.kube, &self.namespace, NAME, 3, None).await
    }

    /// Runs `change` under load. No message may be lost, and no broker may restart.
    async fn audit(&self, what: &str, change: impl Future<Output = Result<()>>) -> Result<()> {
        let pods = self.ready_brokers().await?;
        let load = Load { name: unique("audit"), publishers: 3, pause: Duration::from_millis(100) };
        let audit = Audit::start(pods.iter().map(|pod| pod.mqtt.clone()).collect(), load).await?;
        audit.wait_for_progress(30, PATIENCE).await?;

        let started = Instant::now();
        change.await.context(what.to_owned())?;
        assert_eq!(self.ready_brokers().await?, pods, "{what}");
        println!("figure: {what} to Ready: {:.1} s", started.elapsed().as_secs_f64());

        audit.wait_for_progress(30, PATIENCE).await?;
        audit.finish(Duration::from_secs(60)).await?;
        let brokers = ListParams::default().labels("tidemill.dev/cluster");
        for pod in Api::<Pod>::namespaced(self.kube.clone(), &self.namespace).list(&brokers).await? {
            assert_eq!(json!(pod.status)["containerStatuses"][0]["restartCount"], 0, "{what}");
        }
        let store = self.status().await?.store.context("no status.store")?;
        assert!(
            store.id.is_some() && store.version.is_some() && store.last_loss.is_none(),
            "{what}: {store:?}"
        );
        Ok(())
    }

    /// The database must already reject the previous password.
    async fn update_password(&self, secret: &str, password: &str) -> Result<()> {
        let message = self.wait_for_store("Refused").await?;
        assert!(message.contains("password") && !message.contains("change-me"), "{message}");
        let patch = json!({"stringData": {"password": password}});
        self.kubectl(&format!("patch secret {secret} --patch {patch}"), "").await?;
        self.wait_for_store("Reached").await.map(drop)
    }

    async fn add_a_stream(&self) -> Result<()> {
        let patch = json!({"spec": {"streams": [{"name": "chat", "filters": ["chat/#"], "partitions": 2}]}});
        self.kubectl(&format!("patch mqttcluster {NAME} --type merge --patch {patch}"), "").await?;
        let pods = self.ready_brokers().await?;
        publish(&pods[1].mqtt, "chat/lobby", "hello", 1, &[]).await?;
        let subscribed = until_ok("a subscription to the stream", PATIENCE, async || {
            Subscriber::start(&pods[0].mqtt, "$stream/chat/@earliest", 1, &[]).await
        });
        let message = subscribed.await?.next_message().await?;
        assert!(message.ends_with("chat/lobby hello"), "{message}");
        Ok(())
    }

    async fn delete(self) -> Result<()> {
        self.kubectl("delete mqttcluster,statefulset --all", "").await?;
        self.kubectl("delete pods --all --grace-period=1", "").await?;
        kubectl(&format!("delete namespace {} --wait=false", self.namespace), "").await.map(drop)
    }
}

/// Gives the server a certificate, and creates the Secret `postgres-ca`.
async fn enable_postgres_tls(sample: &Sample) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let files = Authority::create(directory.path())?.member("postgres")?;
    sample.kubectl("rollout status statefulset/postgres --timeout=300s", "").await?;
    for (name, file) in [("server.crt", &files.certificate_file), ("server.key", &files.key_file)] {
        let script = format!("umask 077; echo '{}' > $PGDATA/{name}", std::fs::read_to_string(file)?);
        sample.kubectl("exec -i postgres-0 -- sh", &script).await?;
    }
    sample.psql("ALTER SYSTEM SET ssl = on; SELECT pg_reload_conf();").await?;
    let create = format!("create secret generic postgres-ca --from-file=ca.crt={}", files.ca_file.display());
    sample.kubectl(&create, "").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_with_tls_rotates_its_password_and_reports_a_dropped_schema() -> Result<()> {
    let yaml = include_str!("../../../../../deploy/samples/postgres.yaml")
        .replace("minReplicas: 0", "minReplicas: 0\n    schema: mqtt\n    tls: {caSecretName: postgres-ca}");
    let sample = Sample::apply("postgres", &yaml).await?;
    assert_eq!(sample.wait_for_store("SecretUnusable").await?, "Secret postgres-ca does not exist");
    enable_postgres_tls(&sample).await?;

    sample.audit("new stream on PostgreSQL", sample.add_a_stream()).await?;
    let encrypted =
        "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'app'";
    assert_eq!(sample.psql(encrypted).await?, "t\n");
    let rotation = async {
        sample.psql("ALTER USER app PASSWORD 'second'").await?;
        // The restart closes all connections.
        sample.kubectl("delete pod postgres-0", "").await?;
        sample.update_password("postgres-app", "second").await
    };
    sample.audit("PostgreSQL restart with a new password", rotation).await?;

    let before = sample.status().await?.store.context("no status.store")?;
    // A concurrent call of a broker can cause a deadlock.
    until_ok("a dropped schema", PATIENCE, async || sample.psql("DROP SCHEMA mqtt CASCADE").await).await?;
    let replaced = || async { Ok(sample.status().await?.store.filter(|store| store.id != before.id)) };
    let loss = until("another store ID", PATIENCE, replaced).await?.last_loss.context("no lastLoss")?;
    let pods = sample.ready_brokers().await?;
    publish(&pods[0].mqtt, "after/loss", "stored", 1, &["-r"]).await?;
    let events = sample.kubectl("get events --no-headers --field-selector reason=StoreDataLost", "").await?;
    assert!(events.lines().count() == 1 && events.contains(&loss.reason), "{events}");
    sample.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn valkey_with_sentinel_survives_a_new_password_and_the_loss_of_its_primary() -> Result<()> {
    let sample = Sample::apply("valkey", include_str!("../../../../../deploy/samples/valkey.yaml")).await?;
    sample.valkey_primary().await?;

    let rotation = async {
        for pod in VALKEY_PODS {
            sample.valkey(pod, "acl setuser tidemill resetpass >second").await?;
            sample.valkey(pod, "client kill user tidemill").await?;
        }
        sample.update_password("valkey-app", "second").await
    };
    sample.audit("new Valkey password", rotation).await?;

    let deletion = async {
        let primary = sample.valkey_primary().await?;
        sample.kubectl(&format!("delete pod {primary}"), "").await?;
        assert_ne!(sample.valkey_primary().await?, primary);
        Ok(())
    };
    sample.audit("deletion of the Valkey primary", deletion).await?;

    let empty_restart = async {
        let primary = sample.valkey_primary().await?;
        let script = "rm -r /data/appendonlydir && valkey-cli shutdown nosave now force";
        sample.kubectl(&format!("exec -i {primary} -c sentinel -- sh"), script).await?;
        assert_ne!(sample.valkey_primary().await?, primary);
        Ok(())
    };
    sample.audit("restart of the Valkey primary without its files", empty_restart).await?;
    sample.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_valkey_pod_keeps_its_data_when_it_is_replaced() -> Result<()> {
    let sample =
        Sample::apply("valkey", include_str!("../../../../../deploy/samples/valkey-single.yaml")).await?;

    let replacement = async {
        sample.kubectl("scale statefulset valkey --replicas 0", "").await?;
        sample.wait_for_store("Unreachable").await?;
        sample.kubectl("scale statefulset valkey --replicas 1", "").await.map(drop)
    };
    sample.audit("replacement of the single Valkey pod", replacement).await?;
    sample.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_create_their_table_in_an_existing_hbase() -> Result<()> {
    // This machine's end of the link to the local cluster.
    let servers = HbaseServers::start_at(Topology::Single, [198, 18, 88, 1].into()).await?;
    let Section::Hbase(hbase) = servers.section("unused") else { panic!("not an HBase section") };
    let (yaml, placeholder) = (
        include_str!("../../../../../deploy/samples/hbase.yaml"),
        "master-0.hbase.example:16000,master-1.hbase.example:16000",
    );
    assert!(yaml.contains(placeholder));
    let sample = Sample::apply("hbase", &yaml.replace(placeholder, &hbase.bootstrap_servers)).await?;

    sample.audit("new stream on HBase", sample.add_a_stream()).await?;
    sample.delete().await
}
