//! `/v1/import/mosquitto` on one broker and on three.

use crate::http::request_with;
use crate::worlds::{World, in_both_worlds};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PATH: &str = "/v1/import/mosquitto";

in_both_worlds!(
    every_broker_rejects_a_second_import_until_the_first_ends,
    an_oversized_body_is_rejected_before_it_is_sent,
);

async fn every_broker_rejects_a_second_import_until_the_first_ends() {
    let world = World::start().await;
    let expect_everywhere = async |status| {
        for broker in world.all() {
            let response = request_with(broker.admin_address(), "POST", PATH, "").await;
            assert_eq!(response.status, status, "{response:?}");
        }
    };
    let mut first = TcpStream::connect(world.all()[0].admin_address()).await.unwrap();
    let headers = "host: localhost\r\nconnection: close\r\ncontent-length: 1\r\nexpect: 100-continue";
    first.write_all(format!("POST {PATH} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();
    let mut status = [0; 12];
    first.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 100");

    expect_everywhere(409).await;

    first.write_all(b"x").await.unwrap();
    first.read_to_end(&mut Vec::new()).await.unwrap();
    expect_everywhere(400).await;
}

async fn an_oversized_body_is_rejected_before_it_is_sent() {
    let world = World::start().await;
    for (path, limit) in [(PATH, "268435456"), ("/v1/traces", "2097152")] {
        let mut socket = TcpStream::connect(world.all()[0].admin_address()).await.unwrap();
        let headers =
            "host: localhost\r\nconnection: close\r\ncontent-length: 300000000\r\nexpect: 100-continue";
        socket.write_all(format!("POST {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();

        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();

        assert!(response.starts_with("HTTP/1.1 413") && response.contains(limit), "{response}");
    }
}
