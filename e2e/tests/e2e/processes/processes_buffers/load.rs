//! A steady load from an MQTT client, a Kafka topic and Mosquitto. The outbound bridges also send the inbound messages.
//! No source sends a payload twice, so each duplicate in a target comes from a bridge.

use crate::client::Client;
use crate::kafka::kafka_bridges::fixture::{LIMIT, bridge_metric, buffered, exactly_once};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::message::Seen;
use anyhow::Result;
use futures::future::join_all;
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tidemill_core::packet::{QoS, Version};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{Server, Site};
use tidemill_e2e::stores::bridge_kafka;
use tidemill_e2e::wait::{until, until_true};

/// The pause after each message of a source.
const PAUSE: Duration = Duration::from_millis(10);

/// Each bridge with the counter that shows its progress. One broker runs each bridge.
pub(crate) const COUNTERS: [(&str, &str); 4] = [
    ("buffered", "sent_total"),
    ("exact", "sent_total"),
    ("inbound", "received_total"),
    ("mqtt", "sent_total"),
];

pub(crate) struct Load {
    buffered: Topic,
    exact: Topic,
    inbound: Topic,
    mosquitto: Server,
    site: Site,
    acknowledged: RefCell<BTreeSet<String>>,
}

impl Load {
    pub(crate) async fn new() -> Self {
        let topics = [(); 3].map(|()| Topic::missing(kafka().unwrap()));
        join_all(topics.iter().map(|topic| topic.create(1))).await;
        let ([buffered, exact, inbound], site) = (topics, Site::create().unwrap());
        let mosquitto = site.mosquitto("allow_anonymous true\nmax_queued_messages 1000000").await.unwrap();
        Self { buffered, exact, inbound, mosquitto, site, acknowledged: RefCell::default() }
    }

    pub(crate) fn bridges(&self) -> Vec<Value> {
        let mut bridges = vec![buffered("buffered", &self.buffered), exactly_once("exact", &self.exact)];
        bridges.iter_mut().for_each(|bridge| bridge["out"][0]["filter"] = "data".into());
        bridges.push(json!({
            "name": "inbound", "kafka": bridge_kafka().unwrap(),
            "in": [{"from": self.inbound.name, "topic": "data", "start": "earliest"}],
        }));
        bridges.push(json!({
            "name": "mqtt",
            "mqtt": {"url": format!("mqtt://127.0.0.1:{}", self.mosquitto.endpoint.port), "clientId": "site"},
            "out": [{"filter": "data", "topic": "up"}],
            "in": [{"filter": "down", "topic": "data"}],
        }));
        bridges
    }

    /// Runs the load until `faults` returns.
    pub(crate) async fn run(&self, cluster: &mut Processes, faults: impl AsyncFnOnce(&mut Processes)) {
        let (endpoints, remote) = (cluster.endpoints(), [self.mosquitto.endpoint.clone()]);
        // Mosquitto responds with Success only if the topic has a subscriber.
        let has_subscribed = || async {
            let (mut client, _) = RawClient::connect(&remote[0], 5, "probe", true).await?;
            let reason = client.try_publish("down").await?;
            client.disconnect().await?;
            Ok((reason == 0).then_some(()))
        };
        until("the subscription of the MQTT bridge", LIMIT, has_subscribed).await.unwrap();
        tokio::select! {
            () = self.publish("local", &endpoints, "data") => {}
            () = self.publish("remote", &remote, "down") => {}
            () = self.produce() => {}
            () = Box::pin(async { self.wait_for_progress(cluster).await; faults(cluster).await }) => {}
        }
    }

    /// After an error, the client continues with the next message on the next endpoint.
    async fn publish(&self, source: &str, endpoints: &[Endpoint], topic: &str) {
        let mut payloads = (0..u64::MAX).map(|number| format!("{source}-{number}"));
        for (attempt, endpoint) in endpoints.iter().cycle().enumerate() {
            let publishing = async {
                let (mut client, _) =
                    RawClient::connect(endpoint, 4, &format!("{source}-{attempt}"), true).await?;
                for payload in &mut payloads {
                    client.publish(topic, payload.as_bytes(), 1, false).await?;
                    self.acknowledged.borrow_mut().insert(payload);
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(())
            };
            let _: Result<()> = publishing.await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn produce(&self) {
        let producer: FutureProducer =
            self.inbound.client_config().set("enable.idempotence", "true").create().unwrap();
        for payload in (0..u64::MAX).map(|number| format!("kafka-{number}")) {
            producer
                .send(FutureRecord::to(&self.inbound.name).key("").payload(&payload), LIMIT)
                .await
                .unwrap();
            self.acknowledged.borrow_mut().insert(payload);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until each source and each bridge has handled more messages.
    pub(crate) async fn wait_for_progress(&self, cluster: &Processes) {
        let count =
            || self.acknowledged.borrow().iter().filter(|payload| payload.starts_with("local")).count();
        let before = count();
        until_true("acknowledgements", LIMIT, async || Ok(count() > before + 20)).await.unwrap();
        for counter in COUNTERS.into_iter().chain([("mqtt", "received_total")]) {
            next_active_broker(cluster, counter).await;
        }
    }

    pub(super) async fn subscribe_on_mosquitto(&self) -> Client {
        let address = self.mosquitto.endpoint.address();
        let mut client = Client::connect(address, Version::V5, "subscriber").await;
        client.subscribe(&[("up", QoS::AtMostOnce)]).await;
        client
    }

    pub(super) fn mosquitto_log(&self) -> String {
        std::fs::read_to_string(self.site.path(&format!("{}.log", self.mosquitto.endpoint.port))).unwrap()
    }

    pub(super) async fn assert_each_message_arrives_once(&self, subscriber: &mut Client) {
        let (mut expected, mut targets) = (self.acknowledged.take(), Vec::new());
        for (name, topic) in [("buffered", &self.buffered), ("exact", &self.exact)] {
            targets.push((name, topic.values_including(&expected).await));
        }
        // The MQTT bridge does not send its own inbound messages.
        expected.retain(|payload| !payload.starts_with("remote"));
        let mut values = Vec::new();
        while !expected.is_empty() {
            let payload = Seen::of(&subscriber.receive().await, Version::V5).payload;
            expected.remove(&payload);
            values.push(payload);
        }
        targets.push(("mqtt", values));
        for (name, values) in &mut targets {
            println!("bridge {name}: {} messages", values.len());
            let mut seen = BTreeSet::new();
            values.retain(|value| !seen.insert(value.clone()));
        }
        assert!(targets.iter().all(|(_, duplicates)| duplicates.is_empty()), "duplicates: {targets:?}");
    }
}

/// Waits until the counter of a bridge increases on a running broker. Returns the number of that broker.
pub(crate) async fn next_active_broker(cluster: &Processes, (bridge, counter): (&str, &str)) -> usize {
    // A broker that does not respond has the value NaN, for which each comparison is false.
    let read = || {
        join_all(
            cluster
                .brokers
                .iter()
                .map(async |broker| bridge_metric(broker, bridge, counter).await.unwrap_or(f64::NAN)),
        )
    };
    let before = read().await;
    let increased = || async { Ok(read().await.iter().zip(&before).position(|(now, before)| now > before)) };
    until(&format!("an increase of {counter} of bridge {bridge}"), LIMIT, increased).await.unwrap()
}
