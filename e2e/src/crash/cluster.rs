//! The crash harness on three broker processes.

use super::plan::{BROKERS, Disaster, Loss, Moment, ROUNDS_PER_LOSS, Schedule};
use super::{QUIET, audit, wait_for};
use crate::audit::Audit;
use crate::audit::plan::Event;
use crate::broker::{Broker, READY_LIMIT, free_address};
use crate::processes::{Infrastructure, Processes, unique};
use crate::relay::{LinkState, Relay};
use crate::stores::Store;
use crate::wait::until;
use anyhow::{Context, Result};
use futures::future::try_join_all;
use rustix::process::Signal;
use std::time::Duration;
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::Config;

/// Long enough for new messages to reach an owner between the start of a link and the first frames of its host.
const SLOW: LinkState = LinkState::Open(Duration::from_millis(200));

/// Starts a cluster that loses brokers `losses` times, in these `ways`.
pub async fn expect_no_violation(losses: u32, ways: &'static [Loss]) -> Result<()> {
    expect_no_violation_on(Store::selected().await?, losses, ways).await
}

/// Like [`expect_no_violation`], on `store` instead of the selected store. Three Kafka nodes get three replicas.
pub async fn expect_no_violation_on(store: Store, losses: u32, ways: &'static [Loss]) -> Result<()> {
    expect_no_violation_with_faults(store, losses, ways, async || ()).await
}

/// Like [`expect_no_violation_on`], for a caller that causes faults of its own. `end_faults` runs after the last loss,
/// before the deadline for the remaining messages starts.
pub async fn expect_no_violation_with_faults(
    store: Store,
    losses: u32,
    ways: &'static [Loss],
    end_faults: impl AsyncFnOnce(),
) -> Result<()> {
    Box::pin(audit_cluster(store, losses, ways, &[], end_faults, async |_| Ok(()))).await
}

/// `audit_targets` runs after the last loss, while all brokers are running.
pub(super) async fn audit_cluster(
    store: Store,
    losses: u32,
    ways: &'static [Loss],
    bridges: &[Bridge],
    end_faults: impl AsyncFnOnce(),
    audit_targets: impl AsyncFnOnce(&Audit) -> Result<()>,
) -> Result<()> {
    let proxies = try_join_all((0..BROKERS).map(async |_| Relay::open(free_address()?).await)).await?;
    let configure = |number: usize, config: &mut Config| {
        config.bridges = bridges.to_vec();
        if let Some(kafka) =
            config.kafka.as_mut().filter(|kafka| kafka.bootstrap_servers.split(',').count() >= 3)
        {
            (kafka.replication_factor, kafka.min_in_sync_replicas) = (3, 2);
        }
        if let Some(peers) = &mut config.peers {
            peers.address = proxies[number].target.to_string();
            peers.advertised = Some(proxies[number].address.to_string());
        }
    };
    let mut infrastructure = Infrastructure::of(vec![store; BROKERS])?;
    if ways.contains(&Loss::LinksCut) {
        // With `hold`, repeated cuts count as a split and a broker exits. This run needs links that are restored.
        let mut membership = serde_json::to_value(&infrastructure.membership)?;
        membership["onCoordinationLoss"] = "disconnect".into();
        infrastructure.membership = serde_json::from_value(membership)?;
    }
    let mut cluster = Processes::start_with(&unique("crash"), infrastructure, configure).await?;
    cluster.wait_for_balance().await?;
    let endpoints = cluster.endpoints();
    let disasters = async |load: &Audit, schedule: &Schedule| {
        run(&mut cluster, &proxies, load, schedule, losses, ways).await?;
        end_faults().await;
        finish(&mut cluster, load).await?;
        audit_targets(load).await
    };
    let audited = audit(endpoints, losses * ROUNDS_PER_LOSS, Disaster::BrokersLost(ways), disasters).await;
    audited.inspect_err(|_| println!("the last warnings, newest first:\n{}", cluster.warnings()))
}

async fn run(
    cluster: &mut Processes,
    proxies: &[Relay],
    load: &Audit,
    schedule: &Schedule,
    losses: u32,
    ways: &[Loss],
) -> Result<()> {
    for number in 0..losses {
        let (loss, victims) = (schedule.loss(ways, number), schedule.victims(number));
        wait_for(load, schedule.moment(number * ROUNDS_PER_LOSS)).await;
        println!("loss {number}: {loss:?}, victims {victims:?}, after {} messages", load.acknowledged());
        if matches!(loss, Loss::LinksCut | Loss::LinksSlow) {
            // Nobody dials the first broker.
            let victim = victims[0].max(victims[1]);
            let disturbed =
                disturb_links(&cluster.brokers[victim], &proxies[victim], load, schedule, loss).await;
            disturbed.with_context(|| format!("loss {number}"))?;
            continue;
        }
        strike(cluster, load, schedule, loss, victims).await.with_context(|| format!("loss {number}"))?;
        // Partition groups may still be moving back when the next loss comes.
        cluster.wait_until_ready().await.with_context(|| format!("after loss {number}"))?;
        load.begin_next_round();
    }
    Ok(())
}

/// Audits the deliveries and the retained messages, before and after a crash of all brokers.
async fn finish(cluster: &mut Processes, load: &Audit) -> Result<()> {
    let is_complete = settle(load).await?;
    load.audit_drops(&cluster.brokers[0]).await?;
    if !is_complete {
        return Ok(());
    }

    // What was completed or retained must be known without the memory of any broker.
    try_join_all(cluster.brokers.iter_mut().map(Broker::kill)).await?;
    cluster.brokers.iter().try_for_each(|broker| broker.relaunch())?;
    cluster.wait_until_ready().await?;
    load.audit_retained().await?;
    load.begin_next_round();
    settle(load).await.map(drop)
}

/// Plays two rounds while the links that other brokers have dialled to `victim` are disturbed.
async fn disturb_links(
    victim: &Broker,
    proxy: &Relay,
    load: &Audit,
    schedule: &Schedule,
    loss: Loss,
) -> Result<()> {
    proxy.set(if loss == Loss::LinksCut { LinkState::Cut } else { SLOW });
    let round = load.begin_next_round();
    wait_for(load, schedule.moment(round)).await;
    if loss == Loss::LinksCut {
        wait_for_link(victim, false).await?;
        proxy.set(SLOW);
        wait_for_link(victim, true).await?;
    }
    let round = load.begin_next_round();
    wait_for(load, schedule.moment(round)).await;
    proxy.set(LinkState::HEALTHY);
    Ok(())
}

/// Waits until the link between `broker` and the first broker is up, or down.
async fn wait_for_link(broker: &Broker, is_up: bool) -> Result<()> {
    until("a change of the link", READY_LIMIT, || async {
        Ok(broker.status().await?.members.first().filter(|first| first.reachable == is_up).map(drop))
    })
    .await
}

/// Ends a round with `loss`, and starts the lost brokers again.
async fn strike(
    cluster: &mut Processes,
    load: &Audit,
    schedule: &Schedule,
    loss: Loss,
    [first, second]: [usize; 2],
) -> Result<()> {
    if loss == Loss::Frozen {
        cluster.brokers[first].signal(Signal::STOP)?;
        load.set_frozen(Some(first));
    } else {
        cluster.brokers[first].kill().await?;
    }
    let round = load.begin_next_round();
    match loss {
        Loss::Restarted | Loss::LinksCut | Loss::LinksSlow => {}
        Loss::Replaced => cluster.wait_until_replaced(first).await?,
        Loss::SecondDuringReconnects => {
            wait_for(load, Moment::At { event: Event::Connected, count: 3 }).await;
            cluster.brokers[second].kill().await?;
            cluster.brokers[second].relaunch()?;
        }
        Loss::SecondDuringRecovery => {
            cluster.wait_until_replaced(first).await?;
            wait_for(load, Moment::At { event: Event::Acknowledged, count: 1 }).await;
            cluster.brokers[second].kill().await?;
            cluster.brokers[second].relaunch()?;
        }
        Loss::Frozen => {
            cluster.wait_until_replaced(first).await?;
            // Its appends are to land behind what its clients have repeated elsewhere.
            wait_for(load, schedule.moment(round)).await;
            cluster.brokers[first].signal(Signal::CONT)?;
            load.set_frozen(None);
            cluster.brokers[first].wait_for_end(READY_LIMIT).await?;
        }
    }
    cluster.brokers[first].relaunch()
}

/// Lets everything arrive, then looks at the retained messages. Returns false if something is missing for good.
async fn settle(load: &Audit) -> Result<bool> {
    let is_complete = load.drain(QUIET).await;
    if is_complete {
        load.audit_retained().await?;
    }
    Ok(is_complete)
}
