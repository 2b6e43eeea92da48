//! Schedules in which one broker is lost.

use super::since;
use anyhow::{Result, ensure};
use std::time::Instant;
use tidemill_e2e::audit::{Audit, Kind};
use tidemill_e2e::outage::{Cluster, Fault};

/// As on a lost node, the broker closes no connection and nothing proves that it is dead.
pub(super) async fn a_broker_is_frozen(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let started = Instant::now();
    cluster.inject(Fault::Frozen(1)).await?;
    cluster.processes.wait_until_replaced(1).await?;
    let reaction = format!("Its partition groups have new owners after {}", since(started));

    let report = load.report().await?;
    cluster.inject(Fault::Killed(1)).await?;
    report.conclude("Broker 1 is frozen, as on a lost node", &reaction, |home, _| home == 1)
}

/// The broker still reaches Kafka and its clients.
pub(super) async fn a_broker_is_isolated(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let started = Instant::now();
    cluster.inject(Fault::ApiHanging(&[1])).await?;
    cluster.inject(Fault::LinksCut(&[1], &[0, 2])).await?;

    let elapsed = |()| started.elapsed().as_secs_f64();
    let (closed, replaced) = tokio::try_join!(
        async { load.wait_for_disconnect(1, Kind::Persistent).await.map(elapsed) },
        async { cluster.processes.wait_until_replaced(1).await.map(elapsed) },
    )?;
    let reaction = format!(
        "It disconnects after {closed:.1} s. Its partition groups have new owners after {replaced:.1} s."
    );
    ensure!(closed < replaced, "{reaction}");

    let fault = "Broker 1 is cut from the API server and from all peers";
    load.report().await?.conclude(fault, &reaction, |home, kind| home == 1 || kind == Kind::CleanQos1)
}

/// The restarted process proves that its predecessor is dead.
pub(super) async fn a_broker_is_killed(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let started = Instant::now();
    cluster.inject(Fault::Killed(0)).await?;
    cluster.restart(0)?;
    load.wait_for_flow().await?;
    let reaction = format!("All sessions receive after {}", since(started));
    cluster.processes.wait_until_ready().await?;

    load.report().await?.conclude("Broker 0 is killed and restarted", &reaction, |home, _| home == 0)
}

pub(super) async fn a_broker_is_terminated(cluster: &mut Cluster, load: Audit) -> Result<()> {
    let started = Instant::now();
    cluster.processes.brokers[2].terminate().await?;
    let reaction = format!("It exits after {}", since(started));
    cluster.restart(2)?;
    cluster.processes.wait_until_ready().await?;
    cluster.processes.wait_for_balance().await?;

    load.report()
        .await?
        .conclude("Broker 2 receives SIGTERM and is restarted", &reaction, |home, _| home == 2)
}

/// Broker 2 never reports which messages broker 0 has missed. Broker 1 has missed none.
pub(super) async fn a_broker_dies_after_it_acknowledged_undelivered_messages(
    cluster: &mut Cluster,
    load: Audit,
) -> Result<()> {
    cluster.inject(Fault::LinksCut(&[0], &[2])).await?;
    load.wait_for_acknowledgement(2).await?;

    let killed = Instant::now();
    cluster.inject(Fault::Killed(2)).await?;
    load.wait_for_disconnect(0, Kind::CleanQos1).await?;
    let reaction =
        format!("Broker 0 disconnects its clean QoS 1 subscriber {} after the kill", since(killed));

    let fault = "Broker 2 is cut from broker 0, acknowledges messages and is killed";
    load.report()
        .await?
        .conclude(fault, &reaction, |home, kind| home == 2 || (home, kind) == (0, Kind::CleanQos1))
}
