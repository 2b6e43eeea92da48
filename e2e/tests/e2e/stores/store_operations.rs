//! Databases as their administrators run them: URLs, private certificates, a full server and a restore.

use super::store_postgres::writer::{assert_rejected, inspect};
use crate::kafka::kafka_bridges::fixture::{Fixture, LIMIT, send};
use anyhow::Result;
use serde_json::json;
use std::os::unix::fs::{MetadataExt, chown};
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::admin::trouble::Affected;
use tidemill_contract::config::{Postgres, PostgresDurability, StoreTls, Valkey};
use tidemill_e2e::broker::request;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{Site, output_of};
use tidemill_e2e::stores::postgres::PostgresServers;
use tidemill_e2e::stores::valkey::{PASSWORD, ValkeyServers};
use tidemill_e2e::stores::{Section, Topology};
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::{until, until_true};

async fn start(valkey: &Valkey) -> Fixture {
    Fixture::with_config(json!({"valkey": valkey, "sessions": {"queue": {"ageSecs": 3_600}}})).await
}

#[tokio::test]
async fn a_url_a_durable_service_and_certificates_without_extensions_are_accepted() -> Result<()> {
    let (servers, site) = (PostgresServers::start(Topology::Single).await?, Site::create()?);
    let (primary, plain) = (servers.primary(), servers.config("managed"));
    let url = format!(
        "postgresql://tidemill:first%2Dpassword@{}/{}?sslmode=require\n",
        plain.address, plain.database
    );
    let url_file = Some(site.write("url", &url)?.into());
    let config = |ca: &str, verify_hostname| Postgres {
        url_file: Option::clone(&url_file),
        durability: Some(PostgresDurability::Server),
        tls: Some(StoreTls { ca_file: Some(site.path(ca).into()), verify_hostname, ..StoreTls::default() }),
        schema: plain.schema.clone(),
        ..Postgres::default()
    };
    let request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    for line in [
        &format!("{request} -x509 -subj /CN=127.0.0.1 -keyout root.key -out root.pem"),
        &format!("{request} -subj /CN=project:instance -keyout old.key -out csr"),
        "openssl x509 -req -in csr -CA root.pem -CAkey root.key -out old.pem",
    ] {
        output_of(&mut site.command(line)).await?;
    }
    let data: String = primary.value("current_setting('data_directory')").await?;
    primary.set("fsync", "off").await?;
    for (name, verify_hostname) in [("root", None), ("old", Some(false))] {
        primary.set("ssl", "off").await?;
        for (from, to) in [("pem", "crt"), ("key", "key")] {
            let to = format!("{data}/server.{to}");
            std::fs::copy(site.path(&format!("{name}.{from}")), &to)?;
            chown(to, Some(std::fs::metadata(&data)?.uid()), None)?;
        }
        primary.set("ssl", "on").await?;
        inspect(&config("root.pem", verify_hostname)).await?;
        assert_rejected(&config("ca.crt", Some(false)), "invalid peer certificate").await;
    }
    assert_rejected(&config("root.pem", None), "tls.verifyHostname: false").await;
    Ok(())
}

#[tokio::test]
async fn a_full_valkey_accepts_the_deletion_of_retained_messages() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let fixture = start(&servers.config("full")).await;
    let mut client = RawClient::log_in(fixture.broker.mqtt(), "writer", None).await?;
    for topic in ["a", "b"] {
        client.publish(topic, b"1", 1, true).await?;
    }
    servers.run_on_all("CONFIG SET maxmemory 1").await?;
    let blocked = tokio::spawn(async move { client.publish("c", b"1", 1, true).await });
    fixture.broker.wait_for_store(StoreState::Refused).await?;

    assert_eq!(request(fixture.broker.admin(), "DELETE", "/v1/retained/a").await?.0, 204);
    assert!(blocked.await?.is_err(), "an ordinary publish used the reserve");
    RawClient::log_in(fixture.broker.mqtt(), "cleaner", None).await?.publish("b", b"", 1, true).await
}

#[tokio::test]
async fn a_stream_without_a_definition_is_reported_and_continues_when_it_is_defined() -> Result<()> {
    let (servers, site) = (ValkeyServers::start(Topology::Single).await?, Site::create()?);
    let url = site.write("url", &format!("redis://:{PASSWORD}@{}/3", servers.nodes[0].address))?;
    let valkey = Valkey { url_file: Some(url.into()), min_replicas: Some(0), ..Valkey::default() };
    let (mut first, definition) = (start(&valkey).await, r#"{"filters": ["orders"]}"#);
    let stream = StreamClient::new(first.broker.admin(), "orders");
    stream.call("PUT", "", definition).await?;
    stream.wait_until_served().await?;
    stream.call("DELETE", "", "").await?;
    stream.call("PUT", "", definition).await?;
    stream.wait_until_served().await?;
    send(&mut first.client("pump").await, "orders", "1").await;
    stream.receive(json!({"consumer": "c"})).await?;
    first.broker.terminate().await?;
    servers.nodes[0].wait_for("INFO keyspace", "db3:").await?;

    let second = start(&valkey).await;
    second.wait_for_issue(Affected::Streams, "without a definition: orders.").await;
    let stream = StreamClient::new(second.broker.admin(), "orders");
    let mismatch = stream.call("PUT", "", r#"{"filters": ["orders"], "partitions": 3}"#).await;
    assert!(format!("{mismatch:?}").contains("requires partitions: "), "{mismatch:?}");
    stream.call("PUT", "", definition).await?;
    assert_eq!(stream.read("earliest", 1).await?.messages[0].payload, "1");
    second.broker.wait_until_healthy().await.map(drop)
}

/// Follows the steps of `docs/backup.md#restore-valkey`.
#[tokio::test]
async fn an_rdb_file_is_restored_and_reported_as_a_rollback() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let mut fixture = start(&servers.config("restored")).await;
    let id = fixture.broker.wait_for_store(StoreState::Reached).await?.id;
    RawClient::log_in(fixture.broker.mqtt(), "writer", None).await?.publish("a", b"1", 1, true).await?;
    let node = &servers.nodes[0];
    node.run("SAVE").await?;
    let saved: u64 = node.query("HGET {restored}:lanes 1:0").await?;
    let file = fixture.config_file().with_file_name("data/store-heartbeat");
    let is_newer = async || {
        let text = std::fs::read_to_string(&file)?;
        Ok(text
            .split_whitespace()
            .last()
            .and_then(|beat| beat.parse::<u64>().ok())
            .filter(|beat| *beat > saved))
    };
    until("a later heartbeat", LIMIT, is_newer).await?;
    fixture.broker.terminate().await?;

    node.process.kill()?;
    std::fs::remove_dir_all(node.directory.join("appendonlydir"))?;
    let settings = node.directory.join("server.conf");
    std::fs::write(
        &settings,
        std::fs::read_to_string(&settings)?.replace("appendonly yes", "appendonly no"),
    )?;
    node.process.relaunch()?;
    node.wait_for("PING", "PONG").await?;
    node.run("CONFIG SET appendonly yes").await?;
    node.wait_for("INFO persistence", "aof_rewrite_in_progress:0").await?;

    fixture.broker.restart().await?;
    let store = fixture.broker.wait_for_store(StoreState::Reached).await?;
    assert_eq!((store.id, store.generation, store.last_loss.is_some()), (id, Some(2), true));
    assert_eq!(request(fixture.broker.admin(), "GET", "/v1/retained/a").await?.0, 200);
    Ok(())
}

#[tokio::test]
async fn the_leases_reveal_a_rollback_to_a_broker_without_its_files() -> Result<()> {
    let (servers, name) = (ValkeyServers::start(Topology::Single).await?, unique("rollback"));
    let infrastructure = Infrastructure::of(vec![Section::Valkey(servers.config("leased")).into()])?;
    let mut cluster = Processes::start_in(&name, infrastructure).await?;
    let (broker, node) = (&mut cluster.brokers[0], &servers.nodes[0]);
    broker.wait_for_store(StoreState::Reached).await?;
    let counter = async || node.query::<u64>("HGET {leased}:lanes 1:0").await;
    let saved = counter().await?;
    let file = broker.config_file().with_file_name("data/store-heartbeat");
    // The first restart has no rollback. The counter is then set back twice.
    for generation in 1..=3 {
        let last = counter().await?;
        until_true("a later heartbeat", LIMIT, async || Ok(counter().await? > last && file.exists())).await?;
        broker.terminate().await?;
        std::fs::remove_file(&file)?;
        if generation > 1 {
            node.run(&format!("HSET {{leased}}:lanes 1:0 {saved}")).await?;
        }
        broker.restart().await?;
        let store = broker.wait_for_store(StoreState::Reached).await?;
        assert_eq!((store.generation, store.last_loss.is_some()), (Some(generation), generation > 1));
    }
    Ok(())
}
