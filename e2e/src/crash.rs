//! The crash harness. Correct clients use a broker that is killed again and again at random points, and an auditor
//! checks everything they saw. As the MQTT specification demands, a client keeps its session state when the broker
//! crashes, so whatever is lost, repeated or out of order is the broker's fault.
//!
//! Everything random comes from one seed, except how the machine schedules the processes.

pub mod auditor;
pub mod bridges;
pub mod cluster;
pub mod plan;
mod publisher;
mod receiver;
mod sender;
pub(crate) mod steady;
mod stream;
pub mod streams;
mod subscriber;
mod world;

pub use stream::Stream;

use crate::broker::{Broker, get};
use crate::environment::number;
use crate::kafka::{KafkaCluster, PLAIN};
use crate::mosquitto::Endpoint;
use anyhow::{Context, Result, bail, ensure};
use auditor::Verdict;
use plan::{Disaster, Moment, Outage, Plan};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tidemill_contract::config::Config;
use tidemill_testkit::balance;
use tokio::task::JoinSet;
use world::{Stage, World};

/// How long a disaster waits for its moment, which some rounds never reach.
const MOMENT_LIMIT: Duration = Duration::from_secs(4);
/// After this time without any message, missing ones are lost. Longer than a client waits for an answer.
const QUIET: Duration = Duration::from_secs(30);
/// Between two checks of the clients' progress.
const LOOK: Duration = Duration::from_millis(50);

/// What the clients use, and what disasters strike.
pub struct Scene<'a> {
    pub config: Config,
    /// The Kafka that the config names. [`Disaster::KafkaAway`] needs it.
    pub kafka: Option<&'a KafkaCluster>,
}

/// Runs `rounds` rounds, each of which ends with `disaster`. Everything random follows from `TIDEMILL_CRASH_SEED`; if it
/// is not set, from the time. The seed is printed.
///
/// # Errors
///
/// When the broker did anything that it must not do, ends by itself or does not start again.
pub async fn expect_no_violation(scene: Scene<'_>, rounds: u32, disaster: Disaster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut broker = Broker::start(folder.path(), scene.config, &[]).await?;
    let endpoints = vec![broker.mqtt().clone()];
    let audited =
        audit(endpoints, rounds, disaster, async |world| run(&mut broker, scene.kafka, world).await).await;
    audited.inspect_err(|_| println!("the last warnings of the broker, newest first:\n{}", broker.warnings()))
}

fn seed() -> Result<u64> {
    number("TIDEMILL_CRASH_SEED", SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

fn start_clients(world: &Arc<World>) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for number in world.plan.publishers() {
        clients.spawn(publisher::run(Arc::clone(world), number));
    }
    for number in world.plan.subscribers() {
        clients.spawn(subscriber::run(Arc::clone(world), number));
    }
    clients
}

/// Runs the clients for as long as `disasters` takes, and fails unless the auditor is satisfied.
async fn audit(
    endpoints: Vec<Endpoint>,
    rounds: u32,
    disaster: Disaster,
    disasters: impl AsyncFnOnce(&World) -> Result<()>,
) -> Result<()> {
    let seed = seed()?;
    let this = format!("TIDEMILL_CRASH_SEED={seed}, {rounds} rounds, {disaster:?}");
    println!("{this}");
    let world = Arc::new(World::new(endpoints, Plan { seed, rounds, disaster }));
    let mut clients = start_clients(&world);

    disasters(&world).await.with_context(|| this.clone())?;
    world.set_stage(Stage::Over);
    while let Some(ended) = clients.join_next().await {
        ended.context("a client's task")?;
    }

    let Verdict { acknowledged, due, arrived, repeated, violations, violations_more } = world.verdict();
    println!("{acknowledged} acknowledged, {due} due, {arrived} arrived, {repeated} of them again");
    println!("the subscribers withheld {} PUBACKs", *world.withheld.lock());
    if !violations.is_empty() {
        println!("the last errors of the clients: {:#?}", world.last_errors());
        let lines: Vec<_> = violations.iter().map(|violation| format!("{violation:?}")).collect();
        bail!("{this}:\n{}\nand {violations_more} more", lines.join("\n"));
    }
    ensure!(due > 0, "{this}: nothing was acknowledged");
    Ok(())
}

/// Plays the rounds on one broker. At the end all clients come online and receive everything. Two more disasters
/// follow, because a broker that has forgotten what was completed would repeat it.
async fn run(broker: &mut Broker, kafka: Option<&KafkaCluster>, world: &World) -> Result<()> {
    for round in 0..world.plan.rounds {
        wait_for(world, world.plan.moment(round)).await;
        strike(broker, kafka, world).await.with_context(|| format!("round {round}"))?;
    }
    for last in [false, false, true] {
        broker.wait_until_ready().await?;
        let is_complete = drain(world).await;
        audit_drops(broker, world).await?;
        // What has not arrived by now never will, whatever happens to the broker.
        if last || !is_complete {
            break;
        }
        strike(broker, kafka, world).await.context("after the last round")?;
    }
    Ok(())
}

/// Passes the drops of all running brokers to the auditor.
async fn audit_drops(broker: &Broker, world: &World) -> Result<()> {
    let read = || async {
        let (status, body) = get(broker.admin(), "/v1/overview").await?;
        ensure!(status == 200, "{status}: {body}");
        Ok(Some(balance::drops(&serde_json::from_str(&body)?)))
    };
    let dropped = crate::wait::until("the overview", QUIET, read).await?;
    world.auditor.lock().record_drops(dropped);
    Ok(())
}

/// Ends a round with its disaster.
async fn strike(broker: &mut Broker, kafka: Option<&KafkaCluster>, world: &World) -> Result<()> {
    match world.plan.disaster {
        Disaster::BrokerKilled => {
            broker.kill().await?;
            world.begin_next_round();
            broker.relaunch()
        }
        Disaster::ConnectionsBroken => {
            world.begin_next_round();
            Ok(())
        }
        Disaster::BrokersLost(_) | Disaster::External { .. } => bail!("this disaster needs a cluster"),
        Disaster::KafkaAway => {
            let kafka = kafka.context("a disaster of Kafka needs one")?;
            let outage = world.plan.outage(world.begin_next_round());
            println!("{outage:?}");
            match outage {
                Outage::Killed => {
                    kafka.kill(1)?;
                    kafka.restart(1).await
                }
                Outage::Frozen(duration) => kafka.freeze_for(1, duration).await,
                Outage::OutOfReach(duration) => kafka.cut_for(PLAIN, 1, duration).await,
            }
        }
    }
}

/// Waits for the moment of a disaster.
async fn wait_for(world: &World, moment: Moment) {
    match moment {
        Moment::AfterStart(pause) => tokio::time::sleep(pause).await,
        Moment::At { event, count } => {
            let mut counts = world.counts.subscribe();
            let goal = counts.borrow().of(event) + count;
            let reached = counts.wait_for(|counts| counts.of(event) >= goal);
            // If the clients finish before that, the disaster comes when nothing happens any more.
            drop(tokio::time::timeout(MOMENT_LIMIT, reached).await);
        }
    }
}

/// Brings all clients online: publishers publish the rest of the round, and everything acknowledged arrives. Returns
/// false if nothing happens any more before that.
async fn drain(world: &World) -> bool {
    world.set_stage(Stage::Draining);
    let (mut seen, mut changed_at) = (world.progress(), Instant::now());
    while changed_at.elapsed() < QUIET {
        if world.is_idle() && world.auditor.lock().missing() == 0 {
            return true;
        }
        tokio::time::sleep(LOOK).await;
        let now = world.progress();
        if now != seen {
            (seen, changed_at) = (now, Instant::now());
        }
    }
    false
}
