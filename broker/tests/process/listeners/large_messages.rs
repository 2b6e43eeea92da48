//! Large messages and large backlogs with the default limits.

use super::site::{Site, lasting, user};
use super::wire::{Wire, encoded};
use crate::client::{Client, Received, connect, publish};
use crate::steps::{ClientSteps, Endpoint};
use tidemill_core::packet::{Packet, PublishPacket, Version};

const CONFIG: &str = "listeners:
- {name: a, protocol: mqtt, address: '127.0.0.1:0'}
- {name: b, protocol: ws, address: '127.0.0.1:0'}
streams: [{name: s, filters: [t]}]";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_busy_clean_subscriber_gets_all_acknowledged_messages() {
    let site = Site::start("").await;
    let mut busy = site.reader(connect(Version::V3_1_1, "busy"), "t").await;
    let mut writer = site.enter(user("writer")).await;

    for id in 1..=900 {
        writer.publish_acked("t", &[7; 2_000], id).await;
    }

    for _ in 0..900 {
        assert_eq!(busy.next_topic().await, "t");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_packet_of_16_mib_is_delivered_on_every_path_and_survives_a_crash() {
    let payload = (0..=250).collect::<Vec<u8>>().repeat(70_000)[..(16 << 20) - 11].to_vec();
    let packet = encoded(&Packet::Publish(PublishPacket { retain: true, ..publish("t", &payload, Some(1)) }));
    assert_eq!(packet.len(), 16 << 20);
    let is_whole = |received: Received| received.body.ends_with(&payload);
    let site = Site::start(CONFIG).await;
    site.reader(lasting(user("away")), "t").await.vanish().await;
    let live = [site.reader(user("live"), "t").await, site.reader(user("member"), "$share/g/t").await];
    let mut web = Wire::to(site.addresses[1]).websocket(&[]);
    assert_eq!(web.connect(connect(Version::V5, "web")), Some(0));
    web = web.after(b"\x82\x07\0\x01\0\0\x01t\0");
    assert_eq!(web.receive().unwrap().first_byte, 0x90);

    web = web.after(&packet);
    assert!(is_whole(web.receive().unwrap()));
    assert_eq!(web.receive().unwrap().first_byte, 0x40);
    site.enter(user("writer")).await.put("t").await;

    for mut client in live {
        assert!(is_whole(client.receive().await));
        assert_eq!(client.next_topic().await, "t", "the mailbox has room for the next message");
    }
    let site = site.kill().await.serve(CONFIG).await;
    let mut away = site.enter(lasting(user("away"))).await;
    assert!(is_whole(away.receive().await));
    for filter in ["t", "$stream/s/@earliest"] {
        assert!(is_whole(site.reader(user("reader"), filter).await.receive().await), "{filter}");
    }
    away.send_raw(&[0x30, 0xFC, 0xFF, 0xFF, 0x07]).await;
    assert_eq!(away.disconnect_reason().await, 0x95, "one byte more is too large");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn incomplete_packets_share_one_limit_and_a_stalled_client_is_closed_first() {
    // A quarter of it is the limit: 32 of these packets fit.
    let site = Site::start("limits: {memoryBytes: 536870912, maximumPacketBytes: 5000000}").await;
    let packet = encoded(&Packet::Publish(publish("t", &vec![1; 4_100_000], Some(1))));
    let (begun, last_byte) = packet.split_at(packet.len() - 1);
    let mut clients = Vec::new();

    for number in 0..33 {
        let mut client = site.enter(user(&number.to_string())).await;
        client.send_raw(begun).await;
        clients.push(client);
    }

    assert_eq!(clients[0].disconnect_reason().await, 0x89);
    site.line_with("memory limit for incomplete packets").await;
    for client in &mut clients[1..] {
        client.send_raw(last_byte).await;
        assert_eq!(client.receive().await.first_byte, 0x40);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_packet_is_rejected_before_login() {
    let site = Site::start("").await;
    let mut client = Client::open(site.addresses[0], Version::V5).await;

    client.send_raw(&[0x10, 0x80, 0x80, 0x10]).await;

    assert_eq!(client.receive_or_end().await, None);
    site.until_counted("refusals_total{reason=\"packet_too_large\"}", 1).await;
}
