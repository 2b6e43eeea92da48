//! Upgrades from earlier releases and rollbacks to them, with real builds of those releases. Only `make soak` runs this
//! file. Each test has the commit of its release in its name.

mod bridges;
mod subscriptions;

use crate::processes::processes_bans::{ban, expect_banned};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tidemill_contract::config::Config;
use tidemill_contract::names::ENV_ALLOW_ROLLBACK;
use tidemill_contract::streams::{Catalog, Stream};
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::broker::{Broker, READY_LIMIT, get, request};
use tidemill_e2e::environment::{binary, kafka, released_binaries};
use tidemill_e2e::outage::{self, Cluster, Fault, Setup};
use tidemill_e2e::processes::{Processes, Surroundings, client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::{Refused, StreamClient};
use tidemill_e2e::wait::until;

const ROOMS: usize = 48;

fn released(commit: &str) -> PathBuf {
    released_binaries(commit).unwrap().join("tidemill-broker")
}

fn current() -> PathBuf {
    binary("tidemill-broker").unwrap()
}

async fn replace(broker: &mut Broker, program: &Path, allow_rollback: bool) {
    broker.terminate().await.unwrap();
    broker.set_program(program);
    broker.set_variable(ENV_ALLOW_ROLLBACK, &allow_rollback.to_string());
    broker.restart().await.unwrap();
}

/// Waits until the broker writes `format`, and gives these reasons for it.
async fn expect_format(broker: &Broker, format: u16, waiting_for: &[&str]) {
    let matches = || async {
        let status = broker.status().await?.storage_format.unwrap();
        let has_reasons = status.waiting_for.len() == waiting_for.len()
            && status.waiting_for.iter().zip(waiting_for).all(|(reason, part)| reason.contains(part));
        anyhow::ensure!(status.active == format && has_reasons, "{status:?}");
        Ok(Some(()))
    };
    until("the storage format", READY_LIMIT, matches).await.unwrap();
}

/// Starts the broker of `commit` on a store that has switched, and checks that it exits with the documented message.
async fn expect_rejection(broker: &mut Broker, commit: &str, message: &str) {
    let logged = broker.log().unwrap().len();
    broker.set_program(&released(commit));
    broker.relaunch().unwrap();
    assert!(!broker.wait_for_end(READY_LIMIT).await.unwrap().success());
    let log = broker.log().unwrap().split_off(logged);
    assert!(log.contains(message), "{log}");
    assert!(include_str!("../../../../../docs/upgrades.md").contains(message));
    broker.set_program(&current());
}

async fn queue_message(broker: &Broker, payload: &[u8]) {
    let (mut reader, _) = RawClient::connect(broker.mqtt(), 4, "reader", false).await.unwrap();
    reader.subscribe("kept", 1).await.unwrap();
    reader.disconnect().await.unwrap();
    let (mut writer, _) = RawClient::connect(broker.mqtt(), 4, "writer", true).await.unwrap();
    writer.publish("kept", payload, 1, false).await.unwrap();
}

async fn expect_message(broker: &Broker, payload: &[u8]) {
    let connect = || async { RawClient::connect(broker.mqtt(), 4, "reader", false).await.map(Some) };
    let (mut reader, _) = until("a connection", READY_LIMIT, connect).await.unwrap();
    assert_eq!(reader.next_delivery().await.unwrap().payload, payload);
    reader.disconnect().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_can_be_rolled_back_to_d4fde9e_until_it_has_started_without_allow_rollback() {
    let folder = tempfile::tempdir().unwrap();
    let mut broker =
        Broker::spawn_program(&released("d4fde9e"), folder.path(), Config::default(), &[]).unwrap();
    broker.wait_until_ready().await.unwrap();

    replace(&mut broker, &current(), true).await;
    expect_format(&broker, 1, &["allowRollback"]).await;
    queue_message(&broker, b"before the rollback").await;
    replace(&mut broker, &released("d4fde9e"), true).await;
    expect_message(&broker, b"before the rollback").await;

    replace(&mut broker, &current(), false).await;
    expect_format(&broker, 2, &[]).await;
    queue_message(&broker, b"after the switch").await;
    broker.terminate().await.unwrap();
    expect_rejection(&mut broker, "d4fde9e", "it has version 2, this program reads up to 1").await;

    broker.set_variable(ENV_ALLOW_ROLLBACK, "true");
    broker.restart().await.unwrap();
    expect_format(&broker, 2, &[]).await;
    expect_message(&broker, b"after the switch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_d4fde9e_rolls_forward_and_back_under_load_and_then_keeps_older_brokers_out() {
    let surroundings = Surroundings::on(vec![kafka().unwrap(); 3]).unwrap();
    let mut cluster =
        Processes::start_program(&released("d4fde9e"), &unique("upgrade"), surroundings, |_, _| {})
            .await
            .unwrap();
    let load = Load { name: "upgrade".into(), publishers: 4, pause: Duration::from_millis(20) };
    let audit = Audit::start(cluster.endpoints(), load).await.unwrap();

    for (program, allow_rollback) in [(current(), true), (released("d4fde9e"), true), (current(), false)] {
        for number in 0..3 {
            replace(&mut cluster.brokers[number], &program, allow_rollback).await;
            audit.wait_for_progress(50, READY_LIMIT).await.unwrap();
            if program == current() && (allow_rollback, number) == (true, 2) {
                expect_format(&cluster.brokers[0], 1, &["allowRollback"; 3]).await;
            } else if (allow_rollback, number) == (false, 1) {
                expect_format(&cluster.brokers[0], 1, &["-2 runs an older release"]).await;
            }
        }
    }
    for broker in &cluster.brokers {
        expect_format(broker, 3, &[]).await;
    }
    cluster.brokers[2].terminate().await.unwrap();
    expect_rejection(&mut cluster.brokers[2], "d4fde9e", "membership has ended: Expired").await;
    cluster.brokers[2].restart().await.unwrap();
    let verdict = audit.finish(Duration::from_secs(40)).await.unwrap();
    assert_eq!((verdict.lost, verdict.reordered), (vec![], vec![]));

    queue_message(&cluster.brokers[0], b"after the switch").await;
    for broker in &mut cluster.brokers {
        broker.terminate().await.unwrap();
    }
    expect_rejection(&mut cluster.brokers[0], "d4fde9e", "was written for 0 partitions instead of").await;

    // The leases are empty now, so only the store knows the format.
    cluster.brokers[0].set_variable(ENV_ALLOW_ROLLBACK, "true");
    cluster.brokers[0].restart().await.unwrap();
    expect_format(&cluster.brokers[0], 3, &[]).await;
    expect_message(&cluster.brokers[0], b"after the switch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_of_77a21fb_is_upgraded_and_rolled_back() {
    let (directory, released) = (tempfile::tempdir().unwrap(), released("77a21fb"));
    let mut broker = Broker::spawn_program(&released, directory.path(), Config::default(), &[]).unwrap();
    broker.wait_until_ready().await.unwrap();

    for (step, (program, allow_rollback)) in
        (0..).zip([(current(), true), (released, true), (current(), false)])
    {
        queue_message(&broker, &[step]).await;
        replace(&mut broker, &program, allow_rollback).await;
        expect_format(&broker, 2, &[]).await;
        expect_message(&broker, &[step]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_77a21fb_rolls_forward_and_back_under_load() {
    let (surroundings, released) =
        (Surroundings::on(vec![kafka().unwrap(); 3]).unwrap(), released("77a21fb"));
    let mut cluster =
        Processes::start_program(&released, &unique("upgrade"), surroundings, |_, _| {}).await.unwrap();
    expect_format(&cluster.brokers[0], 2, &[]).await;
    ban(cluster.brokers[0].admin(), "banned").await;
    let load = Load { name: "upgrade".into(), publishers: 4, pause: Duration::from_millis(20) };
    let audit = Audit::start(cluster.endpoints(), load).await.unwrap();

    for (program, allow_rollback) in [(current(), true), (released, true), (current(), false)] {
        for broker in &mut cluster.brokers {
            replace(broker, &program, allow_rollback).await;
            audit.wait_for_progress(50, READY_LIMIT).await.unwrap();
            if allow_rollback {
                assert_eq!(broker.status().await.unwrap().storage_format.unwrap().active, 2);
            }
            expect_banned(broker.mqtt(), "banned").await;
        }
    }
    for broker in &cluster.brokers {
        expect_format(broker, 3, &[]).await;
    }
    cluster.brokers[2].terminate().await.unwrap();
    expect_rejection(&mut cluster.brokers[2], "77a21fb", "membership ended: Expired").await;
    cluster.brokers[2].restart().await.unwrap();

    let verdict = audit.finish(Duration::from_secs(40)).await.unwrap();
    assert_eq!((verdict.lost, verdict.reordered), (vec![], vec![]));

    queue_message(&cluster.brokers[0], b"after the switch").await;
    for broker in &mut cluster.brokers {
        broker.terminate().await.unwrap();
    }
    expect_rejection(&mut cluster.brokers[0], "77a21fb", "has storage format 3").await;
    cluster.brokers[0].restart().await.unwrap();
    expect_message(&cluster.brokers[0], b"after the switch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_freezes_during_an_upgrade_from_d4fde9e_or_a_rollback_is_replaced() -> anyhow::Result<()>
{
    freeze_during_rollouts("d4fde9e").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_freezes_during_an_upgrade_from_77a21fb_or_a_rollback_is_replaced() -> anyhow::Result<()>
{
    freeze_during_rollouts("77a21fb").await
}

/// In each direction, the first replaced broker is frozen while the two others still run the other release.
async fn freeze_during_rollouts(commit: &str) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(Setup { program: Some(released(commit)), ..Setup::default() }).await?;

    for (direction, program) in [("an upgrade", current()), ("a rollback", released(commit))] {
        cluster.recover().await?;
        let load = outage::Load::start(cluster.processes.endpoints()).await?;
        roll(&mut cluster, 2, &program).await?;
        cluster.processes.wait_for_balance().await?;

        let frozen = Instant::now();
        cluster.inject(Fault::Frozen(2)).await?;
        // The deadline is shorter than the hold limit, which must not delay the failover.
        cluster.processes.wait_until_replaced(2).await?;
        let reaction =
            format!("Its partition groups have new owners after {:.1} s", frozen.elapsed().as_secs_f64());
        cluster.inject(Fault::Killed(2)).await?;
        cluster.restart(2)?;
        cluster.processes.wait_until_ready().await?;
        for number in [1, 0] {
            load.wait_for_flow().await?;
            roll(&mut cluster, number, &program).await?;
        }

        let fault = format!("Broker 2 is frozen during {direction}");
        load.finish().await?.conclude(&fault, &reaction, |_, _| true)?;
    }
    Ok(())
}

/// Replaces one broker and keeps the rollback possible.
async fn roll(cluster: &mut Cluster, number: usize, program: &Path) -> anyhow::Result<()> {
    let broker = &mut cluster.processes.brokers[number];
    broker.terminate().await?;
    broker.set_program(program);
    broker.set_variable(ENV_ALLOW_ROLLBACK, "true");
    cluster.restart(number)?;
    cluster.processes.wait_until_ready().await
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_of_d4fde9e_share_sessions_admin_requests_and_streams_with_a_current_broker() {
    run_mixed_cluster("d4fde9e", async |client| {
        for (method, path, body) in
            [("POST", "/history", "{}"), ("GET", "/consumers", ""), ("POST", "/purge", "")]
        {
            let refused: Refused = client.call(method, path, body).await.unwrap_err().downcast().unwrap();
            assert!(refused.status == 503 && refused.problem.contains("release"), "{refused}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_of_77a21fb_share_sessions_admin_requests_and_streams_with_a_current_broker() {
    run_mixed_cluster("77a21fb", async |client| {
        expect_history(client).await;
        let consumers = client.call("GET", "/consumers", "").await.unwrap();
        assert!(String::from_utf8_lossy(&consumers).contains("consumer-0"));
    })
    .await;
}

/// The member with the lower name dials. The current broker is in the middle, so it dials one released broker and
/// accepts the other.
async fn run_mixed_cluster(commit: &str, check_stream: impl AsyncFnOnce(&StreamClient)) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("streams.yaml");
    let stream = json!({ "name": "mixed", "filters": ["mixed/#"], "partitions": 8 });
    let stream: Stream = serde_json::from_value(stream).unwrap();
    let catalog = Catalog::default().changed_to(&[stream], 1).unwrap();
    std::fs::write(&file, serde_saphyr::to_string(&catalog).unwrap()).unwrap();
    let surroundings = Surroundings::on(vec![kafka().unwrap(); 3]).unwrap();
    let with_file = |_: usize, config: &mut Config| config.streams_file = Some(file.clone());
    let mut cluster =
        Processes::start_program(&released(commit), &unique("mixed"), surroundings, with_file).await.unwrap();

    replace(&mut cluster.brokers[1], &current(), true).await;
    cluster.wait_for_balance().await.unwrap();

    let mut client_ids = client_of_each_group("mixed");
    client_ids.sort();
    expect_sessions_to_move(&cluster.brokers, &client_ids).await;
    expect_admin_requests(&cluster.brokers, &client_ids).await;
    expect_stream_requests(&cluster.brokers).await;
    expect_waiting_readers(&cluster.brokers).await;
    let client = StreamClient::new(cluster.brokers[1].admin(), "mixed");
    check_stream(&client).await;
    for broker in &cluster.brokers {
        let log = broker.log().unwrap();
        for message in ["another release", "incompatible release", "protocol error"] {
            assert!(!log.contains(message), "{log}");
        }
    }

    for number in [0, 2] {
        replace(&mut cluster.brokers[number], &current(), false).await;
    }
    client.wait_until_served().await.unwrap();
    expect_history(&client).await;
}

async fn expect_history(client: &StreamClient) {
    let history = client.call("POST", "/history", r#"{"filter": "mixed/rooms/+"}"#).await.unwrap();
    let history: Value = serde_json::from_slice(&history).unwrap();
    assert_eq!(history["messages"].as_array().unwrap().len(), ROOMS);
}

/// A subscriber at each broker waits with a filter. The rooms are spread over the owners of both releases.
async fn expect_waiting_readers(brokers: &[Broker]) {
    let mut readers = Vec::new();
    for (number, broker) in brokers.iter().enumerate() {
        let (mut reader, _) =
            RawClient::connect(broker.mqtt(), 5, &format!("phone-{number}"), true).await.unwrap();
        assert_eq!(reader.subscribe("$stream/mixed/mixed/rooms/+", 1).await.unwrap(), 1);
        readers.push(reader);
    }
    let deliveries = async {
        for (room, broker) in (0..ROOMS).zip(brokers.iter().cycle()) {
            let topic = format!("mixed/rooms/{room}");
            let message = json!({ "topic": topic, "payload": topic });
            StreamClient::new(broker.admin(), "mixed").send(&[message]).await.unwrap();
            for reader in &mut readers {
                assert_eq!(reader.next_delivery().await.unwrap().payload, topic.as_bytes());
            }
        }
    };
    // A reader that is not notified needs up to 10 s for each message.
    tokio::time::timeout(Duration::from_secs(60), deliveries).await.unwrap();
}

/// Each session takes over its connection at every broker in turn, and receives a message from the next broker.
async fn expect_sessions_to_move(brokers: &[Broker], client_ids: &[String]) {
    for client_id in client_ids {
        let mut previous: Option<RawClient> = None;
        for (number, broker) in brokers.iter().enumerate() {
            let (mut client, is_present) =
                RawClient::connect(broker.mqtt(), 5, client_id, false).await.unwrap();
            assert_eq!(is_present, previous.is_some());
            if let Some(mut replaced) = previous.take() {
                let error = replaced.next_delivery().await.unwrap_err();
                assert_ne!(error.to_string(), "no message", "the replaced connection is still open");
            } else {
                assert_eq!(client.subscribe(client_id, 1).await.unwrap(), 1);
            }
            let (payload, next) = (number.to_string(), &brokers[(number + 1) % brokers.len()]);
            let (mut writer, _) = RawClient::connect(next.mqtt(), 5, "writer", true).await.unwrap();
            writer.publish(client_id, payload.as_bytes(), 1, false).await.unwrap();
            while client.next_delivery().await.unwrap().payload != payload.as_bytes() {}
            previous = Some(client);
        }
    }
}

/// Every broker lists the sessions of all owners, and deletes some of them.
async fn expect_admin_requests(brokers: &[Broker], client_ids: &[String]) {
    for broker in brokers {
        let (status, body) = get(broker.admin(), "/v1/sessions").await.unwrap();
        assert_eq!(status, 200, "{body}");
        let page: Value = serde_json::from_str(&body).unwrap();
        let sessions = page["sessions"].as_array().unwrap();
        let listed: Vec<_> = sessions.iter().map(|session| session["clientId"].as_str().unwrap()).collect();
        assert!(client_ids.iter().all(|client_id| listed.contains(&client_id.as_str())), "{body}");
    }
    for (client_id, broker) in client_ids.iter().zip(brokers.iter().cycle()) {
        let path = format!("/v1/sessions/{client_id}");
        assert_eq!(request(broker.admin(), "DELETE", &path).await.unwrap().0, 204);
        assert_eq!(get(brokers[1].admin(), &path).await.unwrap().0, 404);
    }
}

/// Every broker sends to, reads from and acknowledges at the owners of all stream partitions.
async fn expect_stream_requests(brokers: &[Broker]) {
    const MESSAGES: usize = 12;
    let clients: Vec<_> = brokers.iter().map(|broker| StreamClient::new(broker.admin(), "mixed")).collect();
    for client in &clients {
        client.wait_until_served().await.unwrap();
    }
    let mut sent = Vec::new();
    for (number, client) in (0..MESSAGES).zip(clients.iter().cycle()) {
        // A response with this payload has more than one chunk.
        let message = json!({ "topic": format!("mixed/{number}"), "payload": "x".repeat(300_000) });
        sent.extend(client.send(&[message]).await.unwrap());
    }
    sent.sort();
    assert_eq!(sent.len(), MESSAGES);

    for (number, client) in clients.iter().enumerate() {
        let read = client.read("earliest", MESSAGES).await.unwrap().messages;
        assert!(read.iter().all(|message| message.payload.len() == 300_000));
        let mut timestamps: Vec<_> = read.into_iter().map(|message| message.timestamp).collect();
        timestamps.sort();
        assert_eq!(timestamps, sent);

        let consumer = format!("consumer-{number}");
        let receive = json!({ "consumer": consumer, "last": "earliest", "wait": "20s" });
        let received = client.receive(receive).await.unwrap().messages;
        let ids: Vec<_> = received.iter().map(|message| message.id.as_str()).collect();
        assert!(!ids.is_empty());
        client.ack(&consumer, &ids).await.unwrap();
    }
}
