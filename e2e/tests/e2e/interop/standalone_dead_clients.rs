//! Clients that stop responding to TCP segments. On some kernels, a filter on a TCP socket needs root.

use crate::client::{Client, connect, will};
use serde_json::json;
use socket2::{SockFilter, SockRef};
use std::time::Duration;
use tidemill_core::packet::{Connect, Packet, QoS, Version};
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::wait::until;
use tokio::net::TcpStream;

/// Connects with a will on the topic `name`, and then discards every incoming segment.
async fn dead_client(port: u16, name: &str, keep_alive_secs: u16) -> Client {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let socket = SockRef::from(&stream).try_clone().unwrap();
    let mut client = Client::over(stream, Version::V5);
    let connect = Connect { keep_alive_secs, will: will(name, 0), ..connect(Version::V5, name) };
    client.send(Packet::Connect(Box::new(connect))).await;
    assert_eq!(client.receive().await.body[1], 0, "the reason code of CONNACK");
    // The BPF instruction `ret 0`.
    socket.attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]).unwrap();
    client
}

#[tokio::test]
async fn tcp_keep_alive_detects_a_dead_client_only_if_it_has_no_mqtt_keep_alive() {
    let disabled = free_port().unwrap();
    let config = json!({"listeners": [
        {"name": "a", "protocol": "mqtt", "address": "127.0.0.1:0", "tcpKeepAliveSecs": 1},
        {"name": "b", "protocol": "mqtt", "address": format!("127.0.0.1:{disabled}"), "tcpKeepAliveSecs": 0},
    ]});
    let broker = Broker::with_json(config).await.unwrap();
    let enabled = broker.mqtt().port;
    let mut watcher = Client::connect(([127, 0, 0, 1], enabled).into(), Version::V3_1_1, "watcher").await;
    watcher.subscribe(&[("#", QoS::AtMostOnce)]).await;

    let _clients = [
        dead_client(enabled, "sleeping", 600).await,
        dead_client(disabled, "disabled", 0).await,
        dead_client(enabled, "dead", 0).await,
    ];

    assert_eq!(watcher.receive().await.message().0, "dead");
    let limit = Duration::from_secs(60);
    let first_loss = || async {
        Ok(broker.log()?.lines().find(|line| line.contains("connection_lost")).map(str::to_owned))
    };
    let line = until("a lost connection in the log", limit, first_loss).await.unwrap();
    assert!(line.contains(r#""client_id":"dead""#), "{line}");
    broker.wait_for_metric("tidemill_connections", |count| count == 3.0).await.unwrap();
}
