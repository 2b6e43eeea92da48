//! A killed broker, a split and lost nodes on real pods, with one broker on each of three nodes. Only `make soak` runs this file.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::Instant;
use tidemill_contract::names::{LABEL_CLUSTER, LABEL_LEASE, LEASE_GROUP, member_lease};
use tidemill_crds::MqttCluster;
use tidemill_e2e::audit::{Audit, Kind};
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kubernetes::{BrokerPod, broker_pods, client, deploy, kubectl, manifest, wait_for_brokers};
use tidemill_e2e::outage::start_load;
use tidemill_e2e::processes::unique;
use tidemill_e2e::wait::until;
use tidemill_membership::annotations::DECLARED_DEAD;

const NAMESPACE: &str = "default";
const CLUSTER_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/local/cluster.sh");
/// CoreDNS runs on this node, so the test does not stop it.
const FIRST_NODE: &str = "node1";

#[tokio::test(flavor = "multi_thread")]
async fn pods_lose_no_message_in_a_split_or_with_lost_nodes() -> Result<()> {
    let scene = Scene { kube: client().await?, name: unique("outages") };
    let kafka = json!({
        "bootstrapServers": kafka()?, "replicationFactor": 1, "minInSyncReplicas": 1,
        "partitions": 8, "partitionGroups": 6,
    });
    let resource =
        manifest(&scene.name, &json!({"replicas": 3, "auth": {"anonymous": true}, "kafka": kafka}));
    deploy(&scene.kube, NAMESPACE, &resource.to_string(), 2 * READY_LIMIT).await?;

    scene.one_broker_is_killed().await?;
    scene.one_link_is_cut().await?;
    // Each loss is that of a zone: first with the placement 1+1+1, and then with 2+1.
    scene.move_third_node("zone3", "True").await?;
    scene.one_node_is_lost().await?;
    scene.move_third_node("zone2", "False").await?;
    scene.two_nodes_are_lost().await?;
    scene.move_third_node("zone3", "True").await?;

    kubectl(&format!("delete mqttcluster {} --wait=false", scene.name), "").await.map(drop)
}

struct Scene {
    kube: kube::Client,
    name: String,
}

impl Scene {
    async fn move_third_node(&self, zone: &str, is_redundant: &str) -> Result<()> {
        kubectl(&format!("label --overwrite node node3 topology.kubernetes.io/zone={zone}"), "").await?;
        let condition = format!("--for=condition=ZoneRedundant={is_redundant}");
        kubectl(&format!("wait mqttcluster {} {condition} --timeout=5m", self.name), "").await.map(drop)
    }

    async fn one_broker_is_killed(&self) -> Result<()> {
        let (pods, load) = self.start_load().await?;

        kill_process(broker_process(&pods[2])?, Signal::KILL)?;
        let started = Instant::now();
        load.wait_for_disconnect(2, Kind::Publisher).await?;
        load.wait_for_flow().await?;
        let reaction = format!("All sessions receive after {:.1} s", started.elapsed().as_secs_f64());

        load.report().await?.conclude("The broker in pod 2 is killed", &reaction, |home, _| home == 2)
    }

    async fn one_link_is_cut(&self) -> Result<()> {
        let (pods, load) = self.start_load().await?;
        let (mut faults, started) = (Faults::default(), Instant::now());

        faults.drop_packets(&["-s", &pods[0].mqtt.host, "-d", &pods[1].mqtt.host])?;
        faults.drop_packets(&["-s", &pods[1].mqtt.host, "-d", &pods[0].mqtt.host])?;
        self.wait_for_owners(&[&pods[0], &pods[2]]).await?;
        load.wait_for_flow().await?;
        let reaction = format!("All sessions receive after {:.1} s", started.elapsed().as_secs_f64());
        let is_unready = || async {
            let pods = broker_pods(&self.kube, NAMESPACE, &self.name).await?;
            Ok(pods.get(1).filter(|pod| !pod.is_ready).map(drop))
        };
        until("the losing pod is not ready", READY_LIMIT, is_unready).await?;
        drop(faults);
        wait_for_brokers(&self.kube, NAMESPACE, &self.name, 3, None).await?;

        let may_disconnect = |home, kind| home == 1 || kind == Kind::CleanQos1;
        load.report().await?.conclude("The link between pods 0 and 1 is cut", &reaction, may_disconnect)
    }

    async fn one_node_is_lost(&self) -> Result<()> {
        let (pods, load) = self.start_load().await?;
        let (lost, node) = self.removable(&pods).await?.remove(0);
        let mut faults = Faults::default();

        faults.lose_node(&node, &pods[lost])?;
        let started = Instant::now();
        self.wait_for_owners(&[&pods[(lost + 1) % 3], &pods[(lost + 2) % 3]]).await?;
        let reaction =
            format!("Its partition groups are claimed after {:.1} s", started.elapsed().as_secs_f64());

        load.report()
            .await?
            .conclude(&format!("The node of pod {lost} is lost"), &reaction, |home, _| home == lost)
    }

    /// The remaining broker is no majority, so an administrator must declare the two others dead.
    async fn two_nodes_are_lost(&self) -> Result<()> {
        let (pods, load) = self.start_load().await?;
        let lost = self.removable(&pods).await?;
        let survivor =
            (0..3).find(|number| lost.iter().all(|(lost, _)| lost != number)).context("a survivor")?;
        let mut faults = Faults::default();

        // With a pause between the losses, the two remaining brokers could expire the first one.
        lost.iter().try_for_each(|(_, node)| faults.stop_kubelet(node))?;
        lost.iter().try_for_each(|(number, _)| faults.isolate(&pods[*number]))?;
        let clusters = Api::<MqttCluster>::namespaced(self.kube.clone(), NAMESPACE);
        let has_command = || async {
            let status = serde_json::to_string(&clusters.get(&self.name).await?.status)?;
            ensure!(status.contains(DECLARED_DEAD), "{status}");
            Ok(Some(()))
        };
        until("the command in the status", READY_LIMIT, has_command).await?;
        for (number, _) in &lost {
            let BrokerPod { name, uid, .. } = &pods[*number];
            let lease = member_lease(&self.name, name);
            kubectl(&format!("annotate --overwrite lease {lease} {DECLARED_DEAD}={uid}"), "").await?;
        }
        let declared = Instant::now();
        self.wait_for_owners(&[&pods[survivor]]).await?;
        let seconds = declared.elapsed().as_secs_f64();

        let reaction =
            format!("The third broker claims all partition groups {seconds:.1} s after the declaration");
        let may_disconnect = |home, kind| home != survivor || kind == Kind::CleanQos1;
        load.report().await?.conclude("Two of three nodes are lost", &reaction, may_disconnect)
    }

    /// Waits until all three brokers own partition groups, and starts a load.
    async fn start_load(&self) -> Result<(Vec<BrokerPod>, Audit)> {
        let pods = wait_for_brokers(&self.kube, NAMESPACE, &self.name, 3, None).await?;
        self.wait_for_equal_shares(&pods).await?;
        // A restarted kubelet may have replaced a sandbox, and with it the pod's address.
        let pods = wait_for_brokers(&self.kube, NAMESPACE, &self.name, 3, None).await?;
        let load = start_load(pods.iter().map(|pod| pod.mqtt.clone()).collect()).await?;
        Ok((pods, load))
    }

    /// Waits until `owners` hold all partition groups. After a loss, their shares may stay unequal for two minutes.
    async fn wait_for_owners(&self, owners: &[&BrokerPod]) -> Result<()> {
        until("the owners of the partition groups", READY_LIMIT, || async {
            let holders = self.group_holders().await?;
            let remains = |holder: &String| owners.iter().any(|pod| holder.starts_with(&pod.name));
            ensure!(holders.iter().all(remains), "{holders:?}");
            Ok(Some(()))
        })
        .await
    }

    async fn wait_for_equal_shares(&self, pods: &[BrokerPod]) -> Result<()> {
        until("equal shares of the partition groups", READY_LIMIT, || async {
            let holders = self.group_holders().await?;
            let share =
                |pod: &BrokerPod| holders.iter().filter(|holder| holder.starts_with(&pod.name)).count();
            ensure!(pods.iter().all(|pod| share(pod) * pods.len() == holders.len()), "{holders:?}");
            Ok(Some(()))
        })
        .await
    }

    /// The holder of each group Lease. It is empty for a partition group without an owner.
    async fn group_holders(&self) -> Result<Vec<String>> {
        let groups = ListParams::default()
            .labels(&format!("{LABEL_CLUSTER}={},{LABEL_LEASE}={LEASE_GROUP}", self.name));
        let leases = Api::<Lease>::namespaced(self.kube.clone(), NAMESPACE).list(&groups).await?.items;
        ensure!(!leases.is_empty(), "no group Lease was found");
        let holder = |lease: Lease| lease.spec.and_then(|spec| spec.holder_identity).unwrap_or_default();
        Ok(leases.into_iter().map(holder).collect())
    }

    /// The numbers and nodes of the two pods that do not run on [`FIRST_NODE`].
    async fn removable(&self, pods: &[BrokerPod]) -> Result<Vec<(usize, String)>> {
        let api = Api::<Pod>::namespaced(self.kube.clone(), NAMESPACE);
        let mut nodes = Vec::new();
        for pod in pods {
            nodes.push(api.get(&pod.name).await?.spec.and_then(|spec| spec.node_name).context("a node")?);
        }
        let distinct: BTreeSet<_> = nodes.iter().map(String::as_str).collect();
        ensure!(distinct.len() == 3 && distinct.contains(FIRST_NODE), "the brokers run on {nodes:?}");
        Ok(nodes.into_iter().enumerate().filter(|(_, node)| node != FIRST_NODE).collect())
    }
}

/// Faults in the local cluster. They end when this value is dropped.
#[derive(Default)]
struct Faults {
    undo: Vec<Command>,
}

impl Faults {
    /// Without its kubelet, nothing reports that the broker's container has exited.
    fn lose_node(&mut self, node: &str, pod: &BrokerPod) -> Result<()> {
        self.stop_kubelet(node)?;
        self.isolate(pod)
    }

    fn stop_kubelet(&mut self, node: &str) -> Result<()> {
        let kubelet = node.replace("node", "kubelet");
        self.apply(["stop", "start"].map(|verb| command(CLUSTER_SCRIPT, &[verb, &kubelet])))
    }

    fn isolate(&mut self, pod: &BrokerPod) -> Result<()> {
        self.drop_packets(&["-s", &pod.mqtt.host])?;
        self.drop_packets(&["-d", &pod.mqtt.host])
    }

    fn drop_packets(&mut self, addresses: &[&str]) -> Result<()> {
        let namespace = std::env::var("TIDEMILL_E2E_NETNS").context("the test needs the local cluster")?;
        self.apply(["-A", "-D"].map(|verb| {
            let iptables = ["netns", "exec", &namespace, "iptables", "--wait", verb, "TIDEMILL-FAULTS"];
            command("ip", &[&iptables, addresses, &["-j", "DROP"]].concat())
        }))
    }

    fn apply(&mut self, [mut inject, undo]: [Command; 2]) -> Result<()> {
        run(&mut inject)?;
        self.undo.push(undo);
        Ok(())
    }
}

impl Drop for Faults {
    fn drop(&mut self) {
        for undo in self.undo.iter_mut().rev() {
            if let Err(error) = run(undo) {
                println!("cannot end a fault: {error:#}");
            }
        }
    }
}

/// The name of a container's cgroup contains the UID of its pod.
fn broker_process(pod: &BrokerPod) -> Result<Pid> {
    let found = std::fs::read_dir("/proc")?.flatten().find_map(|process| {
        let read = |file| std::fs::read_to_string(process.path().join(file)).ok();
        let is_broker = read("comm")?.trim() == "tidemill-broker" && read("cgroup")?.contains(&pod.uid);
        Pid::from_raw(process.file_name().to_str()?.parse().ok()?).filter(|_| is_broker)
    });
    found.with_context(|| format!("{} has no broker process", pod.name))
}

fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    command
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("start {command:?}"))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}
