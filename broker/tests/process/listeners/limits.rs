//! Each limit is counted, and answered with its code.

use super::site::{Site, user};
use super::wire::Wire;
use crate::client::{Client, will};
use crate::steps::Endpoint;
use tidemill_core::packet::{Connect, Packet, Version};
use tokio::net::TcpSocket;

async fn limited(limit: &str) -> Site {
    Site::start(&format!("limits: {{{limit}}}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_beyond_a_limit_on_connections_is_told_which() {
    for (limit, code, reason) in [
        ("connections: 2", 0x97, "connection_limit"),
        ("connectionsPerSecond: 1", 0x9F, "connection_rate_limit"),
        ("memoryBytes: 1048576", 0x89, "memory_limit"),
    ] {
        let (site, mut inside) = (limited(limit).await, Vec::new());

        let refusal = loop {
            let (client, connack) = Client::connect_with(site.addresses[0], user("")).await;
            if connack.body[1] != 0 || inside.len() > 200 {
                break connack.body[1];
            }
            inside.push(client);
        };

        assert_eq!(refusal, code, "{limit}");
        site.until_counted(&format!("refusals_total{{reason=\"{reason}\"}}"), 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_address_that_exceeds_the_connection_rate_does_not_block_another_address() {
    for listener in
        ["mqtt", "mqtt, proxyProtocol: true, trustAllProxies: true", "ws, trustedProxies: [127.0.0.1]"]
    {
        let config = format!(
            "auth: {{anonymous: true}}\nlimits: {{connectionsPerSecond: 1}}\n\
             listeners: [{{name: a, address: '127.0.0.1:0', protocol: {listener}}}]"
        );
        let site = Site::start(&config).await;
        let connect_from = async |source: &'static str| {
            let address = site.addresses[0];
            if listener.contains("proxyProtocol") {
                let header = format!("PROXY TCP4 {source} 127.0.0.1 1000 1883\r\n");
                Wire::to(address).after(header.as_bytes()).connect(user(""))
            } else if listener.contains("trustedProxies") {
                Wire::to(address).websocket(&[("x-forwarded-for", source)]).connect(user(""))
            } else {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(format!("{source}:0").parse().unwrap()).unwrap();
                let mut client = Client::over(socket.connect(address).await.unwrap(), Version::V5);
                client.send(Packet::Connect(Box::new(user("")))).await;
                Some(client.receive().await.body[1])
            }
        };
        let mut codes = Vec::new();
        while codes.last() != Some(&Some(0x9F)) {
            codes.push(connect_from("127.0.0.2").await);
            assert!(codes.len() < 60, "{listener}: {codes:?}");
        }

        assert_eq!(connect_from("127.0.0.3").await, Some(0), "{listener}");
        site.until_counted("refusals_total{reason=\"connection_rate_limit\"}", 1).await;
        site.until_counted("connections_pending", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn connections_that_say_nothing_make_room_for_a_client_and_never_push_one_out() {
    let site = limited("pendingConnections: 3").await;
    let (mut inside, mut silent) = (site.enter(user("inside")).await, Vec::new());
    site.until_counted("connections_pending", 0).await;

    for _ in 0..10 {
        silent.push(Client::open(site.addresses[0], Version::V5).await);
    }

    assert_eq!([site.answer(user("late")).await, inside.put("t").await], [0, 0]);
    site.until_counted("refusals_total{reason=\"pending_limit\"}", 8).await;
    assert_eq!(silent[0].receive_or_end().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn too_many_levels_are_refused_in_publish_subscribe_and_will() {
    let site = limited("topicLevels: 2").await;
    let mut client = site.enter(user("c")).await;

    assert_eq!([client.put("a/b").await, client.put("a/b/c").await], [0, 0x90]);
    assert_eq!([client.ask_for("$share/g/a/#").await, client.ask_for("a/b/#").await], [1, 0x8F]);
    assert_eq!(site.answer(Connect { will: will("a/b/c", 0), ..user("w") }).await, 0x90);
    site.until_counted("topics_too_deep_total", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_fast_publisher_is_delayed_and_loses_nothing() {
    for limit in ["publishesPerSecond: 20", "publishBytesPerSecond: 2000"] {
        let site = limited(limit).await;
        let (mut fast, mut reader) = (site.enter(user("fast")).await, site.enter(user("reader")).await);
        reader.ask_for("#").await;

        for number in 0..50 {
            fast.publish(&number.to_string(), &[0; 100], None).await;
        }

        for number in 0..50 {
            assert_eq!(reader.next_topic().await, number.to_string());
        }
        site.until_shown("/metrics", "publishes_delayed_total{limit=\"rate\"}").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_broker_above_its_watermark_slows_publishers_and_serves_again_when_the_memory_is_free() {
    let site = limited("memoryBytes: 100000000, maximumPacketBytes: 200000000").await;
    let (mut hoarder, mut other) = (site.enter(user("hoarder")).await, site.enter(user("other")).await);

    // The start of a PUBLISH of 128 MiB. Unlike a mailbox, the only incomplete packet is not freed.
    hoarder.send_raw(&[0x30, 0x80, 0x80, 0x80, 0x40]).await;
    hoarder.send_raw(&vec![1; 110_000_000]).await;

    site.until_shown("/v1/status", "limits.memoryBytes").await;
    for _ in 0..300 {
        other.publish("u", b"x", None).await;
    }
    site.until_shown("/metrics", "publishes_delayed_total{limit=\"memory\"}").await;
    drop(hoarder);
    site.until_counted("troubles{affected=\"memory\"}", 0).await;
    assert_eq!(site.answer(user("late")).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn near_its_memory_limit_a_broker_closes_the_largest_mailbox() {
    let site = limited("memoryBytes: 200000000, mailboxBytes: 500000000").await;
    let (mut large, mut small) = (site.enter(user("large")).await, site.enter(user("small")).await);
    let mut writer = site.enter(user("writer")).await;
    large.ask_for("large").await;
    small.ask_for("small").await;

    for (topic, count) in [("small", 10), ("large", 250)] {
        for _ in 0..count {
            writer.publish(topic, &vec![1; 1_000_000], None).await;
        }
    }

    site.line_with("this client had the largest mailbox").await;
    assert_eq!(site.answer(user("late")).await, 0);
    assert_eq!(small.ping().await.len(), 10);
}
