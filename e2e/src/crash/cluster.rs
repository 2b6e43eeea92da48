//! The crash harness on three broker processes.

use super::plan::{BROKERS, Disaster, Event, Loss, Moment, ROUNDS_PER_LOSS};
use super::stream::{self, Stream};
use super::world::World;
use super::{audit, audit_drops, drain, wait_for};
use crate::broker::{Broker, READY_LIMIT};
use crate::mosquitto::Endpoint;
use crate::processes::{Processes, Surroundings, unique};
use crate::raw_client::RawClient;
use crate::relay::{LinkState, Relay, free_address};
use crate::stores::Store;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::Config;

/// Long enough for new messages to reach an owner between the start of a link and the first frames of its host.
const SLOW: LinkState = LinkState::Open(Duration::from_millis(200));

/// Starts a cluster that loses brokers `losses` times, in these `ways`. The seed is that of
/// [`super::expect_no_violation`].
///
/// # Errors
///
/// When a broker did anything that it must not do, ends by itself or does not start again.
pub async fn expect_no_violation(losses: u32, ways: &'static [Loss]) -> Result<()> {
    expect_no_violation_on(Store::selected().await?, losses, ways).await
}

/// Like [`expect_no_violation`], on `store` instead of the selected store. Three Kafka nodes get three replicas.
///
/// # Errors
///
/// As [`expect_no_violation`].
pub async fn expect_no_violation_on(store: Store, losses: u32, ways: &'static [Loss]) -> Result<()> {
    expect_no_violation_with_faults(store, losses, ways, async || ()).await
}

/// Like [`expect_no_violation_on`], for a caller that causes faults of its own. `end_faults` runs after the last loss,
/// before the deadline for the remaining messages starts.
///
/// # Errors
///
/// As [`expect_no_violation`].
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
    audit_targets: impl AsyncFnOnce(&World) -> Result<()>,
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
    let mut surroundings = Surroundings::of(vec![store; BROKERS])?;
    if ways.contains(&Loss::LinksCut) {
        // With `hold`, repeated cuts count as a split and a broker exits. This run needs links that are restored.
        let mut membership = serde_json::to_value(&surroundings.membership)?;
        membership["onCoordinationLoss"] = "disconnect".into();
        surroundings.membership = serde_json::from_value(membership)?;
    }
    let mut cluster = Processes::start_with(&unique("crash"), surroundings, configure).await?;
    cluster.wait_for_balance().await?;
    let endpoints = cluster.endpoints();
    let disasters = async |world: &World| {
        run(&mut cluster, &proxies, world, losses, ways).await?;
        end_faults().await;
        finish(&mut cluster, world).await?;
        audit_targets(world).await
    };
    let audited = audit(endpoints, losses * ROUNDS_PER_LOSS, Disaster::BrokersLost(ways), disasters).await;
    audited.inspect_err(|_| println!("the last warnings, newest first:\n{}", cluster.warnings()))
}

async fn run(
    cluster: &mut Processes,
    proxies: &[Relay],
    world: &World,
    losses: u32,
    ways: &[Loss],
) -> Result<()> {
    for number in 0..losses {
        let (loss, victims) = (world.plan.loss(ways, number), world.plan.victims(number));
        wait_for(world, world.plan.moment(number * ROUNDS_PER_LOSS)).await;
        println!("loss {number}: {loss:?}, victims {victims:?}, after {} packets", world.progress());
        if matches!(loss, Loss::LinksCut | Loss::LinksSlow) {
            // Nobody dials the first broker.
            let victim = victims[0].max(victims[1]);
            let disturbed = disturb_links(&cluster.brokers[victim], &proxies[victim], world, loss).await;
            disturbed.with_context(|| format!("loss {number}"))?;
            continue;
        }
        strike(cluster, world, loss, victims).await.with_context(|| format!("loss {number}"))?;
        recover(cluster, world).await.with_context(|| format!("after loss {number}"))?;
    }
    Ok(())
}

/// Audits the deliveries and the retained messages, before and after a crash of all brokers.
async fn finish(cluster: &mut Processes, world: &World) -> Result<()> {
    let is_complete = settle(world).await?;
    audit_drops(&cluster.brokers[0], world).await?;
    if !is_complete {
        return Ok(());
    }

    // What was completed or retained must be known without the memory of any broker.
    try_join_all(cluster.brokers.iter_mut().map(Broker::kill)).await?;
    cluster.brokers.iter_mut().try_for_each(Broker::relaunch)?;
    try_join_all(cluster.brokers.iter_mut().map(Broker::wait_until_ready)).await?;
    audit_retained(world).await?;
    world.begin_next_round();
    settle(world).await.map(drop)
}

/// Plays two rounds while the links that other brokers have dialled to `victim` are disturbed.
async fn disturb_links(victim: &Broker, proxy: &Relay, world: &World, loss: Loss) -> Result<()> {
    proxy.set(if loss == Loss::LinksCut { LinkState::Cut } else { SLOW });
    let round = world.begin_next_round();
    wait_for(world, world.plan.moment(round)).await;
    if loss == Loss::LinksCut {
        wait_for_link(victim, false).await?;
        proxy.set(SLOW);
        wait_for_link(victim, true).await?;
    }
    let round = world.begin_next_round();
    wait_for(world, world.plan.moment(round)).await;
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
    world: &World,
    loss: Loss,
    [first, second]: [usize; 2],
) -> Result<()> {
    if loss == Loss::Frozen {
        cluster.brokers[first].signal(Signal::STOP)?;
        world.set_frozen(Some(first));
    } else {
        cluster.brokers[first].kill().await?;
    }
    let round = world.begin_next_round();
    match loss {
        Loss::Restarted | Loss::LinksCut | Loss::LinksSlow => {}
        Loss::Replaced => cluster.wait_until_replaced(first).await?,
        Loss::SecondDuringReconnects => {
            wait_for(world, Moment::At { event: Event::Connected, count: 3 }).await;
            cluster.brokers[second].kill().await?;
            cluster.brokers[second].relaunch()?;
        }
        Loss::SecondDuringRecovery => {
            cluster.wait_until_replaced(first).await?;
            wait_for(world, Moment::At { event: Event::Acknowledged, count: 1 }).await;
            cluster.brokers[second].kill().await?;
            cluster.brokers[second].relaunch()?;
        }
        Loss::Frozen => {
            cluster.wait_until_replaced(first).await?;
            // Its appends are to land behind what its clients have repeated elsewhere.
            wait_for(world, world.plan.moment(round)).await;
            cluster.brokers[first].signal(Signal::CONT)?;
            world.set_frozen(None);
            cluster.brokers[first].wait_for_end(READY_LIMIT).await?;
        }
    }
    cluster.brokers[first].relaunch()
}

/// Ends a round when all brokers are ready. Groups may still be on their way back when the next loss comes.
async fn recover(cluster: &mut Processes, world: &World) -> Result<()> {
    try_join_all(cluster.brokers.iter_mut().map(Broker::wait_until_ready)).await?;
    world.begin_next_round();
    Ok(())
}

/// Lets everything arrive, then looks at the retained messages. Returns false if something is missing for good.
async fn settle(world: &World) -> Result<bool> {
    let is_complete = drain(world).await;
    if is_complete {
        audit_retained(world).await?;
    }
    Ok(is_complete)
}

/// Tells the auditor what each broker retains. No publish may be in flight.
pub(super) async fn audit_retained(world: &World) -> Result<()> {
    let count = world.auditor.lock().retained().len();
    for (broker, endpoint) in world.endpoints.iter().enumerate() {
        let found =
            read_retained(world, endpoint, count).await.with_context(|| format!("broker {broker}"))?;
        world.auditor.lock().record_all_retained(broker, &found);
    }
    Ok(())
}

/// The first `count` retained messages of a new subscription, or as many as come.
async fn read_retained(world: &World, endpoint: &Endpoint, count: usize) -> Result<BTreeMap<Stream, u64>> {
    // CONNECT is refused while the client's partition group has no owner.
    let connect = || async { RawClient::connect(endpoint, 5, "retained", true).await.map(Some) };
    let (mut reader, _) = until("a connection", READY_LIMIT, connect).await?;
    ensure!(reader.subscribe("crash/#", 1).await? == 1, "SUBSCRIBE was refused");
    let mut found = BTreeMap::new();
    while found.len() < count {
        let next = reader.next_delivery().await;
        let Ok(message) = next.inspect_err(|error| println!("retained messages: {error:#}")) else { break };
        ensure!(message.retain, "a live message to {} although nobody publishes", message.topic);
        let stream = Stream::parse(&message.topic)?;
        // Publishers with lower numbers belong to an earlier load.
        if stream.publisher >= world.plan.publishers().start {
            found.insert(stream, stream::sequence(&message.payload)?);
        }
    }
    Ok(found)
}
