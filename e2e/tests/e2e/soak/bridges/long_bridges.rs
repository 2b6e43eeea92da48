//! The failover time of bridges, a long outage of a direct target, and slow links. Only `make soak` runs this file.

mod slow_links;

use crate::client::connect;
use crate::kafka::kafka_bridges::fixture::{
    LIMIT, assert_unacknowledged, bridge, bridge_metric, bridge_status, expect_pubacks, open, persistent,
    send, with_will,
};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::message::Seen;
use crate::processes::processes_buffers::load::{COUNTERS, Load, next_active_broker};
use crate::processes::processes_buffers::start_cluster;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tidemill_core::packet::{QoS, Version};
use tidemill_e2e::broker::get;
use tidemill_e2e::environment::{kafka, number};
use tidemill_e2e::kafka::{KafkaCluster, Settings};
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::wait::until;
use tokio::sync::RwLock;

/// A test that measures time or memory takes the write lock.
static MACHINE: RwLock<()> = RwLock::const_new(());

/// The time starts when the first group of the killed broker opens, so it is an upper bound.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_bridge_runs_within_3_seconds_after_its_group_has_opened() {
    let _turn = MACHINE.write().await;
    let (load, mut delays) = (Load::new().await, Vec::new());
    let mut cluster = start_cluster(&unique("failover"), &load.bridges()).await;
    load.run(&mut cluster, async |cluster| {
        for counter @ (bridge, _) in COUNTERS {
            cluster.wait_for_balance().await.unwrap();
            load.wait_for_progress(cluster).await;
            let owner = next_active_broker(cluster, counter).await;
            cluster.brokers[owner].kill().await.unwrap();
            let before = served_groups(cluster).await;
            let has_opened =
                || async { Ok((!served_groups(cluster).await.is_subset(&before)).then(Instant::now)) };
            let (opened, resumed) = tokio::join!(until("a failover", LIMIT, has_opened), async {
                next_active_broker(cluster, counter).await;
                Instant::now()
            });
            let delay = resumed.saturating_duration_since(opened.unwrap());
            println!("bridge {bridge} runs {delay:.2?} after its group has opened");
            delays.push(delay);
            cluster.brokers[owner].restart().await.unwrap();
        }
    })
    .await;
    assert!(delays.iter().all(|delay| *delay <= Duration::from_secs(3)), "{delays:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_direct_target_affects_only_its_publishers() {
    const CLIENT_INTERVAL: Duration = Duration::from_millis(60);
    const GROWTH_BYTES_MAX: f64 = 256e6;
    let _turn = MACHINE.write().await;
    // 10,000 clients take 10 minutes.
    let clients = usize::try_from(number("TIDEMILL_BRIDGE_WILLS", 10_000).unwrap()).unwrap();
    let target = KafkaCluster::start(Settings::default()).await.unwrap();
    let [frozen, other] = [target.bootstrap_servers(), kafka().unwrap()].map(Topic::missing);
    tokio::join!(frozen.create(1), other.create(1));
    let cluster = start_cluster(&unique("frozen"), &[bridge("data", &frozen), bridge("other", &other)]).await;
    cluster.wait_for_balance().await.unwrap();
    let broker = &cluster.brokers[0];
    let mut sensor = open(broker, connect(Version::V5, "sensor")).await;
    let mut blocked = open(broker, connect(Version::V5, "blocked")).await;
    let mut subscriber = open(broker, connect(Version::V5, "subscriber")).await;
    subscriber.subscribe(&[("data/will", QoS::AtMostOnce)]).await;
    send(&mut blocked, "data", "before").await;
    let groups = served_groups(&cluster).await;
    let memory = Vec::from_iter(cluster.brokers.iter().map(|broker| broker.resident_bytes().unwrap()));

    target.freeze(1).unwrap();
    blocked.publish("data", b"blocked", Some(1)).await;
    let mut interval = tokio::time::interval(CLIENT_INTERVAL);
    for number in 0..clients {
        interval.tick().await;
        sensor.publish("data", &vec![b' '; 200_000], None).await;
        let device = with_will("data/will", persistent(&format!("device-{number}")));
        send(&mut open(&cluster.brokers[number % 3], device).await, "other", &number.to_string()).await;
        assert_eq!(Seen::of(&subscriber.receive().await, Version::V5).topic, "data/will");
    }

    assert_eq!(served_groups(&cluster).await, groups);
    assert_eq!(other.values().await.len(), clients);
    assert!(bridge_metric(broker, "data", "dropped_total").await.unwrap() > 0.0);
    for (broker, memory) in cluster.brokers.iter().zip(memory) {
        let growth = broker.resident_bytes().unwrap() - memory;
        let backlog = bridge_status(broker, "data").await.unwrap().backlog;
        println!("backlog: {backlog} messages; memory growth: {:.0} MB", growth / 1e6);
        assert!(growth < GROWTH_BYTES_MAX);
        assert_eq!(get(broker.admin(), "/readyz").await.unwrap().0, 200);
    }
    assert_unacknowledged(&mut blocked).await;
    target.thaw(1).unwrap();
    expect_pubacks(&mut blocked, 1).await;
    frozen.values_through("blocked").await;
}

/// The partition groups that running brokers serve, each with its owner epoch.
async fn served_groups(cluster: &Processes) -> BTreeSet<(u16, u32)> {
    let mut served = BTreeSet::new();
    for broker in &cluster.brokers {
        let groups = broker.status().await.into_iter().flat_map(|status| status.partition_groups);
        served.extend(groups.filter(|group| group.serving).map(|group| (group.group, group.epoch)));
    }
    served
}
