//! The shared Kafka, a broker with bridges, and MQTT helpers.

use super::topic::Topic;
use crate::client::{Client, connect, publish};
use anyhow::ensure;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;
use tidemill_contract::admin::bridges::{BridgeState, BridgeStatus};
use tidemill_contract::admin::trouble::Affected;
use tidemill_core::packet::{Connect, Packet, PublishPacket, Version};
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::kafka::{KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::wait::until;
use tokio::sync::OnceCell;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

// Each test that interrupts the network has its own listener.
pub(super) const CRASH: Listener = Listener { name: "CRASH", protocol: Protocol::Plaintext };
pub(super) const CONGESTION: Listener = Listener { name: "CONGESTION", protocol: Protocol::Plaintext };
pub(super) const STARTUP: Listener = Listener { name: "STARTUP", protocol: Protocol::Plaintext };
pub(super) const PREVIOUS: Listener = Listener { name: "PREVIOUS", protocol: Protocol::Plaintext };
pub(super) const SASL: Listener = Listener { name: "SASL", protocol: Protocol::SaslPlaintext };

pub(super) async fn kafka() -> &'static KafkaCluster {
    static KAFKA: OnceCell<KafkaCluster> = OnceCell::const_new();
    let settings = Settings {
        listeners: vec![CRASH, CONGESTION, STARTUP, PREVIOUS, SASL],
        users: vec![("bridge".into(), "secret".into())],
        properties: vec!["group.initial.rebalance.delay.ms=0".into()],
        ..Settings::default()
    };
    KAFKA.get_or_try_init(|| KafkaCluster::start(settings)).await.unwrap()
}

/// A bridge with one route from `NAME/#` to `topic`.
pub(crate) fn bridge(name: &str, topic: &Topic) -> Value {
    json!({
        "name": name,
        "kafka": {"bootstrapServers": topic.servers},
        "out": [{"filter": format!("{name}/#"), "topic": topic.name}],
    })
}

pub(super) async fn bridge_through(listener: Listener, name: &str, topic: &Topic) -> Value {
    let mut bridge = bridge(name, topic);
    bridge["kafka"]["bootstrapServers"] = kafka().await.bootstrap_servers_of(listener).into();
    bridge
}

/// A single broker with the embedded log.
pub(super) struct Fixture {
    pub(super) broker: Broker,
    folder: TempDir,
}

impl Fixture {
    pub(super) async fn start(bridges: &[Value]) -> Self {
        Self::with_config(json!({"bridges": bridges})).await
    }

    pub(super) async fn with_config(config: Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let broker =
            Broker::start(folder.path(), serde_json::from_value(config).unwrap(), &[]).await.unwrap();
        Self { broker, folder }
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.folder.path().join("broker.yaml")
    }

    pub(super) fn set_bridges(&self, bridges: &[Value]) {
        let mut config: Value = serde_json::from_slice(&std::fs::read(self.config_file()).unwrap()).unwrap();
        config["bridges"] = json!(bridges);
        let next = self.folder.path().join("next.yaml");
        std::fs::write(&next, config.to_string()).unwrap();
        std::fs::rename(next, self.config_file()).unwrap();
    }

    pub(super) async fn client(&self, client_id: &str) -> Client {
        open(&self.broker, connect(Version::V5, client_id)).await
    }

    pub(super) async fn wait_for(
        &self,
        name: &str,
        condition: impl Fn(&BridgeStatus) -> bool,
    ) -> BridgeStatus {
        let check = || async {
            let (code, body) = get(self.broker.admin(), &format!("/v1/bridges/{name}")).await?;
            ensure!(code == 200, "{code}: {body}");
            let status = serde_json::from_str(&body)?;
            ensure!(condition(&status), "{body}");
            Ok(Some(status))
        };
        until("the expected bridge status", LIMIT, check).await.unwrap()
    }

    pub(super) async fn wait_until_running(&self, name: &str) -> BridgeStatus {
        self.wait_for(name, |status| status.state == BridgeState::Running && status.backlog == 0).await
    }

    pub(super) async fn wait_for_metric(&self, name: &str, metric: &str, condition: impl Fn(f64) -> bool) {
        let series = format!("tidemill_bridge_{metric}{{bridge=\"{name}\"}}");
        let check = || async {
            let value = self.broker.metric(&series).await?;
            ensure!(condition(value), "the value is {value}");
            Ok(Some(()))
        };
        until(&series, LIMIT, check).await.unwrap();
    }

    pub(super) async fn wait_for_issue(&self, affected: Affected, text: &str) {
        let status = self.broker.wait_for_status(text, |status| {
            status.troubles.iter().any(|issue| issue.affected == affected && issue.reason.contains(text))
        });
        status.await.unwrap();
    }

    pub(super) async fn wait_until_healthy(&self) {
        self.broker.wait_for_status("no health issues", |status| status.troubles.is_empty()).await.unwrap();
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the last warnings, newest first:\n{}", self.broker.warnings());
        }
    }
}

pub(crate) async fn open(broker: &Broker, connect: Connect) -> Client {
    let (client, connack) = Client::connect_with(([127, 0, 0, 1], broker.mqtt().port).into(), connect).await;
    assert_eq!(connack.body[1], 0, "{connack:?}");
    client
}

/// The reason code of the next packet, which must be a PUBACK.
pub(super) async fn puback(client: &mut Client) -> u8 {
    let packet = client.receive().await;
    assert_eq!(packet.first_byte, 0x40, "{packet:?}");
    packet.body.get(2).copied().unwrap_or(0)
}

/// Publishes at QoS 1 and requires a PUBACK with the reason Success.
pub(crate) async fn send(client: &mut Client, topic: &str, payload: &str) {
    send_packet(client, publish(topic, payload.as_bytes(), Some(1))).await;
}

pub(crate) async fn send_packet(client: &mut Client, packet: PublishPacket) {
    client.send(Packet::Publish(packet)).await;
    assert_eq!(puback(client).await, 0);
}

pub(super) async fn assert_unacknowledged(client: &mut Client) {
    let packet = tokio::time::timeout(Duration::from_millis(100), client.receive()).await;
    assert!(packet.is_err(), "{packet:?}");
}

/// The payloads `1` to `last`.
pub(crate) fn numbers(last: u16) -> Vec<String> {
    (1..=last).map(|number| number.to_string()).collect()
}

/// Publishes [`numbers`] at QoS 1 without waiting for acknowledgements.
pub(super) async fn publish_numbers(client: &mut Client, topic: &str, last: u16) {
    for (id, payload) in (1..).zip(numbers(last)) {
        client.publish(topic, payload.as_bytes(), Some(id)).await;
    }
}

pub(super) async fn expect_pubacks(client: &mut Client, count: u16) {
    for _ in 0..count {
        assert_eq!(puback(client).await, 0);
    }
}
