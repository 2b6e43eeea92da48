//! Runs the same seeded scripts on Mosquitto and on Tidemill with its defaults. The clients pipeline their packets, send
//! bursts and read at different speeds. Each client must receive the same messages from both brokers.
//!
//! Order is compared for each topic and QoS, as in MQTT 5.0 section 4.6. Mosquitto gets high queue limits, so that its
//! result does not depend on the load of the machine.
//!
//! Tidemill reads retained messages when the client has room for them, and Mosquitto reads them at SUBSCRIBE. The retained
//! copies are therefore not compared if the subscription or the retained message changes afterward.

mod client;
mod script;

use anyhow::{Context, Result, ensure};
use client::{Client, Inbox};
use futures::future::try_join_all;
use script::{CLIENTS, Script};
use serde_json::json;
use std::collections::BTreeSet;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::{is_soak, number};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::site::Site;

pub(crate) use script::Traffic;

const MOSQUITTO: &str =
    "allow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 1000000\nmax_inflight_messages 1000";
const REPORTED_DIFFERENCES_MAX: usize = 30;

/// Runs a script. The clients are assigned to `brokers` in turn.
async fn run(script: &Script, brokers: &[Endpoint]) -> Result<Vec<Client>> {
    let connect = |index| Client::connect(&brokers[index % brokers.len()], script, index);
    let mut clients = try_join_all((0..CLIENTS).map(connect)).await?;
    for round in &script.rounds {
        try_join_all(clients.iter_mut().zip(round).map(|(client, steps)| client.run_round(steps))).await?;
    }
    Ok(clients)
}

fn differences(script: &Script, index: usize, expected: &Inbox, actual: &Inbox) -> Vec<String> {
    let summary = |numbers: Option<&Vec<u32>>| match numbers.map_or(&[][..], Vec::as_slice) {
        numbers if numbers.len() > 8 => {
            format!("{} messages (in order: {})", numbers.len(), numbers.is_sorted())
        }
        numbers => format!("{numbers:?}"),
    };
    let flows: BTreeSet<_> = expected.keys().chain(actual.keys()).collect();
    flows
        .into_iter()
        .filter(|flow| expected.get(flow) != actual.get(flow))
        .map(|flow| {
            let (expected, actual) = (summary(expected.get(flow)), summary(actual.get(flow)));
            let (profile, sent) = (script.profiles[index], script.first_actions(&flow.topic));
            format!("{profile:?}, {flow:?}: Mosquitto {expected}, Tidemill {actual}\n    after {sent:?}")
        })
        .collect()
}

/// Compares `brokers` with a new Mosquitto.
pub(crate) async fn compare(brokers: &[Endpoint], traffic: Traffic) -> Result<()> {
    let site = Site::create()?;
    let first = number("TIDEMILL_CRASH_SEED", 1)?;
    for seed in first..first + if is_soak() { 20 } else { 1 } {
        let (script, mosquitto) = (Script::generate(seed, traffic), site.mosquitto(MOSQUITTO).await?);
        let reference = run(&script, std::slice::from_ref(&mosquitto.endpoint)).await;
        let reference = reference.with_context(|| format!("Mosquitto, seed {seed}"))?;
        let mut clients = run(&script, brokers).await.with_context(|| format!("Tidemill, seed {seed}"))?;
        let pairs = clients.iter_mut().zip(&reference);
        try_join_all(pairs.map(|(client, reference)| client.catch_up(reference.received()))).await?;

        let of_client =
            |index: usize| differences(&script, index, &reference[index].inbox, &clients[index].inbox);
        let found: Vec<_> = (0..CLIENTS).flat_map(of_client).collect();
        let report = found[..found.len().min(REPORTED_DIFFERENCES_MAX)].join("\n");
        ensure!(found.is_empty(), "seed {seed}: {} differences\n{report}", found.len());
        println!(
            "{traffic:?}, seed {seed}: {} equal deliveries",
            clients.iter().map(Client::received).sum::<usize>()
        );
    }
    Ok(())
}

async fn compare_standalone(traffic: Traffic) -> Result<()> {
    let broker = Broker::with_json(json!({})).await?;
    compare(std::slice::from_ref(broker.mqtt()), traffic).await
}

#[tokio::test]
async fn pipelined_packets_have_the_same_effect_as_on_mosquitto() -> Result<()> {
    compare_standalone(Traffic::Pipelines).await
}

#[tokio::test]
async fn fast_and_slow_readers_receive_the_same_bursts_as_on_mosquitto() -> Result<()> {
    compare_standalone(Traffic::Bursts).await
}
