//! The shared Kafka, a broker with bridges, and MQTT helpers.

use super::topic::Topic;
use crate::client::{Client, connect, publish, will};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use tempfile::NamedTempFile;
use tidemill_contract::admin::bridges::{BridgeState, BridgeStatus};
use tidemill_contract::admin::trouble::Affected;
use tidemill_core::packet::{Connect, Packet, PublishPacket, QoS, Version};
use tidemill_e2e::broker::{Broker, get_json};
use tidemill_e2e::environment::binary;
use tidemill_e2e::kafka::{KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::wait::{until, until_true};
use tidemill_testkit::qos2::PUBACK;
use tokio::process::Command;
use tokio::sync::OnceCell;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

// Each test that interrupts the network has its own listener.
pub(super) const CRASH: Listener = Listener { name: "CRASH", protocol: Protocol::Plaintext };
pub(super) const CONGESTION: Listener = Listener { name: "CONGESTION", protocol: Protocol::Plaintext };
pub(super) const STARTUP: Listener = Listener { name: "STARTUP", protocol: Protocol::Plaintext };
pub(super) const PREVIOUS: Listener = Listener { name: "PREVIOUS", protocol: Protocol::Plaintext };
pub(super) const LONG_OUTAGE: Listener = Listener { name: "LONG_OUTAGE", protocol: Protocol::Plaintext };
pub(super) const COMMIT: Listener = Listener { name: "COMMIT", protocol: Protocol::Plaintext };
pub(super) const RESTORE: Listener = Listener { name: "RESTORE", protocol: Protocol::Plaintext };
pub(super) const REJECTION: Listener = Listener { name: "REJECTION", protocol: Protocol::Plaintext };
pub(crate) const LATE_INIT: Listener = Listener { name: "LATE_INIT", protocol: Protocol::Plaintext };
pub(crate) const LATE_COMMIT: Listener = Listener { name: "LATE_COMMIT", protocol: Protocol::Plaintext };
pub(crate) const OWNER: Listener = Listener { name: "OWNER", protocol: Protocol::Plaintext };
pub(crate) const SLOW_OUT: Listener = Listener { name: "SLOW_OUT", protocol: Protocol::Plaintext };
pub(crate) const SLOW_LARGE: Listener = Listener { name: "SLOW_LARGE", protocol: Protocol::Plaintext };
pub(crate) const SLOW_IN: Listener = Listener { name: "SLOW_IN", protocol: Protocol::Plaintext };
pub(super) const SASL: Listener = Listener { name: "SASL", protocol: Protocol::SaslPlaintext };

pub(crate) async fn kafka() -> &'static KafkaCluster {
    static KAFKA: OnceCell<KafkaCluster> = OnceCell::const_new();
    let settings = Settings {
        listeners: vec![
            CRASH,
            CONGESTION,
            STARTUP,
            PREVIOUS,
            LONG_OUTAGE,
            COMMIT,
            RESTORE,
            REJECTION,
            LATE_INIT,
            LATE_COMMIT,
            OWNER,
            SLOW_OUT,
            SLOW_LARGE,
            SLOW_IN,
            SASL,
        ],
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
    through(listener, bridge(name, topic)).await
}

/// As [`bridge`], with a buffer of 1 MiB.
pub(crate) fn buffered(name: &str, topic: &Topic) -> Value {
    let mut bridge = bridge(name, topic);
    bridge["buffer"] = json!({"bytes": 1 << 20});
    bridge
}

/// As [`buffered`], with transactions. The bridge creates its cursor topic.
pub(crate) fn exactly_once(name: &str, topic: &Topic) -> Value {
    let mut bridge = buffered(name, topic);
    bridge["exactlyOnce"] = json!({});
    bridge["createTopics"] = json!({"partitions": 1});
    bridge
}

/// Appends an outbound route.
pub(crate) fn add_route(bridge: &mut Value, route: Value) {
    bridge["out"].as_array_mut().unwrap().push(route);
}

/// Stops an [`exactly_once`] bridge from creating topics, and gives it an existing cursor topic.
pub(super) async fn use_existing_topics(bridge: &mut Value) {
    if !bridge["createTopics"].take().is_null() {
        bridge["exactlyOnce"]["cursorTopic"] = Topic::new(1).await.name.into();
    }
}

pub(crate) async fn through(listener: Listener, mut bridge: Value) -> Value {
    bridge["kafka"]["bootstrapServers"] = kafka().await.bootstrap_servers_of(listener).into();
    bridge
}

/// A single broker with the embedded log.
pub(crate) struct Fixture {
    pub(crate) broker: Broker,
}

impl Fixture {
    pub(crate) async fn start(bridges: &[Value]) -> Self {
        Self::with_config(json!({"bridges": bridges})).await
    }

    /// Waits until the bridge `data` is running.
    pub(crate) async fn running(bridges: &[Value]) -> Self {
        let fixture = Self::start(bridges).await;
        fixture.wait_until_running("data").await;
        fixture
    }

    pub(crate) async fn with_config(config: Value) -> Self {
        Self { broker: Broker::with_json(config).await.unwrap() }
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.broker.config_file().to_owned()
    }

    pub(crate) fn set_bridges(&self, bridges: &[Value]) {
        set_bridges(&self.broker, bridges);
    }

    /// The command `check-bridge --connect` for this config.
    pub(crate) fn check_bridge(&self, name: &str, topic: &str) -> Command {
        let mut command = Command::new(binary("tidemill-broker").unwrap());
        command
            .args(["check-bridge", name, "--topic", topic, "--connect", "--config"])
            .arg(self.config_file());
        command
    }

    /// Runs `tidemill bridges` with JSON output.
    pub(crate) async fn bridges_command(&self, arguments: &[&str]) -> Value {
        bridges_command(&self.broker, arguments).await
    }

    /// Runs `resend` for the bridge `data`, and returns the number of changed messages.
    pub(super) async fn resend(&self) -> Value {
        self.bridges_command(&["resend", "data"]).await["changed"].take()
    }

    /// Repeats [`Self::resend`] until the broker has applied a changed route, and sends one message.
    pub(super) async fn wait_for_resend(&self) {
        until_true("the resend", LIMIT, async || Ok(self.resend().await == 1)).await.unwrap();
    }

    /// Sets aside the blocking message, which must have `topic`.
    pub(crate) async fn set_aside(&self, name: &str, topic: &str) {
        let has_topic = |status: &BridgeStatus| status.blocking.iter().any(|message| message.topic == topic);
        let id = self.wait_for(name, has_topic).await.blocking.remove(0).id;
        assert_eq!(self.bridges_command(&["set-aside", name, &id]).await["topic"], topic);
    }

    /// Kills the broker, and starts it with these bridges.
    pub(crate) async fn restart_with(&mut self, bridges: &[Value]) {
        self.broker.kill().await.unwrap();
        self.set_bridges(bridges);
        self.broker.restart().await.unwrap();
    }

    pub(crate) async fn client(&self, client_id: &str) -> Client {
        open(&self.broker, connect(Version::V5, client_id)).await
    }

    pub(crate) async fn wait_for(
        &self,
        name: &str,
        condition: impl Fn(&BridgeStatus) -> bool,
    ) -> BridgeStatus {
        wait_for_bridge(&self.broker, name, condition).await
    }

    pub(crate) async fn wait_until_running(&self, name: &str) -> BridgeStatus {
        self.wait_for(name, is_idle).await
    }

    /// Waits until the current error of a task or a topic contains `text`.
    pub(super) async fn wait_until_failing(&self, name: &str, text: &str) {
        let has_text = |status: &BridgeStatus| {
            let of_topics = status.topics.iter().flat_map(|topic| &topic.error);
            status
                .tasks
                .iter()
                .flat_map(|task| &task.error)
                .chain(of_topics)
                .any(|error| error.contains(text))
        };
        assert_eq!(self.wait_for(name, has_text).await.state, BridgeState::Failing);
    }

    pub(crate) async fn wait_for_metric(&self, name: &str, metric: &str, condition: impl Fn(f64) -> bool) {
        self.broker.wait_for_metric(&metric_name(name, metric), condition).await.unwrap();
    }

    pub(crate) async fn wait_for_issue(&self, affected: Affected, text: &str) {
        let status = self.broker.wait_for_status(text, |status| {
            status.troubles.iter().any(|issue| issue.affected == affected && issue.reason.contains(text))
        });
        status.await.unwrap();
    }
}

pub(crate) async fn bridges_command(broker: &Broker, arguments: &[&str]) -> Value {
    let mut command = Command::new(binary("tidemill").unwrap());
    command.args(["--url", &format!("http://127.0.0.1:{}", broker.admin().port), "-o", "json", "bridges"]);
    let output = command.args(arguments).output().await.unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

pub(crate) fn set_bridges(broker: &Broker, bridges: &[Value]) {
    let mut config: Value = serde_json::from_slice(&std::fs::read(broker.config_file()).unwrap()).unwrap();
    config["bridges"] = json!(bridges);
    let next = broker.config_file().with_file_name("next.yaml");
    std::fs::write(&next, config.to_string()).unwrap();
    std::fs::rename(next, broker.config_file()).unwrap();
}

pub(crate) async fn bridge_status(broker: &Broker, name: &str) -> Result<BridgeStatus> {
    get_json(broker.admin(), &format!("/v1/bridges/{name}")).await
}

pub(crate) async fn wait_for_bridge(
    broker: &Broker,
    name: &str,
    condition: impl Fn(&BridgeStatus) -> bool,
) -> BridgeStatus {
    let check = || async {
        let status = bridge_status(broker, name).await?;
        ensure!(condition(&status), "{status:?}");
        Ok(Some(status))
    };
    until("the expected bridge status", LIMIT, check).await.unwrap()
}

pub(crate) fn is_idle(status: &BridgeStatus) -> bool {
    status.state == BridgeState::Running && status.backlog == 0
}

pub(crate) async fn bridge_metric(broker: &Broker, name: &str, metric: &str) -> Result<f64> {
    broker.metric(&metric_name(name, metric)).await
}

fn metric_name(bridge: &str, metric: &str) -> String {
    format!("tidemill_bridge_{metric}{{bridge=\"{bridge}\"}}")
}

pub(crate) fn has_error(status: &BridgeStatus, text: &str) -> bool {
    status.last_error.as_ref().is_some_and(|error| error.reason.contains(text))
}

/// Fills the buffer of a [`buffered`] bridge with blank messages. Returns when each broker drops QoS 0 messages.
pub(crate) async fn fill_buffer(brokers: &[&Broker], name: &str) {
    let mut client = open(brokers[0], connect(Version::V5, "filler")).await;
    for _ in 0..2 {
        send(&mut client, name, &" ".repeat(600_000)).await;
    }
    for broker in brokers {
        let drops = || async {
            let mut probe = open(broker, connect(Version::V5, "probe")).await;
            probe.publish(name, b"", None).await;
            probe.ping().await;
            Ok((bridge_metric(broker, name, "dropped_total").await? > 0.0).then_some(()))
        };
        until("a full buffer", LIMIT, drops).await.unwrap();
    }
}

pub(super) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// A password file with the user `alice` and the password `secret`.
pub(super) fn password_file() -> NamedTempFile {
    let (file, hash) = (NamedTempFile::new().unwrap(), bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap());
    std::fs::write(&file, format!("alice:{hash}\n")).unwrap();
    file
}

pub(crate) fn persistent(client_id: &str) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(3_600), ..connect(Version::V5, client_id) }
}

/// Adds the user of [`password_file`].
pub(super) fn as_alice(connect: Connect) -> Connect {
    Connect { user_name: Some("alice".into()), password: Some("secret".into()), ..connect }
}

/// Adds a will with QoS 1.
pub(crate) fn with_will(topic: &str, mut connect: Connect) -> Connect {
    connect.will = will(topic, 0);
    connect.will.as_mut().unwrap().qos = QoS::AtLeastOnce;
    connect
}

pub(crate) async fn open(broker: &Broker, connect: Connect) -> Client {
    let (client, connack) = Client::connect_with(broker.mqtt().address(), connect).await;
    assert_eq!(connack.body[1], 0, "{connack:?}");
    client
}

/// The reason code of the next packet, which must be a PUBACK.
pub(super) async fn puback(client: &mut Client) -> u8 {
    let (first_byte, _, reason) = client.receive_ack().await;
    assert_eq!(first_byte, PUBACK);
    reason
}

/// Publishes at QoS 1 and requires a PUBACK with the reason Success.
pub(crate) async fn send(client: &mut Client, topic: &str, payload: &str) {
    send_packet(client, publish(topic, payload.as_bytes(), Some(1))).await;
}

pub(crate) async fn send_numbers(client: &mut Client, topic: &str, numbers: RangeInclusive<u16>) {
    for number in numbers {
        send(client, topic, &number.to_string()).await;
    }
}

pub(crate) async fn send_packet(client: &mut Client, packet: PublishPacket) {
    client.send(Packet::Publish(packet)).await;
    assert_eq!(puback(client).await, 0);
}

pub(crate) async fn assert_unacknowledged(client: &mut Client) {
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

pub(crate) async fn expect_pubacks(client: &mut Client, count: u16) {
    for _ in 0..count {
        assert_eq!(puback(client).await, 0);
    }
}
