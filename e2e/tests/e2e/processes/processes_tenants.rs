//! The connection quota and the isolation of a tenant while brokers fail.

use anyhow::Result;
use rustix::process::Signal;
use serde_json::json;
use std::net::SocketAddr;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::{Broker, READY_LIMIT, free_port, get};
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::relay::{LinkState, Relay};
use tidemill_e2e::wait::{until, until_true};

const QUOTA: usize = 4;
const REJECTIONS: &str = r#"tidemill_tenant_quota_exceeded_total{quota="connections",tenant="a"}"#;

fn add_tenant(config: &mut Config) {
    let tenant = json!({
        "name": "a",
        "listeners": config.listeners.0[0].name,
        "quotas": {"connections": QUOTA},
        "queue": {"ageSecs": 600},
    });
    config.tenants = vec![serde_json::from_value(tenant).unwrap()];
}

/// Each client repeats its login until it is connected.
async fn connect_all(broker: &Broker) -> Result<Vec<RawClient>> {
    let mut clients = Vec::new();
    for number in 0..QUOTA {
        let id = format!("device-{number}");
        let log_in = || async { RawClient::log_in(broker.mqtt(), &id, None).await.map(Some) };
        clients.push(until("a login within the quota", READY_LIMIT, log_in).await?);
    }
    Ok(clients)
}

#[tokio::test]
async fn the_quota_admits_the_clients_of_a_killed_drained_or_frozen_broker() -> Result<()> {
    let mut cluster = Processes::configured("tenants", 4, add_tenant).await?;
    cluster.wait_for_balance().await?;
    let mut clients = connect_all(&cluster.brokers[0]).await?;

    for lost in 0..3 {
        match lost {
            0 => cluster.brokers[lost].kill().await?,
            1 => cluster.brokers[lost].terminate().await?,
            _ => cluster.brokers[lost].signal(Signal::STOP)?,
        }
        let next = &cluster.brokers[lost + 1];
        clients = connect_all(next).await?;
        assert!(next.metric(REJECTIONS).await? < 1.0, "the quota rejected a client of broker {lost}");
        assert!(RawClient::log_in(next.mqtt(), "extra", None).await.is_err());
        assert!(next.metric(REJECTIONS).await? >= 1.0);
    }
    clients[0].round_trip().await
}

#[tokio::test]
async fn the_quota_admits_the_clients_of_a_broker_whose_links_are_cut() -> Result<()> {
    let target = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let relay = Relay::open(target).await?;
    // The other brokers open all links to the last one.
    let cluster = Processes::start_with(
        &unique("tenants-split"),
        Infrastructure::selected(3).await?,
        |number, config| {
            add_tenant(config);
            if let Some(peers) = config.peers.as_mut().filter(|_| number == 2) {
                (peers.address, peers.advertised) = (target.to_string(), Some(relay.address.to_string()));
            }
        },
    )
    .await?;
    cluster.wait_for_balance().await?;
    let _stranded = connect_all(&cluster.brokers[2]).await?;
    relay.set(LinkState::Cut);
    cluster.wait_until_replaced(2).await?;
    let mut clients = connect_all(&cluster.brokers[0]).await?;
    assert!(RawClient::log_in(cluster.brokers[1].mqtt(), "extra", None).await.is_err());
    assert!(cluster.brokers[1].metric(REJECTIONS).await? >= 1.0);
    clients[0].round_trip().await
}

#[tokio::test]
async fn a_restart_does_not_release_a_removed_entry() -> Result<()> {
    let mut cluster = Processes::configured("tenants-restart", 2, add_tenant).await?;
    connect_all(&cluster.brokers[0]).await?;
    for broker in &cluster.brokers {
        let mut config: Config = serde_saphyr::from_str(&std::fs::read_to_string(broker.config_file())?)?;
        config.tenants[0].listeners.clear();
        std::fs::write(broker.config_file(), serde_json::to_string(&config)?)?;
    }
    for restarts in [false, true] {
        for broker in &mut cluster.brokers {
            if restarts {
                broker.terminate_and_restart().await?;
            }
            let is_listed = async || Ok(get(broker.admin(), "/v1/tenants").await?.1.contains("listener "));
            until_true("the removed entry", READY_LIMIT, is_listed).await?;
            assert!(RawClient::log_in(broker.mqtt(), "device", None).await.is_err());
        }
    }
    Ok(())
}
