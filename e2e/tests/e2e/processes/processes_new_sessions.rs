//! Sessions that begin while their partition group moves to another broker.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::convert::Infallible;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tokio::sync::watch;

const CLIENTS: usize = 18;

/// A clean connection ends without DISCONNECT. A persistent session with the same client ID then receives a message.
async fn use_new_session(id: &str, subscriber_at: &Endpoint, publisher: &mut RawClient) -> Result<()> {
    RawClient::connect(subscriber_at, 4, id, true).await.context("clean CONNECT")?;
    let (_, is_present) = RawClient::connect(subscriber_at, 4, id, false).await.context("CONNECT")?;
    // Many clients do not subscribe if the flag is set.
    ensure!(!is_present, "CONNACK reports a present session");
    let (mut subscriber, is_present) =
        RawClient::connect(subscriber_at, 4, id, false).await.context("reconnect")?;
    ensure!(is_present, "CONNACK reports no session after a reconnect");
    ensure!(subscriber.subscribe(id, 1).await.context("SUBSCRIBE")? == 1, "the subscription was rejected");
    publisher.publish(id, b"first", 1, false).await.context("PUBLISH")?;
    ensure!(subscriber.next_delivery().await.context("delivery")?.topic == id, "another message arrived");
    Ok(())
}

async fn run_client(
    number: usize,
    brokers: &[Endpoint],
    rounds: &watch::Sender<Vec<u32>>,
) -> Result<Infallible> {
    let at = |index: usize| &brokers[index % brokers.len()];
    let name = format!("publisher-{number}");
    let (mut publisher, _) = RawClient::connect(at(number / brokers.len()), 4, &name, true).await?;
    loop {
        let id = format!("session-{number}-{}", rounds.borrow()[number]);
        use_new_session(&id, at(number), &mut publisher).await.context(id)?;
        rounds.send_modify(|rounds| rounds[number] += 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_new_session_receives_its_first_message() {
    // Rebalancing would close clients.
    let mut cluster =
        Processes::configured("new", 3, |config| config.drain.rebalance = Some(false)).await.unwrap();
    let (brokers, rounds) = (cluster.endpoints(), watch::Sender::new(vec![0; CLIENTS]));
    let clients = try_join_all((0..CLIENTS).map(|number| run_client(number, &brokers[..2], &rounds)));
    let every_client_continues = async || {
        let before = rounds.borrow().clone();
        let has_continued = |now: &Vec<u32>| now.iter().zip(&before).all(|(now, before)| *now > before + 2);
        rounds.subscribe().wait_for(has_continued).await.unwrap();
    };
    let handovers = async {
        cluster.wait_for_balance().await.unwrap();
        for _ in 0..if tidemill_e2e::environment::is_soak() { 10 } else { 1 } {
            every_client_continues().await;
            cluster.brokers[2].terminate().await.unwrap();
            every_client_continues().await;
            cluster.brokers[2].restart().await.unwrap();
            cluster.wait_for_balance().await.unwrap();
        }
        every_client_continues().await;
    };

    let failure = tokio::select! {
        () = handovers => None,
        ended = clients => ended.err(),
    };

    assert!(failure.is_none(), "{failure:?}\n{}", cluster.warnings());
}
