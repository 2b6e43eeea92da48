//! OpenTelemetry spans, traces and live tails of broker processes.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidemill_contract::config::PeerTls;
use tidemill_e2e::broker::{Broker, READY_LIMIT, free_port, get, request_json};
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Site, output_of};
use tidemill_e2e::wait::until;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

/// The files and the port of `otlp.py`.
struct Collector {
    site: Site,
    port: u16,
    tls: PeerTls,
    /// The config section `tracing`.
    tracing: Value,
}

impl Collector {
    fn prepare() -> Result<Self> {
        let (site, port) = (Site::create()?, free_port()?);
        std::fs::create_dir(site.path("collector"))?;
        let tls = Authority::create(site.path("collector").as_ref())?.member(HOST)?;
        let headers = site.write("headers", "X-Key: s3cret\n")?;
        let endpoint = format!("https://{HOST}:{port}");
        let otlp =
            json!({"endpoint": endpoint, "caFile": tls.ca_file, "headersFile": headers, "sampleRatio": 1});
        Ok(Self { site, port, tls, tracing: json!({"otlp": otlp}) })
    }

    async fn check(&self, of_publisher: &Broker, of_subscribers: &Broker) -> Result<()> {
        let mut script = self.site.script("otlp.py")?;
        script.arg(self.port.to_string()).args([&self.tls.certificate_file, &self.tls.key_file]);
        let endpoints = [of_publisher.mqtt(), of_subscribers.mqtt(), of_subscribers.admin()];
        let output = output_of(script.args(endpoints.map(|endpoint| endpoint.port.to_string()))).await?;
        assert!(output.contains("2 traces are complete"), "{output}");
        Ok(())
    }
}

#[tokio::test]
async fn a_standalone_broker_exports_one_trace_per_message() -> Result<()> {
    let collector = Collector::prepare()?;
    let broker = collector.site.broker(json!({"tracing": collector.tracing})).await?;

    collector.check(&broker, &broker).await
}

#[tokio::test]
async fn a_cluster_exports_one_trace_per_message_and_traces_a_restarted_broker() -> Result<()> {
    let collector = Collector::prepare()?;
    let mut cluster = Processes::configured("tracing", 2, |config| {
        config.tracing = serde_json::from_value(collector.tracing.clone()).unwrap();
    })
    .await?;
    cluster.wait_for_balance().await?;
    let (_, trace) =
        request_json(cluster.brokers[1].admin(), "POST", "/v1/traces", r#"{"filter": "late"}"#).await?;
    let path =
        format!("/v1/traces/{}", serde_json::from_str::<Value>(&trace)?["id"].as_str().context(trace)?);
    let mut socket = TcpStream::connect((HOST, cluster.brokers[0].admin().port)).await?;
    socket.write_all(b"GET /v1/tail?filter=late HTTP/1.1\r\nhost: localhost\r\n\r\n").await?;
    let mut tail = BufReader::new(socket).lines();
    read_until(&mut tail, r#""type":"started""#).await?;
    collector.check(&cluster.brokers[0], &cluster.brokers[1]).await?;

    cluster.brokers[1].terminate_and_restart().await?;

    let tail = tokio::spawn(async move { read_until(&mut tail, r#""topic":"late""#).await });
    until("a publish at the restarted broker in the trace and the tail", READY_LIMIT, || async {
        let (mut client, _) = RawClient::connect(cluster.brokers[1].mqtt(), 5, "sensor", true).await?;
        client.publish("late", b"x", 0, false).await?;
        client.round_trip().await?;
        let (_, page) = get(cluster.brokers[0].admin(), &path).await?;
        Ok((page.contains(r#""kind":"published""#) && tail.is_finished()).then_some(()))
    })
    .await?;
    tail.await?
}

async fn read_until(lines: &mut Lines<BufReader<TcpStream>>, text: &str) -> Result<()> {
    while !lines.next_line().await?.context("the tail was closed")?.contains(text) {}
    Ok(())
}
