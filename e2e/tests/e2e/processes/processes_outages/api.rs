//! Schedules in which brokers cannot renew their Leases.

use super::{ALL, SHORT_OUTAGE, since, subscribe_and_publish};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams, ObjectMeta, PostParams};
use std::time::{Duration, Instant};
use tidemill_contract::admin::OwnedGroup;
use tidemill_contract::names::member_lease;
use tidemill_e2e::audit::{Audit, Kind};
use tidemill_e2e::kubernetes::client;
use tidemill_e2e::outage::{Cluster, DEADLINE, Fault, start_load};
use tidemill_e2e::wait::until_true;
use tokio::time::sleep;

/// No client is disconnected, no partition group moves, and new clients are served.
pub(super) async fn outage(
    cluster: &mut Cluster,
    load: Audit,
    fault: Fault,
    duration: Duration,
) -> Result<()> {
    let before = owned_groups(cluster).await?;

    cluster.inject(fault).await?;
    sleep(duration).await;
    subscribe_and_publish(cluster, 0, 1).await.context("new clients during the outage")?;
    load.wait_for_flow().await?;
    cluster.heal()?;
    // A wrong expiry would follow the first renewals.
    for _ in 0..2 {
        wait_for_renewals(cluster).await?;
    }

    let after = owned_groups(cluster).await?;
    ensure!(after == before, "partition groups moved from {before:?} to {after:?}");
    let state = if fault == Fault::ApiHanging(ALL) { "hangs" } else { "is unavailable" };
    let fault = format!("The API server {state} for {} s", duration.as_secs());
    load.report().await?.conclude(&fault, "No partition group moves", |_, _| false)
}

/// All brokers exit, and serve again when the API server is back. `setting` describes the cluster's configuration.
pub(super) async fn outage_until_brokers_exit(
    cluster: &mut Cluster,
    load: Audit,
    setting: &str,
) -> Result<()> {
    let started = Instant::now();
    cluster.inject(Fault::ApiUnavailable(ALL)).await?;
    cluster.restart_after_failure(0).await?;
    // The configured limits are 25 s and 30 s, counted from the last renewal.
    ensure!(started.elapsed() > Duration::from_secs(15), "broker 0 exited after {}", since(started));
    cluster.restart_after_failure(1).await?;
    cluster.restart_after_failure(2).await?;
    let exited = since(started);

    cluster.heal()?;
    let healed = Instant::now();
    load.wait_for_flow().await?;
    let reaction =
        format!("All brokers exit after {exited}. Messages flow {} after the outage.", since(healed));
    cluster.processes.wait_until_ready().await?;

    let fault = format!("The API server is unavailable until the brokers exit, with {setting}");
    load.report().await?.conclude(&fault, &reaction, |_, _| true)
}

/// A broker without the API server serves until the owners change, because it cannot read the new owners.
pub(super) async fn one_broker_is_cut_off_and_another_restarts(
    cluster: &mut Cluster,
    load: Audit,
) -> Result<()> {
    let before = owned_groups(cluster).await?;
    cluster.inject(Fault::ApiHanging(&[0])).await?;
    sleep(SHORT_OUTAGE).await;
    let after = owned_groups(cluster).await?;
    ensure!(after == before, "partition groups moved from {before:?} to {after:?}");
    let fault = format!("Broker 0 is cut from the API server for {} s", SHORT_OUTAGE.as_secs());
    load.report().await?.conclude(&fault, "No partition group moves", |_, _| false)?;

    let load = start_load(cluster.processes.endpoints()).await?;
    let started = Instant::now();
    cluster.processes.brokers[2].terminate().await?;
    cluster.restart(2)?;
    cluster.restart_after_failure(0).await?;
    let exited = since(started);
    load.wait_for_flow().await?;
    let reaction = format!("Broker 0 exits after {exited}. All sessions receive after {}.", since(started));
    cluster.heal()?;
    cluster.processes.wait_until_ready().await?;

    let fault = "Broker 2 restarts while broker 0 is cut from the API server";
    load.report().await?.conclude(fault, &reaction, |home, kind| home != 1 || kind == Kind::CleanQos1)
}

/// The two other brokers are a majority and keep their clients.
pub(super) async fn a_broker_is_killed_during_an_outage(cluster: &mut Cluster, load: Audit) -> Result<()> {
    cluster.inject(Fault::ApiUnavailable(ALL)).await?;
    cluster.inject(Fault::Killed(2)).await?;
    sleep(SHORT_OUTAGE).await;

    cluster.heal()?;
    let healed = Instant::now();
    cluster.processes.wait_until_replaced(2).await?;
    let reaction = format!("Its partition groups have new owners {} after the outage", since(healed));

    let fault =
        format!("Broker 2 is killed while the API server is unavailable for {} s", SHORT_OUTAGE.as_secs());
    load.report().await?.conclude(&fault, &reaction, |home, _| home == 2)
}

/// SUBACK must wait for a broker whose Lease is missing. The links are slow, so that an early SUBACK loses a message.
pub(super) async fn a_member_lease_is_deleted_during_subscribe(
    cluster: &mut Cluster,
    load: Audit,
) -> Result<()> {
    let (leases, name) = (leases().await?, lease_name(cluster, 1));
    let labels = leases.get(&name).await?.metadata.labels;
    cluster.inject(Fault::LinksSlow(&[1], &[0, 2])).await?;

    leases.delete(&name, &DeleteParams::default()).await?;
    let delivered = subscribe_and_publish(cluster, 0, 1).await;
    // The operator would create this empty Lease.
    let metadata = ObjectMeta { name: Some(name), labels, ..ObjectMeta::default() };
    let spec = serde_json::from_value(serde_json::json!({ "leaseTransitions": 0 }))?;
    leases.create(&PostParams::default(), &Lease { metadata, spec }).await?;
    delivered.context("subscriptions while the Lease is missing")?;
    cluster.heal()?;
    wait_for_renewals(cluster).await?;

    let fault = "The Lease of broker 1 is deleted during SUBSCRIBE, and recreated";
    load.report().await?.conclude(fault, "The new subscriptions miss no message", |home, _| home == 1)
}

async fn owned_groups(cluster: &Cluster) -> Result<Vec<Vec<OwnedGroup>>> {
    let mut owned = Vec::new();
    for (number, broker) in cluster.processes.brokers.iter().enumerate() {
        let status = broker.status().await.with_context(|| format!("the status of broker {number}"))?;
        owned.push(status.partition_groups);
    }
    Ok(owned)
}

/// Waits until every member Lease has changed.
async fn wait_for_renewals(cluster: &Cluster) -> Result<()> {
    let leases = leases().await?;
    let version = async |number: usize| {
        anyhow::Ok(leases.get(&lease_name(cluster, number)).await?.metadata.resource_version)
    };
    let before = [version(0).await?, version(1).await?, version(2).await?];
    for (number, before) in before.iter().enumerate() {
        let is_renewed = async || Ok(version(number).await? != *before);
        until_true(&format!("a renewal by broker {number}"), DEADLINE, is_renewed).await?;
    }
    Ok(())
}

async fn leases() -> Result<Api<Lease>> {
    Ok(Api::namespaced(client().await?, "default"))
}

fn lease_name(cluster: &Cluster, broker: usize) -> String {
    member_lease(&cluster.name, &format!("{}-{broker}", cluster.name))
}
