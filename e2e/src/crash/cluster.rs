//! The crash harness on three broker processes.

use super::plan::{BROKERS, Disaster, Event, Loss, Moment, ROUNDS_PER_LOSS};
use super::stream::{self, Stream};
use super::world::World;
use super::{audit, drain, wait_for};
use crate::broker::{Broker, READY_LIMIT};
use crate::mosquitto::Endpoint;
use crate::processes::{Processes, unique};
use crate::raw_client::RawClient;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use std::collections::BTreeMap;

/// Starts a cluster that loses brokers `losses` times, in these `ways`. The seed is that of
/// [`super::expect_no_violation`].
///
/// # Errors
///
/// When a broker did anything that it must not do, ends by itself or does not start again.
pub async fn expect_no_violation(losses: u32, ways: &'static [Loss]) -> Result<()> {
    let mut cluster = Processes::start(&unique("crash"), BROKERS).await?;
    cluster.wait_for_balance().await?;
    let endpoints = cluster.endpoints();
    let disasters = async |world: &World| run(&mut cluster, world, losses, ways).await;
    let audited = audit(endpoints, losses * ROUNDS_PER_LOSS, Disaster::BrokersLost(ways), disasters).await;
    audited.inspect_err(|_| println!("the last warnings, newest first:\n{}", cluster.warnings()))
}

async fn run(cluster: &mut Processes, world: &World, losses: u32, ways: &[Loss]) -> Result<()> {
    for number in 0..losses {
        let (loss, victims) = (world.plan.loss(ways, number), world.plan.victims(number));
        wait_for(world, world.plan.moment(number * ROUNDS_PER_LOSS)).await;
        println!("loss {number}: {loss:?}, victims {victims:?}, after {} packets", world.progress());
        strike(cluster, world, loss, victims).await.with_context(|| format!("loss {number}"))?;
        recover(cluster, world).await.with_context(|| format!("after loss {number}"))?;
    }
    if !settle(world).await? {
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
        Loss::Restarted => {}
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
async fn audit_retained(world: &World) -> Result<()> {
    let count = world.auditor.lock().retained().len();
    for (broker, endpoint) in world.endpoints.iter().enumerate() {
        let found = read_retained(endpoint, count).await.with_context(|| format!("broker {broker}"))?;
        world.auditor.lock().record_all_retained(broker, &found);
    }
    Ok(())
}

/// The first `count` retained messages of a new subscription, or as many as come.
async fn read_retained(endpoint: &Endpoint, count: usize) -> Result<BTreeMap<Stream, u64>> {
    // CONNECT is refused while the client's partition group has no owner.
    let connect = || async { RawClient::connect(endpoint, 5, "retained", true).await.map(Some) };
    let (mut reader, _) = until("a connection", READY_LIMIT, connect).await?;
    ensure!(reader.subscribe("crash/#", 1).await? == 1, "SUBSCRIBE was refused");
    let mut found = BTreeMap::new();
    while found.len() < count {
        let next = reader.next_delivery().await;
        let Ok(message) = next.inspect_err(|error| println!("retained messages: {error:#}")) else { break };
        ensure!(message.retain, "a live message to {} although nobody publishes", message.topic);
        found.insert(Stream::parse(&message.topic)?, stream::sequence(&message.payload)?);
    }
    Ok(found)
}
