//! Failures of the collector, and the config. The end-to-end tests decode the spans.

use super::tail::PATIENCE;
use crate::client::Client;
use crate::steps::Endpoint;
use crate::worlds::{World, until};
use axum::http::StatusCode;
use std::sync::Arc;
use tidemill_broker::assembly::check_files;
use tidemill_contract::yaml::parse_config;
use tidemill_core::packet::{QoS, Version};
use tokio::net::TcpListener;

async fn start(path: &str) -> (World, TcpListener, Client) {
    let collector = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}{path}", collector.local_addr().unwrap());
    let world =
        World::start_with(&format!("tracing: {{otlp: {{endpoint: '{endpoint}', sampleRatio: 1}}}}")).await;
    let client = Client::connect(world.address(), Version::V3_1_1, "c").await;
    (world, collector, client)
}

fn spans(world: &World, outcome: &str) -> u64 {
    world.counted(&format!("tidemill_otlp_spans_total{{outcome=\"{outcome}\"}}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_continue_while_the_collector_is_frozen_or_dead() {
    let (world, collector, mut client) = start("/?key=s3cret").await;
    client.publish("a", b"first", None).await;
    let mut frozen = Some((tokio::time::timeout(PATIENCE, collector.accept()).await.unwrap(), collector));
    client.subscribe(&[("a", QoS::AtMostOnce)]).await;

    for number in 0..1_000_u32 {
        if number == 500 {
            drop(frozen.take());
        }
        client.publish("a", &number.to_be_bytes(), None).await;
        assert_eq!(client.receive().await.message().2, number.to_be_bytes());
    }

    assert_eq!(spans(&world, "exported"), 0);
    assert!(!world.get("/v1/config").await.to_string().contains("s3cret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_temporary_failures_are_retried() {
    let (world, collector, mut client) = start("/otlp/v1/traces").await;
    let one_span_rejected = "\x0a\x02\x08\x01";
    let responses = [(503, ""), (200, ""), (401, ""), (200, one_span_rejected)];
    let responses = Arc::new(parking_lot::Mutex::new(responses.into_iter()));
    let respond = move |_: bytes::Bytes| {
        let (status, body) = responses.lock().next().unwrap();
        std::future::ready((StatusCode::from_u16(status).unwrap(), body))
    };
    let routes = axum::Router::new().route("/otlp/v1/traces", axum::routing::post(respond));
    tokio::spawn(async move { axum::serve(collector, routes).await });

    for failed in 0..3 {
        client.publish("a", b"", None).await;
        until(|| spans(&world, "exported") + spans(&world, "failed") > failed).await;
        assert_eq!((spans(&world, "exported"), spans(&world, "failed")), (1, failed));
    }
}

#[test]
fn invalid_settings_are_rejected_without_their_secrets() {
    let config = |keys: &str| parse_config(&format!("tracing: {{otlp: {{{keys}}}}}")).unwrap();
    for (keys, cause) in [
        ("endpoint: 'localhost:4318'", "such as http://collector:4318"),
        ("endpoint: 'http://u:s3cret@localhost'", "must not contain credentials"),
        ("endpoint: 'http://localhost', caFile: ca", "requires an https:// endpoint"),
        ("endpoint: 'http://localhost', sampleRatio: 10", "must be 0 to 1"),
        ("endpoint: 'http://localhost', spansPerSecond: 0", "must be 1 to 10000"),
    ] {
        let error = config(keys).check().unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("s3cret"), "{error}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = config(&format!("endpoint: 'http://localhost', headersFile: '{}'", file.path().display()));
    for (text, cause) in [("# key\r\nkey=s3cret", "line 2 is not an HTTP header"), ("\n", "has no header")] {
        std::fs::write(&file, text).unwrap();
        let error = check_files(&config).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("s3cret"), "{error}");
    }
}
