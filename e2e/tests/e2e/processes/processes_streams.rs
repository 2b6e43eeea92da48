//! Streams on three broker processes. One test, because the parts share a cluster and a store that take long to start.

use anyhow::{Result, ensure};
use futures::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_contract::streams::{Catalog, Stream};
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::OwnServer;
use tidemill_e2e::streams::{Delivered, Refused, StreamClient};
use tidemill_e2e::wait::{until, until_ok};

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_the_same_at_every_broker_through_changes_and_outages() {
    let (folder, server) = (tempfile::tempdir().unwrap(), OwnServer::start().await.unwrap());
    let files = [0, 1, 2].map(|number| folder.path().join(format!("streams-{number}.yaml")));
    let catalog = Catalog::default().changed_to(&[stream("wide", 6), stream("once", 1)], 1).unwrap();
    files.iter().for_each(|file| write(file, &catalog));
    let infrastructure = Infrastructure::of(vec![server.new_store(); 3]).unwrap();
    let with_file = |number: usize, config: &mut Config| config.streams_file = Some(files[number].clone());
    let cluster = Processes::start_with(&unique("streams"), infrastructure, with_file).await.unwrap();
    let mut scene = Scene { cluster, files, catalog };
    scene.cluster.wait_for_balance().await.unwrap();

    large_answers_and_long_polls_cross_brokers(&scene).await;
    let stopped = a_frozen_owner_that_wakes_stops_and_repeats_nothing(&mut scene).await;
    a_definition_reaches_all_members_and_a_joiner(&mut scene, stopped).await;
    a_deletion_holds_no_puback(&mut scene).await;
    nothing_is_acknowledged_or_lost_while_the_store_is_frozen(&scene, &server).await;
}

async fn large_answers_and_long_polls_cross_brokers(scene: &Scene) {
    let clients = scene.clients("wide");
    clients[0].wait_until_served().await.unwrap();
    // Each is larger than a frame between brokers, and together they are larger than an answer.
    let payload = |number: usize| format!("{number:03}").repeat(100_000);
    for number in 0..32 {
        let message = json!({ "topic": format!("wide/{number}"), "payload": payload(number) });
        clients[number % 3].send(&[message]).await.unwrap();
    }

    let all = clients[0].read("earliest", 32).await.unwrap();
    let first = clients[1].receive(json!({})).await.unwrap();
    assert!(first.more && (1..32).contains(&first.messages.len()), "{}", first.messages.len());
    let rest = clients[2].read(&first.last, 32 - first.messages.len()).await.unwrap();
    assert!(sorted_payloads(&all.messages).into_iter().eq((0..32).map(payload)));
    assert!(sorted_payloads(&[first.messages, rest.messages].concat()) == sorted_payloads(&all.messages));

    let polls = clients.iter().map(|client| client.receive(json!({ "last": all.last, "wait": "60s" })));
    let (answers, sent) = tokio::join!(join_all(polls), async {
        let nothing = clients[0].receive(json!({ "last": all.last, "wait": "300ms" })).await.unwrap();
        assert_eq!(nothing.messages, []);
        send(&clients[0], "wide", 0..1).await
    });
    answers.into_iter().for_each(|answer| assert_eq!(timestamps(&answer.unwrap().messages), sent));
}

/// Returns the number of the broker, which has ended.
async fn a_frozen_owner_that_wakes_stops_and_repeats_nothing(scene: &mut Scene) -> usize {
    let clients = scene.clients("once");
    let status = clients[0].wait_until_served().await.unwrap();
    let owner: usize =
        status["partitions"][0]["owner"].as_str().unwrap().rsplit('-').next().unwrap().parse().unwrap();
    let (former, other) = (&clients[owner], &clients[(owner + 1) % 3]);
    let take = |max: usize| json!({ "consumer": "c", "max": max, "wait": "20s" });
    let mut sent = send(former, "once", 0..20).await;
    let mut taken = former.receive(take(10)).await.unwrap().messages;

    scene.cluster.brokers[owner].signal(Signal::STOP).unwrap();
    // These lie in its sockets when it wakes, and as far as it knows ten messages are still free.
    let late = messages("once", 20..30);
    let (stale_take, stale_send, ()) = tokio::join!(former.receive(take(10)), former.send(&late), async {
        scene.cluster.wait_until_replaced(owner).await.unwrap();
        sent.extend(send(other, "once", 20..30).await);
        taken.extend(insist(|| other.receive(take(100))).await.messages);
        scene.cluster.brokers[owner].signal(Signal::CONT).unwrap();
    });
    scene.cluster.brokers[owner].wait_for_end(READY_LIMIT).await.unwrap();

    taken.extend(stale_take.unwrap_or_default().messages);
    assert!(sent.ends_with(&stale_send.unwrap_or_default()));
    sent.extend(send(other, "once", 30..31).await);
    taken.extend(insist(|| other.receive(take(100))).await.messages);
    assert_eq!(timestamps(&taken), sent);
    assert_eq!(timestamps(&other.read("earliest", sent.len()).await.unwrap().messages), sent);
    owner
}

async fn a_definition_reaches_all_members_and_a_joiner(scene: &mut Scene, joiner: usize) {
    let (informed, other) = ((joiner + 1) % 3, (joiner + 2) % 3);
    let clients = scene.clients("new");
    assert_eq!(Refused::status_of(&clients[other].status().await.unwrap_err()), Some(404));

    scene.define(informed, &[stream("new", 2)]);
    clients[informed].wait_until_served().await.unwrap();
    scene.publisher(other).await.publish("new/t", b"member", 1, false).await.unwrap();
    scene.cluster.brokers[joiner].restart().await.unwrap();
    scene.publisher(joiner).await.publish("new/t", b"joiner", 1, false).await.unwrap();

    assert_eq!(
        sorted_payloads(&clients[joiner].read("earliest", 2).await.unwrap().messages),
        ["joiner", "member"]
    );
    assert_eq!(clients[joiner].status().await.unwrap()["revision"], scene.catalog.revision);
}

async fn a_deletion_holds_no_puback(scene: &mut Scene) {
    let clients = scene.clients("new");
    let old = clients[0].read("earliest", 2).await.unwrap().last;
    let mut publishers = join_all([0, 1, 2].map(|broker| scene.publisher(broker))).await;

    scene.define(0, &[]);
    let publishing = publishers.iter_mut().zip(&clients).map(async |(publisher, client)| {
        let mut after_deletion = 0;
        while after_deletion < 50 {
            assert!(publisher.try_publish("new/t").await.unwrap() < 0x80);
            let status = client.status().await.err().and_then(|error| Refused::status_of(&error));
            after_deletion += u32::from(status == Some(404));
        }
    });
    tokio::time::timeout(READY_LIMIT, join_all(publishing)).await.expect("every broker forgets the stream");

    scene.define(1, &[stream("new", 2)]);
    clients[2].wait_until_served().await.unwrap();
    let sent = send(&clients[0], "new", 0..1).await;
    assert_eq!(timestamps(&clients[2].read("earliest", 1).await.unwrap().messages), sent);
    insist(|| async {
        let answer = clients[2].receive(json!({ "last": old })).await;
        ensure!(answer.as_ref().err().and_then(Refused::status_of) == Some(400), "an old token: {answer:?}");
        Ok(())
    })
    .await;
}

async fn nothing_is_acknowledged_or_lost_while_the_store_is_frozen(scene: &Scene, server: &OwnServer) {
    let clients = scene.clients("wide");
    let start = clients[0].read("latest", 0).await.unwrap().last;
    let mut sent = send(&clients[0], "wide", 10..20).await;

    server.freeze().unwrap();
    let batch = messages("wide", 20..30);
    let outage = Duration::from_secs(3);
    let (answer, marked) = tokio::join!(
        tokio::time::timeout(outage, clients[1].send(&batch)),
        tokio::time::timeout(outage, clients[2].receive(json!({ "consumer": "c", "last": start }))),
    );
    server.thaw().unwrap();

    assert!(!matches!(answer, Ok(Ok(_))), "acknowledged without the store");
    assert!(!matches!(marked, Ok(Ok(taken)) if !taken.messages.is_empty()), "delivered without a mark");
    sent.extend(send(&clients[2], "wide", 20..40).await);
    for client in &clients {
        let read = timestamps(&client.read(&start, sent.len()).await.unwrap().messages);
        assert_eq!((read.len(), BTreeSet::from_iter(&read)), (sent.len(), BTreeSet::from_iter(&sent)));
    }
}

struct Scene {
    cluster: Processes,
    /// The `streamsFile` of each broker.
    files: [PathBuf; 3],
    catalog: Catalog,
}

impl Scene {
    fn clients(&self, stream: &str) -> [StreamClient; 3] {
        [0, 1, 2].map(|number| StreamClient::new(self.cluster.brokers[number].admin(), stream))
    }

    async fn publisher(&self, broker: usize) -> RawClient {
        let client_id = unique("publisher");
        insist(|| RawClient::log_in(self.cluster.brokers[broker].mqtt(), &client_id, None)).await
    }

    /// Writes the file of one broker, with `more` beside the streams of the start.
    fn define(&mut self, broker: usize, more: &[Stream]) {
        let wanted = [&[stream("wide", 6), stream("once", 1)], more].concat();
        self.catalog = self.catalog.changed_to(&wanted, 0).unwrap();
        write(&self.files[broker], &self.catalog);
    }
}

fn stream(name: &str, partitions: u16) -> Stream {
    let filters = [format!("{name}/#")];
    serde_json::from_value(
        json!({ "name": name, "filters": filters, "partitions": partitions, "deliveries": 1 }),
    )
    .unwrap()
}

/// Replaces the file as a whole, because the broker may read it at any moment.
fn write(file: &Path, catalog: &Catalog) {
    let next = file.with_extension("next");
    std::fs::write(&next, serde_saphyr::to_string(catalog).unwrap()).unwrap();
    std::fs::rename(next, file).unwrap();
}

fn messages(stream: &str, numbers: Range<usize>) -> Vec<Value> {
    let message = |text: String| json!({ "topic": format!("{stream}/{text}"), "payload": text, "idempotencyKey": text });
    numbers.map(|number| message(number.to_string())).collect()
}

/// Repeats the request until the answer has timestamps.
async fn send(client: &StreamClient, stream: &str, numbers: Range<usize>) -> Vec<String> {
    let messages = messages(stream, numbers);
    let stamped = || async { Ok(Some(client.send(&messages).await?).filter(|all| !all.is_empty())) };
    until("timestamps", READY_LIMIT, stamped).await.unwrap()
}

async fn insist<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> T {
    until_ok("an answer", READY_LIMIT, async || call().await).await.unwrap()
}

fn timestamps(messages: &[Delivered]) -> Vec<String> {
    messages.iter().map(|message| message.timestamp.clone()).collect()
}

fn sorted_payloads(messages: &[Delivered]) -> Vec<&str> {
    let mut payloads: Vec<_> = messages.iter().map(|message| message.payload.as_str()).collect();
    payloads.sort_unstable();
    payloads
}
