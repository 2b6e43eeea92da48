//! `bench` and `sub` when a broker is slow or unavailable, or rejects a client.

use super::{LIMIT, Site};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

fn bench(site: &Site, options: &str) -> String {
    format!("bench 127.0.0.1:{} {options}", site.broker.mqtt().port)
}

#[tokio::test]
async fn bench_reports_a_rejected_login_and_an_empty_password_file() {
    let site = Site::start(json!({})).await;
    site.json("clients ban --address 127.0.0.1").await;

    site.expect(&bench(&site, "--pairs 1"), 4, "not authorized hint: Check --username").await;
    site.expect(&bench(&site, "-u load --password-file /dev/null"), 2, "it is empty").await;
}

#[tokio::test]
async fn bench_deletes_the_sessions_of_an_unavailable_address() {
    let site = Site::start(json!({})).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = format!("{} --pairs 1 --persistent --duration 10ms", proxy.local_addr().unwrap());
    let arguments = bench(&site, &options);
    let forward_once = async {
        let (mut client, _) = proxy.accept().await.unwrap();
        drop(proxy);
        let mut broker = TcpStream::connect(("127.0.0.1", site.broker.mqtt().port)).await.unwrap();
        drop(copy_bidirectional(&mut client, &mut broker).await);
    };

    tokio::join!(forward_once, site.expect(&arguments, 0, "Lost: 0"));

    site.expect("sessions", 0, "No sessions").await;
}

#[tokio::test]
async fn bench_deletes_its_sessions_after_an_unexpected_message() {
    let site = Site::start(json!({})).await;
    let arguments = bench(&site, "--pairs 100 --rate 10 --persistent --duration 1h");
    let publish = async {
        let message = site.json("sub bench/# --count 1").await;
        site.json(&format!("pub {} other", message["topic"].as_str().unwrap())).await;
    };

    tokio::join!(publish, site.expect(&arguments, 1, "another topic, QoS or size"));

    site.expect("sessions", 0, "No sessions").await;
}

#[tokio::test]
async fn bench_prints_its_result_after_ctrl_c_despite_a_backlog() {
    let site = Site::start(json!({})).await;
    let arguments = bench(&site, "--pairs 1 --rate 1000000 --qos 2 --persistent --duration 1h");
    let child = site.cli(&arguments).spawn().unwrap();
    site.cli("sub bench/# --count 1 --for 1m").output().await.unwrap();

    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();

    let output = timeout(LIMIT, child.wait_with_output()).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("Published:"), "{output:?}");
}

#[tokio::test]
async fn sub_reports_a_broker_that_delays_the_start_beyond_the_duration() {
    let site = Site::start(json!({})).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let arguments = format!("sub t --for 1ms --url {}", listener.local_addr().unwrap());
    let respond_slowly = async {
        let (mut client, _) = listener.accept().await.unwrap();
        client.read_u8().await.unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/x-ndjson\r\n\r\n").await.unwrap();
        sleep(Duration::from_millis(200)).await;
        let line = json!({"type": "started", "filter": "t", "missing": [{"broker": "b", "reason": "is unreachable"}]});
        client.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        client
    };

    tokio::join!(respond_slowly, site.expect(&arguments, 8, "b is unreachable"));
}
