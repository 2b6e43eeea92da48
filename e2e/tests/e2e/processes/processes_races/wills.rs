//! Wills while brokers die and restart.

use super::start;
use anyhow::Context;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::client_of_each_group;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_ok;
use tidemill_e2e::wire::Will;

/// How long a client has to come back when its broker has stopped or died.
const GRACE_SECS: u32 = 30;
/// A clean session does not wait for Kafka: its will outlives both host and owner once it is 2 s old.
const STORED_AFTER_SECS: u32 = 2;
const WILL: Will<'_> = Will { topic: "wills", qos: 1, retain: false, delay_secs: 0 };

#[tokio::test(flavor = "multi_thread")]
async fn when_a_broker_is_killed_the_wills_of_clients_that_stay_away_come_once_and_no_others() {
    let mut cluster = start("wills").await;
    cluster.wait_for_balance().await.unwrap();
    let endpoints = cluster.endpoints();
    let mut watcher = Watcher::start(&endpoints[2]).await;
    let (lost, returning) = (Device::all("lost"), Device::all("returning"));
    let _at_victim = [connect(&lost, &endpoints[0]).await, connect(&returning, &endpoints[0]).await];
    let _elsewhere = connect(&Device::all("elsewhere"), &endpoints[1]).await;
    watcher.expect_none_for(STORED_AFTER_SECS + 1).await;

    cluster.brokers[0].kill().await.unwrap();
    cluster.wait_until_replaced(0).await.unwrap();
    let _returned = connect(&returning, &endpoints[1]).await;

    watcher.expect_wills_of(&lost).await;
    watcher.expect_none_for(3).await;
    if is_soak() {
        // Groups move again, and their new owner must not find these wills.
        cluster.brokers[0].restart().await.unwrap();
        cluster.wait_for_balance().await.unwrap();
        watcher.expect_none_for(GRACE_SECS + 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_publishes_no_will_of_a_client_that_stays_connected_or_comes_back() {
    let mut cluster = start("rolling").await;
    cluster.wait_for_balance().await.unwrap();
    let endpoints = cluster.endpoints();
    // Broker 2 stands for one that has had its turn.
    let mut watcher = Watcher::start(&endpoints[2]).await;
    let (staying, moving) = (Device::all("staying"), Device::all("moving"));
    let mut connections = vec![connect(&staying, &endpoints[2]).await, connect(&moving, &endpoints[0]).await];

    for (stopped, next) in [(0, 1), (1, 0)] {
        cluster.brokers[stopped].terminate().await.unwrap();
        connections.push(connect(&moving, &endpoints[next]).await);
        cluster.brokers[stopped].restart().await.unwrap();
        if is_soak() {
            cluster.wait_for_balance().await.unwrap();
        }
    }

    watcher.expect_none_for(GRACE_SECS + 3).await;
    // No will was forgotten on the way.
    drop(connections);
    watcher.expect_wills_of(&[staying, moving].concat()).await;
    watcher.expect_none_for(1).await;
}

#[derive(Clone)]
struct Device {
    client_id: String,
    clean: bool,
    will: Will<'static>,
}

impl Device {
    /// Every kind of session and will in every partition group, so that host and owner are one broker for some.
    fn all(name: &str) -> Vec<Self> {
        let mut devices = Vec::new();
        for (session, clean) in [("clean", true), ("persistent", false)] {
            for (qos, retain) in [(0, false), (1, true), (2, false)] {
                let name = format!("{name}-{session}-qos{qos}");
                devices.extend(Self::of_each_group(&name, clean, Will { qos, retain, ..WILL }));
            }
        }
        devices
    }

    fn of_each_group(name: &str, clean: bool, will: Will<'static>) -> Vec<Self> {
        client_of_each_group(name).into_iter().map(|client_id| Self { client_id, clean, will }).collect()
    }

    /// Tries again while its partition group has no owner.
    async fn connect(&self, endpoint: &Endpoint) -> RawClient {
        let connect =
            async || RawClient::connect_with_will(endpoint, &self.client_id, self.clean, self.will).await;
        until_ok(&self.client_id, READY_LIMIT, connect).await.unwrap().0
    }
}

async fn connect(devices: &[Device], endpoint: &Endpoint) -> Vec<RawClient> {
    join_all(devices.iter().map(|device| device.connect(endpoint))).await
}

/// Gets every will.
struct Watcher {
    client: RawClient,
    endpoint: Endpoint,
}

impl Watcher {
    async fn start(endpoint: &Endpoint) -> Self {
        // As a device it has no keep alive to observe.
        let mut client =
            Device { client_id: "watcher".into(), clean: true, will: WILL }.connect(endpoint).await;
        assert_eq!(client.subscribe(WILL.topic, 2).await.unwrap(), 2);
        client.set_patience(Duration::from_secs(90));
        Self { client, endpoint: endpoint.clone() }
    }

    /// The next wills are those of `devices`, each once.
    async fn expect_wills_of(&mut self, devices: &[Device]) {
        let mut missing: BTreeSet<_> = devices.iter().map(|device| device.client_id.as_str()).collect();
        while !missing.is_empty() {
            let will = self.client.next_delivery().await.with_context(|| format!("the wills of {missing:?}"));
            let client_id = String::from_utf8(will.unwrap().payload).unwrap();
            assert!(missing.remove(client_id.as_str()), "the will of {client_id} instead of {missing:?}");
        }
    }

    /// No will comes for this long on the clocks of the owners: a will with that delay in each group marks the end.
    async fn expect_none_for(&mut self, delay_secs: u32) {
        let markers = Device::of_each_group("marker", false, Will { delay_secs, ..WILL });
        drop(connect(&markers, &self.endpoint).await);
        self.expect_wills_of(&markers).await;
    }
}
