//! The live tail.

use super::is_tracing;
use crate::client::Client;
use crate::http::request;
use crate::steps::{ClientSteps, Endpoint};
use crate::worlds::{World, in_both_worlds, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tidemill_core::packet::Version;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) const PATIENCE: Duration = Duration::from_secs(60);

in_both_worlds!(
    a_tail_shows_all_brokers_and_changes_no_puback,
    a_stopped_reader_skips_messages_and_counts_them
);

pub(crate) struct Tail(Lines<BufReader<TcpStream>>);

impl Tail {
    /// Uses HTTP/1.0, whose body is not chunked.
    pub(crate) async fn open(admin: SocketAddr, query: &str) -> Self {
        let mut socket = TcpStream::connect(admin).await.unwrap();
        socket
            .write_all(format!("GET /v1/tail?{query} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut lines = BufReader::new(socket).lines();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        let mut tail = Self(lines);
        let first = tail.line().await;
        assert_eq!((&first["type"], &first["missing"]), (&json!("started"), &json!([])), "{first}");
        tail
    }

    /// `null` at the end of the stream.
    async fn line(&mut self) -> Value {
        let line = timeout(PATIENCE, self.0.next_line()).await.unwrap().unwrap();
        line.map_or(Value::Null, |line| serde_json::from_str(&line).unwrap())
    }

    /// The next line that is not a heartbeat.
    pub(crate) async fn next(&mut self) -> Value {
        for _ in 0..30 {
            let line = self.line().await;
            if line["type"] != "heartbeat" {
                return line;
            }
        }
        panic!("the tail has only heartbeats")
    }
}

async fn a_tail_shows_all_brokers_and_changes_no_puback() {
    let world = World::start().await;
    let mut tail = Tail::open(world.all()[0].admin_address(), "filter=a/%23&payloadBytes=5").await;

    for (number, broker) in world.all().into_iter().enumerate() {
        let mut client = Client::connect(broker.addresses()[0], Version::V5, "sensor").await;
        client.publish("other", b"x", None).await;
        client.publish("a/b", b"21\n\xC2\xB0C", Some(1)).await;
        assert_eq!(client.receive().await.body[2], 0x10, "No matching subscribers");
        let line = tail.next().await;
        assert_eq!([&line["topic"], &line["publisher"], &line["payloadText"]], ["a/b", "sensor", "21\n°"]);
        assert_eq!((&line["broker"], &line["truncated"]), (&json!(format!("broker-{number}")), &json!(true)));
    }
    assert_eq!(tail.line().await, json!({"type": "heartbeat", "missing": []}));

    drop(tail);
    let closed = until(|| !world.all().into_iter().any(is_tracing));
    timeout(Duration::from_secs(25), closed).await.expect("the tail is closed before its lease expires");
}

async fn a_stopped_reader_skips_messages_and_counts_them() {
    const PUBLISHED: u64 = 900;
    let world = World::start().await;
    let mut tail = Tail::open(world.all()[0].admin_address(), "filter=a&payloadBytes=65536").await;

    // 56 MiB exceed the ring buffers and the socket buffers.
    for _ in 0..3 {
        let mut client = Client::connect(world.address(), Version::V5, "").await;
        for _ in 0..PUBLISHED / 3 {
            client.publish_acked("a", &vec![b'x'; 65_536], 1).await;
        }
    }

    let (mut received, mut skipped) = (0, 0);
    while received + skipped < PUBLISHED {
        let line = tail.next().await;
        match line["type"].as_str() {
            Some("message") => received += 1,
            _ => skipped += line["count"].as_u64().unwrap(),
        }
    }
    assert!(received > 0 && skipped > 0, "{received} received, {skipped} skipped");
    assert_eq!(received + skipped, PUBLISHED);
}

#[tokio::test(flavor = "multi_thread")]
async fn tails_are_limited_and_block_neither_probes_nor_the_shutdown() {
    let world = World::start().await;
    let (admin, mut tails) = (world.all()[0].admin_address(), Vec::new());
    for _ in 0..16 {
        tails.push(Tail::open(admin, "filter=$SYS/health").await);
    }

    assert_eq!(request(admin, "GET", "/v1/tail?filter=a").await.status, 429);
    assert_eq!(request(admin, "GET", "/healthz").await.status, 200);
    assert_eq!(world.get("/v1/traces").await["tails"], 16);

    timeout(PATIENCE, Box::pin(world.restart())).await.unwrap();
    for mut tail in tails {
        assert_eq!(tail.next().await["type"], "ended");
        assert_eq!(tail.next().await, Value::Null);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_shows_sys_topics() {
    let world = World::start_with("mqtt: {sysIntervalSecs: 1}").await;
    let mut tail = Tail::open(world.all()[0].admin_address(), "filter=$SYS/broker/uptime").await;

    assert_eq!(tail.next().await["topic"], "$SYS/broker/uptime");
}
