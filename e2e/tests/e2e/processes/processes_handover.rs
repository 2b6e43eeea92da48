//! Planned handovers of a large partition group between two broker processes. The soak form has 100,000 sessions, of
//! which 5,000 are connected.
//!
//! All clients connect to the host. The group belongs to the other broker, the mover, whenever that one runs.

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::member::MemberId;
use tidemill_core::partition::{PartitionGroup, Partitioning};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_true};
use tokio::sync::watch;
use tokio::task::JoinSet;

const GROUP: PartitionGroup = PartitionGroup(0);
const PREPARED: &str = "tidemill_owner_prepared_handovers_total";
const LIMIT: Duration = Duration::from_secs(90);

fn partitioning() -> Partitioning {
    Partitioning::new(8, 6).unwrap()
}

fn client_ids(stem: &str) -> impl Iterator<Item = String> {
    (0..)
        .map(move |number| format!("{stem}-{number}"))
        .filter(|id| partitioning().group_of_client(id) == GROUP)
}

async fn leave_session(endpoint: &Endpoint, client_id: String) -> anyhow::Result<()> {
    RawClient::leave_session(endpoint, 4, &client_id, &client_id).await
}

/// What the subscriber of the probe has received.
#[derive(Default)]
struct Received {
    /// Every number below this one has arrived.
    next: u64,
    longest_pause: Duration,
}

struct Scene {
    cluster: Processes,
    host: usize,
    mover: usize,
    received: Arc<Mutex<Received>>,
    /// Each ends only if its client is disconnected, or a message is missing.
    clients: Mutex<JoinSet<()>>,
}

impl Scene {
    async fn start(offline: usize, connected: usize) -> Self {
        tidemill_e2e::usage::raise_descriptor_limit().unwrap();
        let name = unique("handover");
        let infrastructure = Infrastructure::selected(2).await.unwrap();
        // Rebalancing would close clients of the host.
        let cluster =
            Processes::start_with(&name, infrastructure, |_, config| config.drain.rebalance = Some(false))
                .await
                .unwrap();
        let members = [0, 1].map(|number| MemberId::new(&format!("{name}-{number}")));
        let target =
            tidemill_membership::assignment::target(&members, &partitioning().groups().collect::<Vec<_>>());
        let mover = usize::from(target[&GROUP] == members[1]);
        let scene =
            Self { cluster, host: 1 - mover, mover, received: Arc::default(), clients: Mutex::default() };
        scene.cluster.wait_for_owners().await.unwrap();
        let endpoint = scene.cluster.brokers[scene.host].mqtt();
        let leave = |id| leave_session(endpoint, id);
        let leaving = stream::iter(client_ids("offline").take(offline)).map(leave).buffer_unordered(1_000);
        scene.expect_served(leaving.try_collect::<()>().await);
        let stay = |id: String| async move { RawClient::subscriber(endpoint, 4, &id, false, &id, 1).await };
        let staying = stream::iter(client_ids("connected").take(connected)).map(stay).buffer_unordered(200);
        for client in scene.expect_served(staying.try_collect::<Vec<_>>().await) {
            scene.clients.lock().spawn(stay_connected(client));
        }
        let probe = client_ids("probe").next().unwrap();
        let reader = RawClient::subscriber(endpoint, 4, &probe, false, "probe", 1).await.unwrap();
        let (writer, _) = RawClient::connect(endpoint, 4, "writer", true).await.unwrap();
        scene.clients.lock().spawn(read_numbers(reader, Arc::clone(&scene.received)));
        scene.clients.lock().spawn(write_numbers(writer));
        scene
    }

    /// MQTT 3.1.1 gives no reason for a rejection, so the message includes the warnings of the brokers.
    fn expect_served<T>(&self, result: anyhow::Result<T>) -> T {
        result.unwrap_or_else(|error| panic!("{error:#}\n{}", self.cluster.warnings()))
    }

    async fn wait_until_served_by(&self, broker: usize) {
        let is_owner = async || Ok(self.cluster.owner_of(GROUP.0).await? == broker);
        until_true("the handover", LIMIT, is_owner).await.unwrap();
    }

    /// Waits until `broker` serves the group and messages arrive. Returns the longest pause since the last call.
    async fn pause_until_served_by(&self, broker: usize) -> Duration {
        self.wait_until_served_by(broker).await;
        self.pause_until_messages_arrive().await
    }

    async fn pause_until_messages_arrive(&self) -> Duration {
        let goal = self.received.lock().next + 100;
        let arrive = || async {
            let ended = self.clients.lock().try_join_next();
            assert!(ended.is_none(), "a client has ended: {ended:?}");
            Ok((self.received.lock().next >= goal).then_some(()))
        };
        until("messages", LIMIT, arrive).await.unwrap();
        std::mem::take(&mut self.received.lock().longest_pause)
    }
}

async fn stay_connected(mut client: RawClient) {
    loop {
        tokio::time::sleep(Duration::from_secs(20)).await;
        client.round_trip().await.unwrap();
    }
}

async fn write_numbers(mut writer: RawClient) {
    for number in 0..u64::MAX {
        writer.publish("probe", number.to_string().as_bytes(), 1, false).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn read_numbers(mut reader: RawClient, received: Arc<Mutex<Received>>) {
    reader.set_patience(LIMIT);
    let mut last = Instant::now();
    loop {
        let payload = reader.next_delivery().await.unwrap().payload;
        let number: u64 = String::from_utf8(payload).unwrap().parse().unwrap();
        let mut received = received.lock();
        assert!(number <= received.next, "message {number} arrived before {}", received.next);
        if number == received.next {
            received.next += 1;
            received.longest_pause = received.longest_pause.max(last.elapsed());
            last = Instant::now();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_handovers_are_prepared_and_lose_no_message() {
    let (offline, connected, rounds) = if is_soak() { (95_000, 5_000, 10) } else { (2_500, 50, 1) };
    let mut scene = Scene::start(offline, connected).await;
    let (host, mover) = (scene.host, scene.mover);
    scene.pause_until_served_by(mover).await;
    let mut pauses = Vec::new();

    for _ in 0..rounds {
        let before = scene.cluster.brokers[host].metric(PREPARED).await.unwrap();
        scene.cluster.brokers[mover].terminate().await.unwrap();
        pauses.push(scene.pause_until_served_by(host).await);
        assert!(scene.cluster.brokers[host].metric(PREPARED).await.unwrap() > before);
        scene.cluster.brokers[mover].restart().await.unwrap();
        pauses.push(scene.pause_until_served_by(mover).await);
        assert!(scene.cluster.brokers[mover].metric(PREPARED).await.unwrap() > 0.0);
    }

    println!("pauses with {} sessions, {connected} of them connected: {pauses:.0?}", offline + connected);
    pauses.sort();
    println!("median {:.0?}, longest {:.0?}", pauses[pauses.len() / 2], pauses[pauses.len() - 1]);
    let (_, metrics) =
        tidemill_e2e::broker::get(scene.cluster.brokers[host].admin(), "/metrics").await.unwrap();
    let phases = metrics.lines().filter(|line| line.starts_with("tidemill_owner_handover_phase_seconds"));
    phases.filter(|line| !line.contains("_bucket")).for_each(|line| println!("{line}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_continue_when_the_next_owner_is_killed_during_a_handover() {
    let mut scene = Scene::start(if is_soak() { 20_000 } else { 200 }, 10).await;
    let (host, mover) = (scene.host, scene.mover);
    let steps = [
        (host, "preparing the handover of a partition group"),
        (host, "stopping a partition group"),
        (mover, "claimed a partition group"),
    ];

    for (broker, message) in steps.into_iter().take(if is_soak() { 3 } else { 1 }) {
        scene.pause_until_served_by(mover).await;
        scene.cluster.brokers[mover].terminate().await.unwrap();
        scene.pause_until_served_by(host).await;
        let before = scene.cluster.brokers[broker].log().unwrap().matches(message).count();
        scene.cluster.brokers[mover].restart().await.unwrap();
        scene.cluster.brokers[broker].wait_until_logged(message, before + 1).await.unwrap();

        scene.cluster.brokers[mover].kill_and_restart().await.unwrap();

        scene.cluster.owner_of(GROUP.0).await.unwrap();
        println!("killed at \"{message}\": pause {:.0?}", scene.pause_until_messages_arrive().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_clients_connect_and_subscribe_during_handovers() {
    let (at_once, rounds) = if is_soak() { (1_000, 3) } else { (100, 1) };
    let mut scene = Scene::start(0, 0).await;
    let (host, mover) = (scene.host, scene.mover);
    let endpoint = scene.cluster.brokers[host].mqtt().clone();
    let (count, mut counted) = watch::channel(0);
    let visit = |id| leave_session(&endpoint, id).inspect(|_| count.send_modify(|count| *count += 1));
    let visits = stream::iter(client_ids("visitor")).map(visit).buffer_unordered(at_once);

    let handovers = async {
        for owner in [host, mover].repeat(rounds) {
            if owner == host {
                scene.cluster.brokers[mover].terminate().await.unwrap();
            } else {
                scene.cluster.brokers[mover].restart().await.unwrap();
            }
            scene.wait_until_served_by(owner).await;
            let goal = *counted.borrow() + 3 * at_once;
            counted.wait_for(|count| *count >= goal).await.unwrap();
        }
    };

    tokio::select! {
        () = handovers => {}
        ended = visits.try_collect::<()>() => scene.expect_served(ended),
    }
}
