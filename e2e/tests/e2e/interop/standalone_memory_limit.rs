//! A broker with default settings in a cgroup of 128 MiB. Creating the cgroup needs root.

use anyhow::{Context, Result, bail, ensure};
use bytes::BufMut;
use futures::future::try_join_all;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::environment::binary;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;
use tidemill_e2e::random::Numbers;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wire::{Connect, Publish, kind, put_publish};

const LIMIT_BYTES: usize = 128 << 20;
const PICTURE_BYTES: usize = 250_000;
const QUOTA_EXCEEDED: u8 = 0x97;
const LAUNCHER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/interop/standalone_memory_limit/launch.sh");

struct Cgroup {
    hierarchy: &'static str,
    path: PathBuf,
    /// The file with the number of OOM kills.
    events: &'static str,
    data: TempDir,
}

impl Cgroup {
    fn create() -> Result<Self> {
        let (hierarchy, limit, swap, events) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            ("/sys/fs/cgroup", "memory.max", "memory.swap.max", "memory.events")
        } else {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.swappiness", "memory.oom_control")
        };
        // Files in /tmp would count as memory if that directory is a tmpfs.
        let data = tempfile::tempdir_in("/var/tmp")?;
        let cgroup =
            Self { hierarchy, path: Path::new(hierarchy).join(unique("tidemill-memory")), events, data };
        fs::create_dir(&cgroup.path).context("create a cgroup")?;
        fs::write(cgroup.path.join(limit), LIMIT_BYTES.to_string()).context("set the memory limit")?;
        if cgroup.path.join(swap).exists() {
            fs::write(cgroup.path.join(swap), "0")?;
        }
        Ok(cgroup)
    }

    /// Runs `test` with a broker in this cgroup, and checks that the kernel did not kill the broker.
    async fn run(&self, test: impl AsyncFnOnce(&Endpoint) -> Result<()>) -> Result<()> {
        let program = binary("tidemill-broker")?;
        let environment = [
            ("CGROUP", self.path.to_str().unwrap()),
            ("HIERARCHY", self.hierarchy),
            ("PROGRAM", program.to_str().unwrap()),
        ];
        let mut broker =
            Broker::spawn_program(Path::new(LAUNCHER), self.data.path(), Config::default(), &environment)?;
        let outcome = async {
            broker.wait_until_ready().await?;
            test(broker.mqtt()).await
        }
        .await;
        // Only an empty cgroup can be removed.
        let killed = broker.kill().await;
        let events = fs::read_to_string(self.path.join(self.events))?;
        ensure!(events.lines().any(|line| line == "oom_kill 0"), "the broker was OOM-killed: {outcome:?}");
        outcome.and(killed).with_context(|| format!("broker warnings:\n{}", broker.warnings()))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.path);
    }
}

/// Connects, and publishes one picture to each topic at QoS 1. Returns the topics of the accepted pictures.
async fn publish_pictures(broker: &Endpoint, topics: Vec<String>, retain: bool) -> Result<Vec<String>> {
    let (mut camera, _) = Connection::open_as(broker, Connect::new(5, &unique("camera"), true)).await?;
    // Random bytes cannot be compressed by the store.
    let mut random = Numbers::new(1);
    let picture: Vec<_> = (0..PICTURE_BYTES).map(|_| random.byte()).collect();
    let mut accepted = Vec::new();
    for topic in topics {
        let publish = Publish { topic: &topic, qos: 1, retain, dup: false, packet_id: 1 };
        put_publish(&mut camera.output, publish, true, PICTURE_BYTES);
        camera.output.put_slice(&picture);
        let response = camera.exchange().await?;
        match (response.kind(), response.body.get(2).copied().unwrap_or(0)) {
            (kind::PUBACK, ..0x80) => accepted.push(topic),
            (kind::PUBACK, QUOTA_EXCEEDED) if retain => {}
            _ => bail!("{topic}: unexpected {response:?}"),
        }
    }
    Ok(accepted)
}

/// Twenty cameras retain `count` pictures each, on new topics.
async fn retain_pictures(broker: &Endpoint, prefix: &str, count: usize) -> Result<Vec<String>> {
    let topics = |camera| (0..count).map(|number| format!("{prefix}/{camera}/{number}")).collect();
    Ok(try_join_all((0..20).map(|camera| publish_pictures(broker, topics(camera), true))).await?.concat())
}

async fn check_new_clients(broker: &Endpoint) -> Result<()> {
    for clean in [true, false] {
        let name = unique("new");
        let (mut client, _) = RawClient::connect(broker, 5, &name, clean).await.context("a new client")?;
        client.subscribe(&name, 1).await?;
        client.publish(&name, b"x", 1, false).await?;
        ensure!(client.next_delivery().await?.topic == name);
    }
    Ok(())
}

/// Publishes 240 MB to subscribers that do not read, and connects new clients in between.
async fn stall_subscribers(broker: &Endpoint, count: usize) -> Result<()> {
    let topics: Vec<_> = (0..count).map(|_| unique("live")).collect();
    let mut stalled = Vec::new();
    for topic in &topics {
        let mut subscriber = Connection::open_idle(broker, topic).await?;
        subscriber.subscribe(&[topic], 0).await?;
        stalled.push(subscriber);
    }
    for _ in 0..8 {
        publish_pictures(broker, topics.iter().cycle().take(120).cloned().collect(), false).await?;
        check_new_clients(broker).await?;
    }
    Ok(())
}

#[tokio::test]
async fn excess_retained_messages_are_rejected_and_clients_connect_also_after_a_restart() -> Result<()> {
    let (cgroup, mut stored) = (Cgroup::create()?, Vec::new());
    let fill = async |broker: &Endpoint| {
        stored = retain_pictures(broker, "first", 35).await?;
        ensure!(
            (20..LIMIT_BYTES / PICTURE_BYTES).contains(&stored.len()),
            "{} pictures were accepted",
            stored.len()
        );
        check_new_clients(broker).await
    };
    cgroup.run(fill).await?;

    let replace = async |broker: &Endpoint| {
        check_new_clients(broker).await?;
        let excess = retain_pictures(broker, "excess", 2).await?;
        ensure!(excess.is_empty(), "accepted above the limit: {excess:?}");
        let mut reader = RawClient::subscriber(broker, 5, "reader", true, "first/#", 1).await?;
        for _ in &stored {
            let picture = reader.next_delivery().await?;
            ensure!(stored.contains(&picture.topic) && picture.payload.len() == PICTURE_BYTES);
        }
        stall_subscribers(broker, 6).await.context("stalled subscribers in addition to retained messages")?;
        let (mut cleaner, _) = RawClient::connect(broker, 5, "cleaner", true).await?;
        for topic in &stored {
            cleaner.publish(topic, b"", 1, true).await?;
        }
        ensure!(retain_pictures(broker, "later", 1).await?.len() == 20, "the deletions freed no space");
        Ok(())
    };
    cgroup.run(replace).await.context("after the restart")
}

#[tokio::test]
async fn clients_connect_while_subscribers_are_stalled() -> Result<()> {
    for count in [6, 20] {
        let stall = async |broker: &Endpoint| stall_subscribers(broker, count).await;
        Cgroup::create()?.run(stall).await.with_context(|| format!("{count} stalled subscribers"))?;
    }
    Ok(())
}

#[tokio::test]
async fn sessions_that_return_together_share_the_memory_of_their_backlog() -> Result<()> {
    const PICTURES: usize = 4;
    let test = async |broker: &Endpoint| {
        let ids = Vec::from_iter((0..200).map(|number| format!("device-{number}")));
        try_join_all(ids.iter().map(|id| RawClient::leave_session(broker, 5, id, "pictures"))).await?;
        publish_pictures(broker, vec!["pictures".to_owned(); PICTURES], false).await?;
        // No device reads until all have returned.
        let devices = try_join_all(ids.iter().map(|id| RawClient::connect(broker, 5, id, false))).await?;
        check_new_clients(broker).await?;
        for (mut device, _) in devices {
            for _ in 0..PICTURES {
                ensure!(device.next_delivery().await?.payload.len() == PICTURE_BYTES);
            }
        }
        Ok(())
    };
    Cgroup::create()?.run(test).await
}
