//! Operator processes, each behind its own TCP relay to the API server.

use super::{NAME, PATIENCE, World, embedded};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};
use kube::config::Kubeconfig;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tidemill_crds::MqttCluster;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::{binary, kubeconfig};
use tidemill_e2e::wait::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

const ELECTION: [&str; 2] = ["--leader-election-lease", "leader"];

pub(super) struct Operator {
    child: Child,
    pub(super) admin_port: u16,
    /// Each change silences all open connections for good, without closing them. While it is false, new connections are
    /// silent as well.
    is_connected: watch::Sender<bool>,
    _relay: JoinSet<()>,
    folder: TempDir,
}

impl Operator {
    pub(super) async fn start(world: &World, pod: &str, flags: &[&str], is_connected: bool) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let mut config = Kubeconfig::read_from(kubeconfig()?)?;
        let cluster = config.clusters.first_mut().and_then(|it| it.cluster.as_mut()).context("a cluster")?;
        let server =
            cluster.server.replace(format!("https://{}", listener.local_addr()?)).context("a server")?;
        let target = server.trim_start_matches("https://").trim_end_matches('/').to_owned();
        cluster.tls_server_name = target.rsplit_once(':').map(|(host, _)| host.to_owned());
        for context in config.contexts.iter_mut().filter_map(|it| it.context.as_mut()) {
            context.namespace = Some(world.namespace.clone());
        }
        let (folder, admin_port) = (tempfile::tempdir()?, free_port()?);
        let file = folder.path().join("kubeconfig.yaml");
        std::fs::write(&file, serde_json::to_string(&config)?)?;
        let (is_connected, connected) = watch::channel(is_connected);
        let relay = JoinSet::from_iter([relay(listener, target, connected)]);
        let child = Command::new(binary("tidemill-operator")?)
            .args([
                "run",
                "--watch-namespace",
                &world.namespace,
                "--admin",
                &format!("127.0.0.1:{admin_port}"),
            ])
            .args(flags)
            .env("KUBECONFIG", file)
            .env("POD_NAME", pod)
            .env("TIDEMILL_LOG", "error")
            // Printing a backtrace delays the exit by seconds on a busy machine.
            .env("RUST_LIB_BACKTRACE", "0")
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self { child, admin_port, is_connected, _relay: relay, folder })
    }

    async fn wait_for_probe(&self, path: &str) -> Result<()> {
        until(path, PATIENCE, || async {
            let mut socket = TcpStream::connect(("127.0.0.1", self.admin_port)).await?;
            socket.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
            let mut response = String::new();
            socket.read_to_string(&mut response).await?;
            ensure!(response.contains(" 200 "), "{response}");
            Ok(Some(()))
        })
        .await
    }

    async fn exit_status(&mut self) -> Result<ExitStatus> {
        Ok(tokio::time::timeout(PATIENCE, self.child.wait()).await.context("the operator still runs")??)
    }

    async fn terminate(&mut self) -> Result<ExitStatus> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("a process")?;
        kill_process(pid, Signal::TERM)?;
        self.exit_status().await
    }
}

async fn relay(listener: TcpListener, target: String, connected: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let (target, mut connected) = (target.clone(), connected.clone());
        connections.spawn(async move {
            if *connected.borrow_and_update() {
                let Ok(mut server) = TcpStream::connect(target).await else { return };
                tokio::select! {
                    _ = copy_bidirectional(&mut client, &mut server) => return,
                    _ = connected.changed() => {}
                }
            }
            let _ = tokio::io::copy(&mut client, &mut tokio::io::sink()).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

impl World {
    /// Changes the image in the spec, and waits until an operator has applied it.
    async fn change_image(&self, image: &str, limit: Duration) -> Result<()> {
        self.store(&embedded(&[("image", json!(image))])).await?;
        let is_applied = || async { Ok((self.image().await? == image).then_some(())) };
        until(&format!("{NAME} has the image {image}"), limit, is_applied).await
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

    operator.is_connected.send_replace(true);
    let silenced = Instant::now();

    // The timeouts add up to 25 s. Without them, a watch waits for 295 s.
    world.change_image("after", Duration::from_secs(45)).await?;
    println!("the operator applied a change {:.1?} after its connections died", silenced.elapsed());
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_exits_before_the_standby_takes_over() -> Result<()> {
    let world = World::new("cut").await?;
    let mut leader = Operator::start(&world, "a", &ELECTION, true).await?;
    leader.wait_for_probe("/readyz").await?;
    let standby = Operator::start(&world, "b", &ELECTION, true).await?;
    standby.wait_for_probe("/readyz").await?;
    assert_eq!(world.leader().await?.as_deref(), Some("a"));

    leader.is_connected.send_replace(false);
    world.change_image("after", PATIENCE).await?;

    assert_eq!(leader.child.try_wait()?.and_then(|status| status.code()), Some(1));
    assert_eq!(world.leader().await?.as_deref(), Some("b"));
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_waits_for_the_api_server_and_releases_its_lease_on_sigterm() -> Result<()> {
    let world = World::new("release").await?;
    let mut operator = Operator::start(&world, "a", &ELECTION, false).await?;
    operator.wait_for_probe("/healthz").await?;
    operator.is_connected.send_replace(true);
    operator.wait_for_probe("/readyz").await?;
    assert_eq!(world.leader().await?.as_deref(), Some("a"));

    let mut check = Command::new(binary("tidemill-operator")?);
    check.arg("check").args(ELECTION).env("KUBECONFIG", operator.folder.path().join("kubeconfig.yaml"));
    assert!(check.kill_on_drop(true).status().await?.success());

    assert!(operator.terminate().await?.success());

    assert_eq!(world.leader().await?, None);
    world.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_operator_of_the_clusters_class_reconciles_it() -> Result<()> {
    let world = World::new("class").await?;
    let label = async |name: &str, class: &str| {
        let document = json!({
            "apiVersion": "tidemill.dev/v1alpha1",
            "kind": "MqttCluster",
            "metadata": {"name": name, "labels": {"tidemill.dev/operator-class": class}},
            "spec": embedded(&[]),
        });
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
