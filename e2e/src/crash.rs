//! The crash harness. It injects random faults into one broker or a cluster under an [audited load](crate::audit).
//!
//! Everything random follows from `TIDEMILL_CRASH_SEED`, except how the machine schedules the processes. Without that
//! variable, the seed is the time. A run fails when the auditor finds a violation, or a broker exits by itself or does
//! not start again.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

pub mod bridges;
pub mod cluster;
pub mod plan;
pub mod streams;

use crate::audit::{Audit, Verdict};
use crate::broker::Broker;
use crate::environment::number;
use crate::kafka::{KafkaCluster, PLAIN};
use crate::mosquitto::Endpoint;
use anyhow::{Context, Result, bail};
use plan::{Disaster, Moment, Outage, Schedule};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidemill_contract::config::Config;

/// How long a disaster waits for its moment, which some rounds never reach.
const MOMENT_LIMIT: Duration = Duration::from_secs(4);
/// After this time without any message, missing ones are lost. Longer than a client waits for an answer.
const QUIET: Duration = Duration::from_secs(30);

/// What the clients use, and what disasters strike.
pub struct Scene<'a> {
    pub config: Config,
    /// The Kafka that the config names. [`Disaster::KafkaAway`] needs it.
    pub kafka: Option<&'a KafkaCluster>,
}

/// Runs `rounds` rounds, each of which ends with `disaster`.
pub async fn expect_no_violation(scene: Scene<'_>, rounds: u32, disaster: Disaster) -> Result<()> {
    on_one_broker(scene, rounds, disaster, async |_| Ok(())).await
}

/// `audit_targets` runs after the last disaster, while the broker is running.
async fn on_one_broker(
    scene: Scene<'_>,
    rounds: u32,
    disaster: Disaster,
    audit_targets: impl AsyncFnOnce(&Audit) -> Result<()>,
) -> Result<()> {
    let mut broker = Broker::standalone(scene.config).await?;
    let endpoints = vec![broker.mqtt().clone()];
    let disasters = async |load: &Audit, schedule: &Schedule| {
        run(&mut broker, scene.kafka, load, schedule).await?;
        audit_targets(load).await
    };
    let audited = audit(endpoints, rounds, disaster, disasters).await;
    audited.inspect_err(|_| println!("the last warnings of the broker, newest first:\n{}", broker.warnings()))
}

pub(crate) fn seed() -> Result<u64> {
    let seed = number("TIDEMILL_CRASH_SEED", SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    println!("TIDEMILL_CRASH_SEED={seed}");
    Ok(seed)
}

/// Runs the load for as long as `disasters` takes, and fails unless the auditor is satisfied.
async fn audit(
    endpoints: Vec<Endpoint>,
    rounds: u32,
    disaster: Disaster,
    disasters: impl AsyncFnOnce(&Audit, &Schedule) -> Result<()>,
) -> Result<()> {
    let schedule = Schedule { seed: seed()?, rounds, disaster };
    let mut load = Audit::start_at_once(endpoints, schedule.load());
    let checked = disasters(&load, &schedule).await.and_then(|()| load.check());
    let Verdict { acknowledged, due, arrived, repeated, .. } =
        checked.with_context(|| format!("{schedule:?}"))?;
    println!("{acknowledged} acknowledged, {due} due, {arrived} arrived, {repeated} of them again");
    println!("the subscribers withheld {} PUBACKs", load.withheld());
    Ok(())
}

/// Plays the rounds on one broker. At the end all clients come online and receive everything. Two more disasters
/// follow, because a broker that has forgotten what was completed would repeat it.
async fn run(
    broker: &mut Broker,
    kafka: Option<&KafkaCluster>,
    load: &Audit,
    schedule: &Schedule,
) -> Result<()> {
    for round in 0..schedule.rounds {
        wait_for(load, schedule.moment(round)).await;
        strike(broker, kafka, load, schedule).await.with_context(|| format!("round {round}"))?;
    }
    for last in [false, false, true] {
        broker.wait_until_ready().await?;
        let is_complete = load.drain(QUIET).await;
        load.audit_drops(broker).await?;
        // What has not arrived by now never will, whatever happens to the broker.
        if last || !is_complete {
            break;
        }
        strike(broker, kafka, load, schedule).await.context("after the last round")?;
    }
    Ok(())
}

/// Ends a round with its disaster.
async fn strike(
    broker: &mut Broker,
    kafka: Option<&KafkaCluster>,
    load: &Audit,
    schedule: &Schedule,
) -> Result<()> {
    match schedule.disaster {
        Disaster::BrokerKilled => {
            broker.kill().await?;
            load.begin_next_round();
            broker.relaunch()
        }
        Disaster::ConnectionsBroken => {
            load.begin_next_round();
            Ok(())
        }
        Disaster::BrokersLost(_) => bail!("this disaster needs a cluster"),
        Disaster::KafkaAway => {
            let kafka = kafka.context("a disaster of Kafka needs one")?;
            let outage = schedule.outage(load.begin_next_round());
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
async fn wait_for(load: &Audit, moment: Moment) {
    match moment {
        Moment::AfterStart(pause) => tokio::time::sleep(pause).await,
        // If the clients finish before that, the disaster comes when nothing happens any more.
        Moment::At { event, count } => {
            drop(tokio::time::timeout(MOMENT_LIMIT, load.wait_for_events(event, count)).await)
        }
    }
}
