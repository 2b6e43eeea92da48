//! The clients of a tenant at its connection quota move to another broker.

use anyhow::Result;
use rustix::process::Signal;
use serde_json::json;
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

const QUOTA: usize = 4;
const REJECTIONS: &str = r#"tidemill_tenant_quota_exceeded_total{quota="connections",tenant="a"}"#;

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
    let mut cluster =
        Processes::start_with(&unique("tenants"), Surroundings::selected(4).await?, |_, config| {
            let tenant = json!({
                "name": "a",
                "listeners": config.listeners.0[0].name,
                "quotas": {"connections": QUOTA},
                "queue": {"ageSecs": 600},
            });
            config.tenants = vec![serde_json::from_value(tenant).unwrap()];
        })
        .await?;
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
