//! The cost of a stream message while many clients wait with different filters. The short form counts reads. The soak
//! form also compares CPU time and disk writes.

use futures::{StreamExt, stream};
use serde_json::json;
use std::time::Instant;
use tidemill_e2e::broker::{Broker, READY_LIMIT, free_port};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::usage::{raise_descriptor_limit, written_bytes};
use tidemill_e2e::wait::until_true;
use tidemill_e2e::wire::Will;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Reader,
    Consumer,
    Session,
}

struct Scene {
    polls: JoinSet<()>,
    /// The topics that the long polls receive.
    polled: (mpsc::Sender<String>, mpsc::Receiver<String>),
    sessions: Vec<RawClient>,
    client: StreamClient,
    broker: Broker,
}

impl Scene {
    async fn start() -> Self {
        raise_descriptor_limit().unwrap();
        let port = free_port().unwrap();
        let config = json!({
            "streams": [{"name": "s", "filters": ["s/#"]}],
            "listeners": [
                {"name": "m", "protocol": "mqtt", "address": "127.0.0.1:0"},
                {"name": "h", "protocol": "http", "address": format!("127.0.0.1:{port}")},
            ],
        });
        let broker = Broker::with_json(config).await.unwrap();
        let client = StreamClient::new(&Endpoint::new("127.0.0.1", port), "s");
        Self { polls: JoinSet::new(), polled: mpsc::channel(1), sessions: Vec::new(), client, broker }
    }

    async fn with_waiting(kind: Kind, clients: usize) -> Self {
        let mut scene = Self::start().await;
        if kind == Kind::Session {
            scene.connect_sessions(clients, 1).await;
        } else {
            for number in 0..clients {
                scene.polls.spawn(poll(scene.client.clone(), kind, number, scene.polled.0.clone()));
                if number % 500 == 499 {
                    scene.wait_for_reads(2 * number).await;
                }
            }
        }
        // Each client reads twice before it waits.
        scene.wait_for_reads(2 * clients).await;
        scene
    }

    async fn connect_sessions(&mut self, count: usize, subscriptions: usize) {
        let endpoint = self.broker.mqtt();
        // This kind of connection has no keep-alive.
        let will = Will { topic: "will", qos: 0, retain: false, delay_secs: 0 };
        let connect = |number: usize| async move {
            let (mut session, _) =
                RawClient::connect_with_will(endpoint, &format!("c{number}"), false, will).await.unwrap();
            for room in 0..subscriptions {
                assert_eq!(session.subscribe(&format!("$stream/s/s/{number}/{room}/#"), 1).await.unwrap(), 1);
            }
            session
        };
        self.sessions = stream::iter(0..count).map(connect).buffered(200).collect().await;
    }

    async fn reads(&self) -> f64 {
        self.broker.metric(r#"tidemill_stream_reads_total{stream="s"}"#).await.unwrap()
    }

    async fn wait_for_reads(&self, count: usize) {
        let reached = async || Ok(self.reads().await >= count as f64);
        until_true("waiting clients", READY_LIMIT, reached).await.unwrap();
    }

    async fn totals(&self) -> [f64; 3] {
        let written = written_bytes(self.broker.process_id().unwrap()).unwrap();
        [self.reads().await, self.broker.cpu_micros().unwrap(), written]
    }

    /// Sends one message to each of the first clients. Returns reads, CPU µs and written bytes per message.
    async fn measure(&mut self, messages: usize) -> [f64; 3] {
        let before = self.totals().await;
        for number in 0..messages {
            let topic = format!("s/{number}/0");
            self.client.send(&[json!({"topic": topic, "payload": "hello"})]).await.unwrap();
            let received = match self.sessions.get_mut(number) {
                Some(session) => {
                    let delivery = session.next_delivery().await.unwrap();
                    session.round_trip().await.unwrap();
                    delivery.topic
                }
                None => tokio::time::timeout(READY_LIMIT, self.polled.1.recv()).await.unwrap().unwrap(),
            };
            assert_eq!(received, topic);
        }
        assert!(self.polls.try_join_next().is_none(), "a long poll failed");
        let after = self.totals().await;
        [0, 1, 2].map(|index| (after[index] - before[index]) / messages as f64)
    }

    fn report(&self, name: &str, [reads, cpu, bytes]: [f64; 3]) {
        let mib = self.broker.resident_bytes().unwrap() / f64::from(1 << 20);
        println!(
            "{name}: {reads:.1} reads, {cpu:.0} µs of CPU and {bytes:.0} bytes per message; {mib:.0} MiB"
        );
        assert!(reads <= 5.0, "{name}: {reads} reads per message");
    }
}

async fn poll(client: StreamClient, kind: Kind, number: usize, topics: mpsc::Sender<String>) {
    let consumer = (kind == Kind::Consumer).then(|| number.to_string());
    let mut request = json!({"consumer": consumer, "filter": format!("s/{number}/#"), "wait": "60s"});
    loop {
        let received = client.receive(request.clone()).await.unwrap();
        request["last"] = received.last.into();
        for message in received.messages {
            if let Some(consumer) = &consumer {
                client.ack(consumer, &[&message.id]).await.unwrap();
            }
            topics.send(message.topic).await.unwrap();
        }
    }
}

/// One test, because the parts together would exceed the limit of open files.
#[tokio::test(flavor = "multi_thread")]
async fn the_cost_of_a_message_does_not_grow_with_waiting_clients() {
    let (sizes, rounds) = if is_soak() { (vec![100, 10_000], 5) } else { (vec![30], 1) };
    for kind in [Kind::Reader, Kind::Consumer, Kind::Session] {
        let mut scenes = Vec::new();
        for clients in &sizes {
            scenes.push((Scene::with_waiting(kind, *clients).await, Vec::new()));
        }
        for _ in 0..rounds {
            for (scene, costs) in &mut scenes {
                costs.push(scene.measure(sizes[0]).await);
            }
        }
        let mut medians = Vec::new();
        for ((scene, mut costs), clients) in scenes.into_iter().zip(&sizes) {
            costs.sort_by(|one, other| one[1].total_cmp(&other[1]));
            scene.report(&format!("{kind:?}, {clients} clients"), costs[rounds / 2]);
            medians.push(costs[rounds / 2]);
        }
        if let [few, many] = medians[..] {
            assert!(few.iter().zip(many).all(|(few, many)| many <= 2.0 * few), "{kind:?}: {medians:?}");
        }
    }
    waiting_consumers_resume_after_a_crash(if is_soak() { 4_000 } else { 10 }).await;
}

async fn waiting_consumers_resume_after_a_crash(sessions: usize) {
    let (mut scene, consumers, messages) = (Scene::start().await, 25 * sessions, sessions.min(500));
    scene.connect_sessions(sessions, 25).await;
    scene.wait_for_reads(2 * consumers).await;
    scene.client.send(&[json!({"topic": "s/unrelated", "payload": ""})]).await.unwrap();

    scene.broker.kill().await.unwrap();
    let began = Instant::now();
    scene.broker.restart().await.unwrap();
    let admin = StreamClient::new(scene.broker.admin(), "s");
    admin.wait_until_served().await.unwrap();
    assert_eq!(admin.total("consumers").await.unwrap(), consumers as u64);
    println!("{consumers} consumers: served {:.1?} after the start", began.elapsed());
    scene.connect_sessions(sessions, 0).await;
    scene.wait_for_reads(consumers).await;

    // A session that resumes can read twice, so the first round is not counted.
    scene.measure(messages).await;
    let cost = scene.measure(messages).await;
    scene.report(&format!("{consumers} consumers"), cost);
}
