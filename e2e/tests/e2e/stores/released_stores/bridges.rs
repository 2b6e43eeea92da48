//! Bridges that had transferred some messages when their targets became unavailable.
//!
//! - `buffered` sends to Kafka from a buffer with two partitions.
//! - `once` sends to Kafka with `exactlyOnce`.
//! - `inbound` reads two Kafka partitions.
//! - `remote` has a session on an MQTT broker.

use super::kafka_proxy;
use super::remote_broker::{RemoteBroker, SUBSCRIBE, UNSUBSCRIBE};
use super::site::Site;
use crate::client::{Client, connect};
use crate::http::request;
use crate::kafka::kafka_bridges::fixture::{LIMIT, is_idle};
use crate::kafka::kafka_bridges::inbound::source::{Source, next};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::processes::released_kafka::topics;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use tidemill_core::packet::{Connect, PublishPacket, PublishProperties, QoS, Version};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::wait::until;
use tidemill_testkit::relay::{LinkState, Relay};
use tidemill_testkit::released::scenario::{every_property, message, session};
use tidemill_testkit::released::write::{Released, STORED};

/// The environment that adds the user of the publisher.
pub(super) const USER: [(&str, &str); 2] = [("TIDEMILL_USER", "alice"), ("TIDEMILL_PASSWORD", "secret")];
/// The stored session of an MQTT bridge applies to one URL. No other test uses the ports from here to 20,000.
const FIRST_PORT: u16 = 19_700;
const SAVED: &str = "targets.json";
/// Only the released broker has an inbound route with this filter.
const REMOVED_FILTER: &str = "removed/#";

/// The state of the targets that a fixture depends on.
#[derive(Serialize, Deserialize)]
struct Saved {
    port: u16,
    /// The consumer group of the cursor, without its prefix.
    group: String,
    cursor: String,
}

pub(super) struct Targets {
    buffered: Topic,
    once: Topic,
    cursors: Topic,
    source: Source,
    proxy: Relay,
    remote: RemoteBroker,
}

impl Targets {
    pub(super) async fn create(fixture_number: u16) -> Self {
        Self::open(FIRST_PORT + fixture_number).await
    }

    pub(super) async fn restore(site: &Site) -> Self {
        let saved: Saved = serde_json::from_slice(&std::fs::read(site.path().join(SAVED)).unwrap()).unwrap();
        let targets = Self::open(saved.port).await;
        targets.write_read_records().await;
        targets.source.write(0..2, &["unread"]).await;

        let (consumer, offsets) = targets.cursor_client(&format!("{}{}", site.prefix(), saved.group));
        offsets.elements()[0].set_metadata(&saved.cursor);
        let commit = || async { Ok(Some(consumer.commit(&offsets, CommitMode::Sync)?)) };
        until("the commit of the cursor", LIMIT, commit).await.unwrap();
        targets
    }

    async fn open(port: u16) -> Self {
        let [buffered, once, cursors, mut source] = [(); 4].map(|()| Topic::missing(kafka().unwrap()));
        source.name = format!("{:x<1$}", source.name, kafka_proxy::TOPIC.len());
        tokio::join!(buffered.create(1), once.create(1), cursors.create(1), source.create(2));
        let ids = topics::admin().topic_ids(std::slice::from_ref(&source.name)).await.unwrap();
        let id = &ids[&source.name].as_ref().unwrap().0;
        let proxy = kafka_proxy::open(source.servers.parse().unwrap(), &source.name, id).await;
        Self {
            buffered,
            once,
            cursors,
            source: Source::of(source),
            proxy,
            remote: RemoteBroker::listen(port).await,
        }
    }

    pub(super) fn config(&self) -> Value {
        let kafka = json!({"bootstrapServers": self.proxy.address});
        let out = |topic: &str| json!([{"filter": "out/#", "topic": topic}]);
        // The consumer group is new, so only the stored positions prevent a replay.
        let inbound = json!({"from": kafka_proxy::TOPIC, "topic": "commands/${key}", "start": "earliest",
            "group": self.cursors.name});
        let mqtt = json!({"url": format!("mqtt://127.0.0.1:{}", self.remote.port), "clientId": "site"});
        json!({"auth": {"anonymous": true}, "bridges": [
            {"name": "remote", "mqtt": mqtt, "buffer": {"bytes": 1 << 22}, "out": out("${topic}")},
            {"name": "buffered", "kafka": kafka, "buffer": {"bytes": 1 << 22, "partitions": 2},
                "out": out(&self.buffered.name)},
            {"name": "once", "kafka": kafka, "buffer": {"bytes": 1 << 22, "partitions": 1},
                "exactlyOnce": {"cursorTopic": self.cursors.name}, "out": out(&self.once.name)},
            {"name": "inbound", "kafka": kafka, "in": [inbound]},
        ]})
    }

    pub(super) fn released_config(&self) -> Value {
        let mut config = self.config();
        config["bridges"][0]["in"] = json!([{"filter": REMOVED_FILTER, "topic": "${topic}"}]);
        config
    }

    /// Runs the scenario and kills the broker.
    pub(super) async fn write(mut self, broker: Released, fixture: &Path) {
        self.remote.wait_for(SUBSCRIBE, REMOVED_FILTER).await;
        wait_until_idle(broker.admin).await;
        let (mut device, _) = Client::connect_with(broker.mqtt, session(Version::V5, "device")).await;
        device.subscribe(&[("commands/#", QoS::AtLeastOnce)]).await;
        for _ in 0..self.write_read_records().await {
            next(&mut device).await;
        }
        device.leave().await;
        let mut publisher = connect_publisher(broker.mqtt).await;
        let sent = PublishPacket { retain: true, ..message("out/retained", "sent", QoS::AtLeastOnce) };
        publisher.publish_whole(sent, 1).await;
        tokio::join!(
            self.buffered.values_through("sent"),
            self.once.values_through("sent"),
            self.remote.messages_through("sent")
        );
        wait_until_idle(broker.admin).await;

        self.proxy.set(LinkState::Closed);
        self.remote.close().await;
        for message in unsent() {
            publisher.publish_whole(message, 1).await;
        }
        tokio::time::sleep(STORED).await;
        broker.kill().await;
        std::fs::write(fixture.join(SAVED), json!(self.read_state()).to_string()).unwrap();
    }

    /// Each bridge must continue at its position, without a lost or repeated message.
    pub(super) async fn find(&self, broker: &Broker) {
        let mqtt = broker.mqtt().address();
        self.remote.wait_for(UNSUBSCRIBE, REMOVED_FILTER).await;
        wait_until_idle(broker.admin().address()).await;
        connect_publisher(mqtt).await.publish_whole(message("out/new", "new", QoS::AtLeastOnce), 1).await;

        find_records(&self.buffered).await;
        find_records(&self.once).await;
        assert!(!broker.log().unwrap().contains("duplicates are possible"), "the cursor was not accepted");
        find_remote_messages(&self.remote).await;

        let (mut device, _) = Client::connect_with(mqtt, session(Version::V5, "device")).await;
        let received = [next(&mut device).await, next(&mut device).await];
        let mut received = received.map(|message| format!("{} {}", message.topic, message.payload));
        received.sort();
        assert_eq!(received, ["commands/0 unread", "commands/1 unread"]);
    }

    /// Produces the records that the released broker reads, and returns their number.
    async fn write_read_records(&self) -> usize {
        self.source.write(0..1, &["read"; 2]).await;
        self.source.write(1..2, &["read"; 3]).await;
        5
    }

    fn read_state(&self) -> Saved {
        let with_cursor = |name: String| {
            let group = name[name.find(".bridge.once.")?..].to_owned();
            let (consumer, offsets) = self.cursor_client(&name);
            let committed = consumer.committed_offsets(offsets, LIMIT).unwrap();
            let entry = committed.elements().pop().filter(|entry| entry.offset() != Offset::Invalid)?;
            Some(Saved { port: self.remote.port, group, cursor: entry.metadata().to_owned() })
        };
        self.cursors.consumer_groups().into_iter().find_map(with_cursor).unwrap()
    }

    /// A consumer of `group`, and the offset that has the cursor as its metadata.
    fn cursor_client(&self, group: &str) -> (BaseConsumer, TopicPartitionList) {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(&self.cursors.name, 0, Offset::Offset(0)).unwrap();
        (self.cursors.consumer_config().set("group.id", group).create().unwrap(), offsets)
    }
}

/// The messages that remain in each buffer.
fn unsent() -> [PublishPacket; 3] {
    let properties = Some(Box::new(PublishProperties {
        correlation_data: Some("request-1".into()),
        user_properties: vec![("unit".into(), "°C".into())],
        ..every_property()
    }));
    [
        PublishPacket { properties, retain: true, ..message("out/größe", "1", QoS::AtLeastOnce) },
        message("out/exactly-once", "2", QoS::ExactlyOnce),
        message("out/at-most-once", "3", QoS::AtMostOnce),
    ]
}

async fn find_records(topic: &Topic) {
    assert_eq!(topic.values_through("new").await, ["1", "2", "3", "new"]);
    let records = topic.records().await;
    for (record, message) in records.iter().zip(unsent()) {
        assert_eq!(
            ["mqtt-topic", "mqtt-qos", "mqtt-client-id", "mqtt-username"].map(|name| &*record.headers[name]),
            [&*message.topic, &(message.qos as u8).to_string(), "publisher", "alice"]
        );
    }
    assert_eq!(
        ["mqtt-retain", "mqtt-correlation-data", "unit"].map(|name| &*records[0].headers[name]),
        ["true", "request-1", "°C"]
    );
}

/// The bridge would also repeat the retained messages if it had lost the state of its session.
async fn find_remote_messages(remote: &RemoteBroker) {
    let mut found = remote.messages_through("new").await;
    found.pop();
    for message in &mut found {
        message.packet_id = None;
        let mut properties = message.properties.take().unwrap_or_default();
        properties.user_properties.retain(|(name, _)| name != "tidemill-hops");
        // The remaining time depends on the date.
        properties.message_expiry_secs = properties.message_expiry_secs.and(Some(u32::MAX));
        message.properties = (*properties != PublishProperties::default()).then_some(properties);
    }
    assert_eq!(found, unsent().map(|sent| PublishPacket { qos: sent.qos.min(QoS::AtLeastOnce), ..sent }));
}

async fn connect_publisher(mqtt: SocketAddr) -> Client {
    let (user_name, password) = (Some(USER[0].1.into()), Some(USER[1].1.into()));
    Client::connect_with(mqtt, Connect { user_name, password, ..connect(Version::V5, "publisher") }).await.0
}

async fn wait_until_idle(admin: SocketAddr) {
    for name in ["remote", "buffered", "once", "inbound"] {
        let check = || async {
            let status = request(admin, "GET", &format!("/v1/bridges/{name}")).await.body;
            anyhow::ensure!(is_idle(&serde_json::from_str(&status)?), "{status}");
            Ok(Some(()))
        };
        until("an idle bridge", LIMIT, check).await.unwrap();
    }
}
