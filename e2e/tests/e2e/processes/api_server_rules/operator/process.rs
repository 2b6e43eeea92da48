//! Operator processes, each behind its own TCP relay to the API server.

use super::{NAME, PATIENCE, World, embedded};
use anyhow::Result;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};
use rustix::process::Signal;
use serde_json::json;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tidemill_crds::MqttCluster;
use tidemill_e2e::broker::{free_port, get};
use tidemill_e2e::environment::binary;
use tidemill_e2e::kubernetes::manifest;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::outage::open_api_relay;
use tidemill_e2e::process::Process;
use tidemill_e2e::relay::{LinkState, Relay};
use tidemill_e2e::wait::{until, until_true};

const ELECTION: [&str; 2] = ["--leader-election-lease", "leader"];

pub(super) struct Operator {
    process: Process,
    pub(super) admin_port: u16,
    relay: Relay,
    folder: TempDir,
}

impl Operator {
    pub(super) async fn start(world: &World, pod: &str, flags: &[&str], is_connected: bool) -> Result<Self> {
        let (folder, admin_port) = (tempfile::tempdir()?, free_port()?);
        let file = folder.path().join("kubeconfig.yaml");
        let relay = open_api_relay(&file, &world.namespace).await?;
        relay.set(if is_connected { LinkState::HEALTHY } else { LinkState::Cut });
        let mut command = Command::new(binary("tidemill-operator")?);
        command
            .args(["run", "--watch-namespace", &world.namespace])
            .args(["--admin", &format!("127.0.0.1:{admin_port}")])
            .args(flags)
            .env("KUBECONFIG", file)
            .env("POD_NAME", pod)
            .env("TIDEMILL_LOG", "error")
            // Printing a backtrace delays the exit by seconds on a busy machine.
            .env("RUST_LIB_BACKTRACE", "0");
        Ok(Self { process: Process::start(command)?, admin_port, relay, folder })
    }

    async fn wait_for_probe(&self, path: &str) -> Result<()> {
        let admin = Endpoint::new("127.0.0.1", self.admin_port);
        let succeeds = async || (get(&admin, path).await.ok()?.0 == 200).then_some(());
        self.process.wait_for(path, PATIENCE, succeeds).await
    }
}

impl World {
    /// Changes the image in the spec, and waits until an operator has applied it.
    async fn change_image(&self, image: &str, limit: Duration) -> Result<()> {
        self.store(&embedded(&[("image", json!(image))])).await?;
        let is_applied = async || Ok(self.image().await? == image);
        until_true(&format!("{NAME} has the image {image}"), limit, is_applied).await
    }

    async fn leader(&self) -> Result<Option<String>> {
        Ok(self.api::<Lease>().get(ELECTION[1]).await?.spec.and_then(|spec| spec.holder_identity))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_reconciles_again_after_all_its_connections_died_silently() -> Result<()> {
    let world = World::new("silent").await?;
    let operator = Operator::start(&world, "a", &[], true).await?;
    // No cluster exists yet. A scheduled reconcile would read the change without a watch.
    operator.wait_for_probe("/readyz").await?;

    operator.relay.set(LinkState::ExistingCut);
    let silenced = Instant::now();

    // The timeouts add up to 25 s. Without them, a watch waits for 295 s.
    world.change_image("after", Duration::from_secs(45)).await?;
    println!("the operator applied a change {:.1?} after its connections died", silenced.elapsed());
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_exits_before_the_standby_takes_over() -> Result<()> {
    let world = World::new("cut").await?;
    let leader = Operator::start(&world, "a", &ELECTION, true).await?;
    leader.wait_for_probe("/readyz").await?;
    let standby = Operator::start(&world, "b", &ELECTION, true).await?;
    standby.wait_for_probe("/readyz").await?;
    assert_eq!(world.leader().await?.as_deref(), Some("a"));

    leader.relay.set(LinkState::Cut);
    world.change_image("after", PATIENCE).await?;

    assert_eq!(leader.process.exit_status().and_then(|status| status.code()), Some(1));
    assert_eq!(world.leader().await?.as_deref(), Some("b"));
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_waits_for_the_api_server_and_releases_its_lease_on_sigterm() -> Result<()> {
    let world = World::new("release").await?;
    let operator = Operator::start(&world, "a", &ELECTION, false).await?;
    operator.wait_for_probe("/healthz").await?;
    operator.relay.set(LinkState::ExistingCut);
    operator.wait_for_probe("/readyz").await?;
    assert_eq!(world.leader().await?.as_deref(), Some("a"));

    let mut check = tokio::process::Command::new(binary("tidemill-operator")?);
    check.arg("check").args(ELECTION).env("KUBECONFIG", operator.folder.path().join("kubeconfig.yaml"));
    assert!(check.kill_on_drop(true).status().await?.success());

    assert!(operator.process.end(Signal::TERM).await?.success());

    assert_eq!(world.leader().await?, None);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_operator_of_the_clusters_class_reconciles_it() -> Result<()> {
    let world = World::new("class").await?;
    let label = async |name: &str, class: &str| {
        let mut document = manifest(name, &embedded(&[]));
        document["metadata"]["labels"] = json!({"tidemill.dev/operator-class": class});
        world.api::<MqttCluster>().patch(name, &PatchParams::apply("user"), &Patch::Apply(document)).await
    };
    let sets = world.api::<StatefulSet>();
    label("other", "blue").await?;
    let operator = Operator::start(&world, "a", &["--class", "green"], true).await?;
    operator.wait_for_probe("/readyz").await?;

    label(NAME, "green").await?;
    until("its own cluster is reconciled", PATIENCE, || async { Ok(sets.get_opt(NAME).await?) }).await?;
    assert!(sets.get_opt("other").await?.is_none());

    label("other", "green").await?;
    until("the relabeled one is reconciled", PATIENCE, || async { Ok(sets.get_opt("other").await?) }).await?;
    world.finish().await
}
