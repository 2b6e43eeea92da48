//! QoS 2, retained messages, shared subscriptions and wills on three brokers while groups move, links are cut, the log is slow
//! and brokers die. Each test is a schedule that breaks the obvious way of building the feature.

mod client_events;
mod drain;
mod exactly_once;
mod gaps;
mod groups;
mod handover;
mod late_reads;
mod losses;
mod ownership;
mod push;
mod replaced;
mod resumed;
mod retained;
mod streams;

use crate::client;
use crate::client::{Client, Received, connect};
use crate::steps::Endpoint;
use crate::worlds;
use crate::worlds::cluster::{Cluster, name_in};
use crate::worlds::tenants::runs;
use tidemill_core::packet::{AckKind, Connect, Packet, PublishPacket, QoS, Version};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_store::Log;

/// A persistent session in this partition group.
fn session(group: u16, stem: &str) -> Connect {
    Connect { clean_start: false, ..clean(group, stem) }
}

fn clean(group: u16, stem: &str) -> Connect {
    connect(Version::V3_1_1, &name_in(group, QueueKind::Session, stem))
}

async fn at(cluster: &Cluster, node: usize, connect: Connect) -> Client {
    cluster.address(node).enter(connect).await
}

async fn subscriber(cluster: &Cluster, node: usize, connect: Connect, filter: &str) -> Client {
    let mut client = at(cluster, node, connect).await;
    assert!(*client.subscribe(&[(filter, QoS::ExactlyOnce)]).await.body.last().unwrap() <= 2);
    client
}

/// To the topic `t`.
fn message(payload: &str, qos: QoS, retain: bool) -> Packet {
    Packet::Publish(PublishPacket {
        qos,
        retain,
        ..client::publish("t", payload.as_bytes(), (qos > QoS::AtMostOnce).then_some(1))
    })
}

/// Publishes, and completes the exchange.
async fn publish(client: &mut Client, packet: Packet) {
    client.send(packet).await;
    if client.receive().await.first_byte == 0x50 {
        client.ack(AckKind::PubRel, 1).await;
        assert_eq!(client.receive().await.first_byte, 0x70);
    }
}

fn payload(received: &Received) -> String {
    String::from_utf8(received.message().2).unwrap()
}

/// The payloads before `end`.
async fn until_end(client: &mut Client) -> Vec<String> {
    let mut payloads = Vec::new();
    loop {
        match payload(&client.receive().await) {
            end if end == "end" => return payloads,
            other => payloads.push(other),
        }
    }
}

/// Waits until a metric of a broker is above 0.
async fn until_counted(cluster: &Cluster, node: usize, name: &str) {
    worlds::until(|| worlds::counted(cluster.nodes[node].running.data_path(), name) > 0).await;
}

/// Waits until a metric of a broker has counted one event for each run.
async fn until_each_counted(cluster: &Cluster, node: usize, name: &str) {
    worlds::until(|| worlds::counted(cluster.nodes[node].running.data_path(), name) >= runs() as u64).await;
}

/// Waits until a partition has so many records.
async fn until_length(log: &dyn Log, partition: u16, records: u64) {
    let mut reader = log.reader(Partition(partition), 0);
    while log.bounds(Partition(partition)).await.unwrap().end < records {
        tokio::time::timeout(std::time::Duration::from_secs(30), reader.next()).await.unwrap().unwrap();
    }
}
