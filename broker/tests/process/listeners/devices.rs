//! What ordinary clients and people do.

use super::site::{Folder, Site, login, user, users};
use super::wire::Wire;
use crate::client::{Client, connect, will};
use crate::steps::Endpoint;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use tidemill_core::packet::{Connect, Version};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_3_1_client_may_set_flags_in_connect_and_repeat_packets_with_dup() {
    let site = Site::start("").await;
    let mut client = Client::open(site.addresses[0], Version::V3_1).await;
    for (packet, answer) in [
        (&b"\x12\x0f\0\x06MQIsdp\x03\x02\0\x3c\0\x01c"[..], 0x20),
        (b"\x6a\x02\0\x01", 0x70),
        (b"\x8a\x06\0\x02\0\x01t\x01", 0x90),
        (b"\xaa\x05\0\x03\0\x01t", 0xB0),
    ] {
        client.send_raw(packet).await;
        assert_eq!(client.receive().await.first_byte, answer);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bridge_gets_in_is_not_sent_its_own_messages_and_leaves_its_state() {
    let site = Site::start("").await;
    let mut bridge = Client::open(site.addresses[0], Version::V3_1_1).await;
    bridge
        .send_raw(b"\x10\x30\0\x04MQTT\x84\x2c\0\x3c\0\x01b\0\x1e$SYS/broker/connection/b/state\0\x010")
        .await;
    assert_eq!(bridge.receive().await.body, [0, 0]);
    bridge.ask_for("#").await;
    let mut local = site.enter(user("local")).await;

    bridge.put("own").await;
    local.put_with("other", true).await;

    let passed = bridge.receive().await;
    assert_eq!((passed.first_byte, passed.message().0.as_str()), (0x33, "other"), "with its retain flag");
    bridge.vanish().await;
    site.until_shown("/v1/retained/$SYS/broker/connection/b/state", "publishTime").await;
    assert_eq!(local.put("$SYS/broker/connection/b/other").await, 0x90);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_busy_3_1_1_subscriber_keeps_its_connection_and_its_messages() {
    let site = Site::start("").await;
    let (mut busy, mut writer) =
        (site.enter(connect(Version::V3_1_1, "busy")).await, site.enter(user("w")).await);
    busy.ask_for("#").await;

    for number in 0..1_150 {
        writer.put(&number.to_string()).await;
    }

    for number in 0..1_150 {
        assert_eq!(busy.next_topic().await, number.to_string());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_closed_client_leaves_a_line_with_the_cause_and_a_loop_of_them_only_some() {
    let site = Site::start("").await;

    for _ in 0..200 {
        let mut client = site.enter(connect(Version::V3_1_1, "zigbee\n")).await;
        client.send_raw(b"\x30\x80\x80\x80\x08").await;
        assert_eq!(client.receive_or_end().await, None);
    }

    let line = site.line_with("exceeds the limit of 16777216").await;
    assert!(
        line.contains("INFO") && line.contains(r#""client_id":"zigbee\n","address":"127.0.0.1""#),
        "{line}"
    );
    site.until_counted("disconnects_total{reason=\"packet_too_large\"}", 200).await;
    assert!(site.hang_up().await.matches("client closed").count() < 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn localhost_and_the_address_of_all_serve_both_families() {
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    for address in ["localhost:0", "[::]:0"] {
        let folder = Folder::with(&[("rules", "rules: [{allow: all, addresses: 127.0.0.0/8}]")]);
        let site = folder.serve(&format!("listeners: [{{name: a, protocol: mqtt, address: '{address}', anonymous: true}}]\nacl: {{files: rules}}")).await;
        let from = async |ip| {
            Client::connect(SocketAddr::new(ip, site.addresses[0].port()), Version::V5, "")
                .await
                .put("t")
                .await
        };

        assert_eq!(from(Ipv4Addr::LOCALHOST.into()).await, 0);
        assert!(!has_ipv6 || from(Ipv6Addr::LOCALHOST.into()).await == 0x87);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ignored_credentials_give_only_the_permissions_of_an_anonymous_client() {
    let rules = "rules: [{allow: all, users: anna}, {allow: all, anonymous: true, topics: open}]";
    let config = "auth: {passwordFiles: users, anonymous: true}\nacl: {files: rules}\nlisteners:
- {name: a, protocol: mqtt, address: '127.0.0.1:0', ignoreCredentials: true}
- {name: b, protocol: mqtt, address: '127.0.0.1:0'}";
    let site = Folder::with(&[("users", &users(&["anna"])), ("rules", rules)]).serve(config).await;

    for connect in [login("factory", "1234"), login("factory", ""), login("anna", "wrong"), user("anna")] {
        let mut device = site.enter(connect).await;
        assert_eq!([device.put("open").await, device.put("closed").await], [0, 0x87]);
    }

    assert_eq!(Wire::to(site.addresses[1]).connect(user("factory")), Some(0x86));
    site.line_with("set ignoreCredentials: true").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rejected_will_of_a_3_x_client_is_logged_with_its_cause() {
    let site = Site::start("").await;
    let with_will = |topic| Connect { will: will(topic, 0), ..connect(Version::V3_1_1, "lamp") };

    assert_eq!(site.answer(with_will("$SYS/broker/connection/plant/hall-1/state")).await, 0);
    assert_eq!(site.answer(with_will("$SYS/lamp")).await, 5);

    assert!(site.line_with("client refused").await.contains("the will topic is in $SYS"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_publish_to_sys_is_dropped_and_logged_and_the_connection_stays_open() {
    let site = Site::start("").await;

    for (version, code) in [(Version::V3_1_1, 0), (Version::V5, 0x90)] {
        let mut client = site.enter(connect(version, "edge")).await;
        client.ask_for("$SYS/edge").await;
        client.publish("$SYS/edge", b"x", None).await;
        assert_eq!(client.put("$SYS/edge").await, code);
        assert_eq!(client.ping().await, []);
    }

    assert!(site.line_with("publish to $SYS dropped").await.contains(r#""topic":"$SYS/edge""#));
    site.until_counted("messages_dropped_total{reason=\"sys_topic\"}", 4).await;
}
