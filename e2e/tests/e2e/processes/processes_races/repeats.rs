//! QoS 2 publishers give up on their brokers because the store is frozen, and repeat at others. Nobody dies, so the first
//! attempts go on, too.

use super::{connect, number};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::OwnServer;
use tidemill_e2e::wait::until_ok;
use tidemill_e2e::wire::Publish;
use tokio::sync::watch;

/// Enough that a freeze finds some at each step of their exchange.
const PUBLISHERS: usize = 24;
/// Longer than a broker waits for an append before it closes the connection.
const PATIENCE: Duration = Duration::from_secs(6);
/// The last message of each publisher.
const END: u32 = u32::MAX;

/// The messages of each topic, in order.
type Messages = BTreeMap<String, Vec<u32>>;

#[tokio::test(flavor = "multi_thread")]
async fn a_qos_2_publish_that_is_repeated_at_another_broker_while_the_store_is_frozen_arrives_once() {
    let server = OwnServer::start().await.unwrap();
    let infrastructure = Infrastructure::of(vec![server.new_store(); 3]).unwrap();
    let cluster = Processes::start_in(&unique("repeats"), infrastructure).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    let endpoints = cluster.endpoints();
    let (mut away, _) = RawClient::connect(&endpoints[0], 4, "away", false).await.unwrap();
    let mut live = connect(&endpoints[1], "live").await;
    for subscriber in [&mut away, &mut live] {
        assert_eq!(subscriber.subscribe("once/#", 2).await.unwrap(), 2);
    }
    away.disconnect().await.unwrap();

    let progress = watch::Sender::default();
    let publishers = try_join_all((0..PUBLISHERS).map(|number| publish(number, &endpoints, &progress)));
    let (sent, from_memory, ()) =
        tokio::try_join!(publishers, read(live), freeze(&server, &progress)).unwrap();

    let (back, _) = RawClient::connect(&endpoints[2], 4, "away", false).await.unwrap();
    let from_log = read(back).await.unwrap();
    for (topic, sent) in sent {
        assert_eq!(from_log[&topic], sent, "{topic} for the persistent session");
        assert_eq!(from_memory[&topic], sent, "{topic} for the clean session");
    }
    for broker in &cluster.brokers {
        assert!(broker.status().await.unwrap().ready);
    }
}

/// Of all publishers together.
#[derive(Debug, Default)]
struct Progress {
    completed: usize,
    /// Publishers that have left a broker in the middle of their present exchange.
    moving: usize,
    /// Messages whose PUBLISH was sent again.
    repeated: usize,
    is_over: bool,
}

/// Freezes the store until every publisher has left its broker. A freeze counts if it made one of them repeat a PUBLISH.
async fn freeze(server: &OwnServer, progress: &watch::Sender<Progress>) -> Result<()> {
    let wait_for = async |wanted: &dyn Fn(&Progress) -> bool| {
        let mut changes = progress.subscribe();
        let reached = tokio::time::timeout(READY_LIMIT, changes.wait_for(wanted)).await.map(drop);
        reached.with_context(|| format!("stuck at {:?}", *progress.borrow()))
    };
    let mut left = if is_soak() { 10 } else { 1 };
    for _ in 0..5 * left {
        let goal = progress.borrow().completed + 5 * PUBLISHERS;
        wait_for(&|now| now.completed >= goal).await?;
        let repeated = progress.borrow().repeated;
        server.freeze()?;
        wait_for(&|now| now.moving == PUBLISHERS).await?;
        server.thaw()?;
        wait_for(&|now| now.moving == 0).await?;
        left -= usize::from(progress.borrow().repeated > repeated);
        if left == 0 {
            println!("{:?}", *progress.borrow());
            progress.send_modify(|now| now.is_over = true);
            return Ok(());
        }
    }
    anyhow::bail!("too few freezes made a publisher repeat")
}

/// Publishes one message at a time until the test is over. Returns its topic and what it has published.
async fn publish(
    number: usize,
    endpoints: &[Endpoint],
    progress: &watch::Sender<Progress>,
) -> Result<(String, Vec<u32>)> {
    let (client_id, topic) = (format!("publisher-{number}"), format!("once/{number}"));
    let mut brokers = endpoints.iter().cycle().skip(number);
    let mut connect_to_next = async || {
        let endpoint = brokers.next().context("a broker")?;
        let connect = async || RawClient::connect(endpoint, 4, &client_id, false).await;
        let (mut client, _) = until_ok(&client_id, READY_LIMIT, connect).await?;
        client.set_patience(PATIENCE);
        anyhow::Ok(client)
    };
    let mut client = connect_to_next().await?;
    let mut sent = Vec::new();
    while sent.last() != Some(&END) {
        let value = if progress.borrow().is_over { END } else { u32::try_from(sent.len())? };
        // Always the same packet id, so a broker that remembers it for too long loses the next message.
        let mut publish = Publish { topic: &topic, qos: 2, retain: false, dup: false, packet_id: 1 };
        let (mut is_received, mut moves) = (false, 0);
        loop {
            is_received = is_received || client.send(publish, &value.to_be_bytes()).await.is_ok();
            if is_received && client.release(publish.packet_id).await.is_ok() {
                break;
            }
            publish.dup |= !is_received;
            moves += 1;
            ensure!(moves < 20, "no broker completes message {value} of {client_id}");
            progress.send_modify(|now| now.moving += usize::from(moves == 1));
            drop(client);
            client = connect_to_next().await?;
        }
        sent.push(value);
        progress.send_modify(|now| {
            now.completed += 1;
            now.moving -= usize::from(moves > 0);
            now.repeated += usize::from(publish.dup);
        });
    }
    Ok((topic, sent))
}

/// Reads up to the last message of every publisher.
async fn read(mut subscriber: RawClient) -> Result<Messages> {
    subscriber.set_patience(READY_LIMIT);
    let mut got = Messages::new();
    while got.values().filter(|values| values.contains(&END)).count() < PUBLISHERS {
        let message = subscriber.next_delivery().await.with_context(|| format!("after {got:?}"))?;
        got.entry(message.topic.clone()).or_default().push(number(&message));
    }
    Ok(got)
}
