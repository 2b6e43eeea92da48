//! Kafka restarts from an older copy of its data while a cluster is running.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;
use tidemill_e2e::kafka::{KafkaCluster, Settings};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

const PATIENCE: Duration = Duration::from_secs(90);
/// More than [`NEW`], so that all new messages reuse offsets.
const LOST: u8 = 60;
const NEW: u8 = 10;

struct Subscriber {
    id: String,
    endpoint: Endpoint,
    client: RawClient,
}

impl Subscriber {
    /// Receives `count` different messages of `topic`. Reconnects only if the broker closes the connection.
    async fn receive(&mut self, topic: &str, count: u8) -> Result<()> {
        let mut missing: BTreeSet<_> = (0..count).collect();
        let receiving = async {
            while !missing.is_empty() {
                self.client.set_patience(2 * PATIENCE);
                match self.client.next_delivery().await {
                    Ok(delivery) => {
                        missing.retain(|number| delivery.topic != topic || delivery.payload != [*number])
                    }
                    Err(_) => self.reconnect().await?,
                }
            }
            anyhow::Ok(())
        };
        let received = tokio::time::timeout(PATIENCE, receiving).await;
        received.with_context(|| format!("{} did not receive {missing:?} on {topic}", self.id))?
    }

    async fn reconnect(&mut self) -> Result<()> {
        let connect = || async { Ok(RawClient::connect(&self.endpoint, 5, &self.id, false).await.ok()) };
        let (client, is_present) = until("a new connection", PATIENCE, connect).await?;
        ensure!(is_present, "{} lost its session", self.id);
        self.client = client;
        Ok(())
    }
}

/// Publishes `count` messages, and waits until every subscriber has received them.
async fn exchange(endpoint: &Endpoint, subscribers: &mut [Subscriber], topic: &str, count: u8) -> Result<()> {
    for number in 0..count {
        let publish = || async {
            let Ok((mut client, _)) = RawClient::connect(endpoint, 4, "publisher", true).await else {
                return Ok(None);
            };
            Ok(client.publish(topic, &[number], 1, false).await.ok())
        };
        until("a PUBACK", PATIENCE, publish).await?;
    }
    try_join_all(subscribers.iter_mut().map(|subscriber| subscriber.receive(topic, count))).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn connected_sessions_receive_new_messages_after_kafka_is_rolled_back() -> Result<()> {
    let kafka = KafkaCluster::start(Settings::default()).await?;
    let processes = Processes::start_on(&unique("rollback"), &vec![kafka.bootstrap_servers(); 2]).await?;
    processes.wait_for_balance().await?;
    let endpoints = processes.endpoints();
    let mut subscribers = Vec::new();
    for (number, endpoint) in endpoints.iter().enumerate() {
        for id in client_of_each_group(&format!("subscriber-{number}")) {
            let client = RawClient::subscriber(endpoint, 5, &id, false, "t/#", 1).await?;
            subscribers.push(Subscriber { id, endpoint: endpoint.clone(), client });
        }
    }
    let (data, backup) = (kafka.data(1), kafka.data(1).with_extension("backup"));
    kafka.freeze(1)?;
    ensure!(Command::new("cp").arg("-a").arg(&data).arg(&backup).status()?.success(), "the backup failed");
    kafka.thaw(1)?;
    exchange(&endpoints[0], &mut subscribers, "t/lost", LOST).await?;
    for subscriber in &mut subscribers {
        // A SUBACK follows a commit, so every partition group has state that is newer than the backup.
        subscriber.client.subscribe("other", 1).await?;
    }

    kafka.kill(1)?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&backup, &data)?;
    kafka.restart(1).await?;

    exchange(&endpoints[0], &mut subscribers, "t/new", NEW).await.with_context(|| processes.warnings())
}
