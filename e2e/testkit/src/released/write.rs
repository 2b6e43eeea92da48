//! What clients do with a released broker before it is killed. [`find`](super::find) shows the purpose of each step.

use super::scenario::{
    BOTH, LARGE, PUBACK, PUBREC, PUBREL, READINGS, READINGS_ACKNOWLEDGED, READINGS_SENT, SMALL, Store,
    archived, every_property, message, name, retained, session,
};
use crate::client::{Client, options, will};
use crate::http::{is_ready, request};
use crate::message::publish_of;
use crate::process::Process;
use rustix::process::Signal;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU16;
use std::path::Path;
use std::time::Duration;
use tidemill_core::packet::{
    AckKind, Connect, PublishPacket, QoS, RetainHandling, SubscribeEntry, SubscriptionOptions, Version,
};
use tokio::process::Command;
use tokio::time::sleep;

/// Between two checks of what the broker has done.
pub const PAUSE: Duration = Duration::from_millis(100);
/// After this time the broker has stored even what no client waits for.
pub const STORED: Duration = Duration::from_secs(3);

/// A process of a released broker.
pub struct Released {
    process: Process,
    pub mqtt: SocketAddr,
    pub admin: SocketAddr,
}

impl Released {
    /// Runs `command`, which is the broker with further flags, on `data`. Waits until the broker is ready.
    pub async fn start(mut command: Command, data: &Path) -> Self {
        let (mqtt, admin) = (free_address(), free_address());
        command
            .args(["--listen", &format!("mqtt://{mqtt}"), "--admin", &admin.to_string(), "--data"])
            .arg(data);
        command.args(["--set", "member=broker-0", "--set", "sessions.maxExpirySecs=4294967295"]);
        command.args(["--set", "sessions.parkAfterSecs=1"]);
        let process = Process::start(command.into_std()).unwrap();
        let is_ready = async || is_ready(admin).await.then_some(());
        process.wait_for("a ready broker", Duration::from_secs(120), is_ready).await.unwrap();
        Self { process, mqtt, admin }
    }

    pub async fn kill(self) {
        self.process.end(Signal::KILL).await.unwrap();
    }
}

/// Lets the clients do their work, and kills the broker.
pub async fn write(broker: Released, store: Store) {
    let (mqtt, admin) = (broker.mqtt, broker.admin);
    let mut sender = Client::connect(mqtt, Version::V5, "sender").await;

    subscribe_and_leave(mqtt).await;
    receive_readings(mqtt, &mut sender).await;
    let receivers = stop_within_deliveries(mqtt, &mut sender).await;
    stop_within_a_publish(mqtt).await;
    retain(mqtt, &mut sender).await;
    publish_backlog(&mut sender, store).await;
    let silent = be_silent((mqtt, admin), &mut sender).await;
    let willing = leave_wills(mqtt).await;
    sleep(STORED).await;
    // This comes last, so that the broker does not store the outcome of the publish.
    let publisher = begin_a_publish(mqtt).await;

    broker.kill().await;
    drop((sender, receivers, silent, willing, publisher));
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

/// Sessions that are away while messages for them are published.
async fn subscribe_and_leave(mqtt: SocketAddr) {
    let away = [
        ("archive", "archive/#", QoS::AtLeastOnce),
        ("witness", "once/#", QoS::ExactlyOnce),
        ("mourner", "will/#", QoS::AtLeastOnce),
    ];
    for (client_id, filter, qos) in away {
        let (mut client, _) = Client::connect_with(mqtt, session(Version::V3_1_1, client_id)).await;
        client.subscribe(&[(filter, qos)]).await;
        client.leave().await;
    }
    let (mut worker, _) = Client::connect_with(mqtt, session(Version::V5, "worker")).await;
    subscribe_as(&mut worker, "$share/workers/jobs/#", options(QoS::AtLeastOnce), 11).await;
    worker.leave().await;
}

async fn subscribe_as(client: &mut Client, filter: &str, options: SubscriptionOptions, identifier: u32) {
    let identifier = client.version.is_v5().then_some(identifier);
    client.subscribe_with(vec![SubscribeEntry { filter: filter.into(), options }], identifier).await;
}

/// The readers receive some of their messages, acknowledge a part of them, and disconnect. Then more messages are
/// published.
async fn receive_readings(mqtt: SocketAddr, sender: &mut Client) {
    let mut readers = Vec::new();
    for version in BOTH {
        let (mut reader, _) = Client::connect_with(mqtt, session(version, &name("reader", version))).await;
        let as_published = SubscriptionOptions {
            retain_as_published: true,
            retain_handling: RetainHandling::DoNotSend,
            ..options(QoS::AtLeastOnce)
        };
        let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtLeastOnce) };
        let of_version = |options: SubscriptionOptions| {
            if version.is_v5() { options } else { crate::client::options(options.qos) }
        };
        subscribe_as(&mut reader, "plant/+/temperature", options(QoS::ExactlyOnce), 7).await;
        subscribe_as(&mut reader, "plant/#", of_version(as_published), 268_435_455).await;
        subscribe_as(&mut reader, "own/#", of_version(no_local), 9).await;
        readers.push(reader);
    }
    let (sent, later) = READINGS.split_at(READINGS_SENT);
    for reading in sent {
        sender.publish_whole(reading.published(), 1).await;
    }
    let acknowledged = READINGS_ACKNOWLEDGED.map(|index| &READINGS[index]);
    for mut reader in readers {
        for _ in sent {
            let received = publish_of(&reader.receive().await, reader.version);
            if acknowledged.iter().any(|reading| received.payload == reading.payload) {
                reader.puback(received.packet_id.unwrap().get()).await;
            }
        }
        reader.ping().await;
        reader.leave().await;
    }
    for reading in later {
        sender.publish_whole(reading.published(), 1).await;
    }
}

/// QoS 2 receivers that have completed the first message, wait for PUBCOMP of the second, and have received the third.
/// The 5.0 client stays connected.
async fn stop_within_deliveries(mqtt: SocketAddr, sender: &mut Client) -> Vec<Client> {
    let mut receivers = Vec::new();
    for version in BOTH {
        let connect = session(version, &name("receiver", version));
        let (mut receiver, _) = Client::connect_with(mqtt, connect).await;
        receiver.subscribe(&[("exactly/#", QoS::ExactlyOnce)]).await;
        receivers.push(receiver);
    }
    for payload in ["1", "2", "3"] {
        sender.publish_whole(message("exactly/once", payload, QoS::ExactlyOnce), 1).await;
    }
    for receiver in &mut receivers {
        let mut ids = Vec::new();
        for _ in 0..3 {
            ids.push(publish_of(&receiver.receive().await, receiver.version).packet_id.unwrap().get());
        }
        for id in &ids[..2] {
            receiver.ack(AckKind::PubRec, *id).await;
            receiver.expect_ack(PUBREL, *id).await;
        }
        receiver.ack(AckKind::PubComp, ids[0]).await;
        receiver.ping().await;
    }
    receivers.remove(0).leave().await;
    receivers
}

/// A publisher that disconnects after PUBREC.
async fn stop_within_a_publish(mqtt: SocketAddr) {
    let (mut publisher, _) = Client::connect_with(mqtt, session(Version::V5, "publisher-5")).await;
    publisher.publish_whole(message("once/5", "complete", QoS::ExactlyOnce), 1).await;
    publisher.publish_packet(message("once/5", "without PUBREL", QoS::ExactlyOnce), 2).await;
    publisher.expect_ack(PUBREC, 2).await;
    publisher.leave().await;
}

/// A publisher that receives its PUBREC right before the broker is killed.
async fn begin_a_publish(mqtt: SocketAddr) -> Client {
    let (mut publisher, _) = Client::connect_with(mqtt, session(Version::V3_1_1, "publisher-3")).await;
    publisher.publish_packet(message("once/3", "without PUBREL", QoS::ExactlyOnce), 5).await;
    publisher.expect_ack(PUBREC, 5).await;
    publisher
}

/// Retains messages, and leaves behind a subscription that has received one of them.
async fn retain(mqtt: SocketAddr, sender: &mut Client) {
    let retain = |topic, payload| PublishPacket { retain: true, ..message(topic, payload, QoS::AtLeastOnce) };
    sender.publish_whole(retain("retained/at-most-once", "the older of two"), 1).await;
    sender.publish_whole(retain("retained/cleared", "not to be seen"), 1).await;
    sender.publish_whole(retain("retained/cleared", ""), 1).await;
    for message in retained() {
        sender.publish_whole(message, 1).await;
    }
    let one_at_a_time = Connect { receive_maximum: NonZeroU16::new(1), ..session(Version::V5, "late") };
    let (mut late, _) = Client::connect_with(mqtt, one_at_a_time).await;
    late.subscribe(&[("retained/#", QoS::AtLeastOnce)]).await;
    late.receive().await;
    late.leave().await;
}

async fn publish_backlog(sender: &mut Client, store: Store) {
    for (sent, number) in store.backlog().enumerate() {
        let id = u16::try_from(number + 1).unwrap();
        sender.publish("archive/all", &archived(number), Some(id)).await;
        // Up to 500 publishes are in flight, because the broker syncs many of them together.
        if sent >= 500 {
            sender.expect_ack(PUBACK, id - 500).await;
        }
    }
    for id in LARGE + SMALL - 499..=LARGE + SMALL {
        sender.expect_ack(PUBACK, u16::try_from(id).unwrap()).await;
    }
}

/// A connected client that acknowledges nothing until its message is kept outside the log.
async fn be_silent((mqtt, admin): (SocketAddr, SocketAddr), sender: &mut Client) -> Client {
    let (mut silent, _) = Client::connect_with(mqtt, session(Version::V5, "silent")).await;
    silent.subscribe(&[("silent/#", QoS::AtLeastOnce)]).await;
    let parked = PublishPacket {
        properties: Some(Box::new(every_property())),
        ..message("silent/parked", "1", QoS::AtLeastOnce)
    };
    sender.publish_whole(parked, 1).await;
    silent.receive().await;
    while request(admin, "GET", "/v1/sessions/silent").await.json()["parked"] != 1 {
        sleep(PAUSE).await;
    }
    sender.publish_whole(message("silent/in-the-log", "2", QoS::AtLeastOnce), 1).await;
    silent.receive().await;
    silent
}

/// A will whose delay is running, and one whose client stays connected to the end.
async fn leave_wills(mqtt: SocketAddr) -> Client {
    let with_will = |client_id: &str, delay_secs| {
        let mut connect = session(Version::V5, client_id);
        connect.will = will(&format!("will/{client_id}"), delay_secs);
        let will = connect.will.as_mut().unwrap();
        (will.qos, will.properties) = (QoS::AtLeastOnce, Some(Box::new(every_property())));
        connect
    };
    let (delayed, _) = Client::connect_with(mqtt, with_will("delayed", 30)).await;
    drop(delayed);
    Client::connect_with(mqtt, with_will("connected", 0)).await.0
}
