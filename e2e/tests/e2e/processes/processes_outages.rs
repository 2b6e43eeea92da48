//! Outages of the API server, network splits and lost brokers, under a steady load. Nothing acknowledged may be lost
//! or reordered, and only the clients that a schedule names may be disconnected.
//!
//! `make soak` and `make reliability` run longer outages and more schedules.

mod api;
mod losses;
mod splits;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_e2e::audit::Audit;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::outage::{Cluster, Fault, Setup, start_load};
use tidemill_e2e::processes::{client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;

const ALL: &[usize] = &[0, 1, 2];
/// Longer than the lease duration of 9 s.
const SHORT_OUTAGE: Duration = Duration::from_secs(12);

#[tokio::test(flavor = "multi_thread")]
async fn brokers_serve_without_the_api_server_while_they_agree_on_the_owners() {
    let [unavailable, hanging] =
        if is_soak() { [280, 40].map(Duration::from_secs) } else { [SHORT_OUTAGE; 2] };
    let mut run = Run::start(Setup::default()).await;

    run.play(async |cluster, load| api::outage(cluster, load, Fault::ApiUnavailable(ALL), unavailable).await)
        .await;
    run.play(async |cluster, load| api::outage(cluster, load, Fault::ApiHanging(ALL), hanging).await).await;
    run.play(api::one_broker_is_cut_off_and_another_restarts).await;
    run.play(api::a_broker_is_killed_during_an_outage).await;
    run.play(api::a_member_lease_is_deleted_during_subscribe).await;
    if is_soak() {
        run.switch_to(with_membership(json!({ "onCoordinationLoss": "disconnect" }))).await;
        let setting = "`onCoordinationLoss: disconnect`";
        run.play(async |cluster, load| api::outage_until_brokers_exit(cluster, load, setting).await).await;
    }

    run.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_broker_or_a_split_disconnects_only_the_affected_clients() {
    let mut run = Run::start(with_membership(json!({ "holdLimitSecs": 30 }))).await;

    run.play(losses::a_broker_is_frozen).await;
    run.play(losses::a_broker_is_killed).await;
    run.play(losses::a_broker_dies_after_it_acknowledged_undelivered_messages).await;
    run.play(splits::one_link_is_cut).await;
    let setting = "`holdLimitSecs: 30`";
    run.play(async |cluster, load| api::outage_until_brokers_exit(cluster, load, setting).await).await;
    if is_soak() {
        run.play(losses::a_broker_is_terminated).await;
        run.play(splits::one_link_is_reset).await;
        run.play(splits::one_link_loses_large_packets).await;
        run.switch_to(Setup { brokers: 5, has_own_kafka: true, ..Setup::default() }).await;
        run.play(splits::two_brokers_are_cut_from_three).await;
        run.play(splits::the_larger_side_has_no_kafka).await;
    }

    run.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_broker_closes_its_clients_before_its_partition_groups_move() {
    let mut run = Run::start(Setup::default()).await;

    run.play(losses::a_broker_is_isolated).await;

    run.finish();
}

fn with_membership(membership: Value) -> Setup {
    Setup { membership: serde_json::from_value(membership).unwrap(), ..Setup::default() }
}

/// Schedules that share a cluster. A failed schedule does not prevent the next ones.
struct Run {
    cluster: Cluster,
    failures: Vec<anyhow::Error>,
}

impl Run {
    async fn start(setup: Setup) -> Self {
        Self { cluster: Cluster::start(setup).await.unwrap(), failures: Vec::new() }
    }

    async fn switch_to(&mut self, setup: Setup) {
        self.cluster = Cluster::start(setup).await.unwrap();
    }

    /// Runs `schedule` on a healthy cluster with a new load.
    async fn play(&mut self, schedule: impl AsyncFnOnce(&mut Cluster, Audit) -> Result<()>) {
        self.cluster.recover().await.unwrap();
        let load = start_load(self.cluster.processes.endpoints()).await.unwrap();
        let started = Instant::now();
        if let Err(error) = Box::pin(schedule(&mut self.cluster, load)).await {
            let warnings = self.cluster.processes.warnings();
            println!(
                "failed after {}: {error:?}\nthe last warnings, newest first:\n{warnings}",
                since(started)
            );
            self.failures.push(error);
        }
    }

    fn finish(self) {
        assert!(self.failures.is_empty(), "{:?}", self.failures);
    }
}

fn since(start: Instant) -> String {
    format!("{:.1} s", start.elapsed().as_secs_f64())
}

/// A new persistent session of each partition group subscribes at broker `here`. Each must receive the message that is
/// published at broker `there` after its SUBACK.
async fn subscribe_and_publish(cluster: &Cluster, here: usize, there: usize) -> Result<()> {
    let endpoints = cluster.processes.endpoints();
    let check = async |topic: String| {
        let (mut publisher, _) =
            RawClient::connect(&endpoints[there], 4, &format!("to-{topic}"), true).await?;
        let mut subscriber = RawClient::subscriber(&endpoints[here], 5, &topic, false, &topic, 1).await?;
        publisher.publish(&topic, b"new", 1, false).await?;
        ensure!(subscriber.next_delivery().await?.payload == b"new", "{topic} received another message");
        Ok(())
    };
    try_join_all(client_of_each_group(&unique("new")).into_iter().map(check)).await.map(drop)
}
