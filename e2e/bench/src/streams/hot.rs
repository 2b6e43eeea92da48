//! Appends to a stream of one partition, and receives from its log.

use super::load::{
    self, BATCH, Check, ONCE, PAYLOAD_BYTES, READER, ROUND, SENDERS, UNTIL_ACKED, percentiles,
};
use crate::table::Figure;
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use std::time::{Duration, Instant};
use tidemill_contract::config::{Config, Kafka};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::processes::unique;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wire::{Publish, kind, put_publish};

pub(super) async fn run(kafka: Option<&str>, count: usize) -> Result<Vec<Figure>> {
    let folder = tempfile::tempdir()?;
    let streams = serde_json::from_value(json!([
        { "name": "acked", "filters": ["acked/#"] },
        { "name": "once", "filters": ["once/#"], "deliveries": 1 },
    ]))?;
    let kafka = kafka.map(|servers| Kafka {
        topic_prefix: Some(unique("bench")),
        partitions: 2,
        replication_factor: 1,
        min_in_sync_replicas: 1,
        create_topics: true,
        ..Kafka::at(servers.to_owned())
    });
    let broker = Broker::start(folder.path(), Config { streams, kafka, ..Config::default() }, &[]).await?;
    let [acked, once] = ["acked", "once"].map(|name| StreamClient::new(broker.admin(), name));
    tokio::try_join!(acked.wait_until_served(), once.wait_until_served())?;

    let published = publish(&broker, "once", count).await?;
    let mut figures = vec![load::append(&acked, "acked", count).await?];
    figures.extend(percentiles(READER, &receive(&acked, Role::Reader, count).await?));
    figures.extend(percentiles(UNTIL_ACKED, &receive(&acked, Role::Acknowledges, count).await?));
    figures.extend(percentiles(ONCE, &receive(&once, Role::Takes, count).await?));
    figures.push(published);
    Ok(figures)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Reader,
    Takes,
    Acknowledges,
}

/// Goes through the stream from its start. Returns how long the broker took for each 1,000, in however many answers.
async fn receive(client: &StreamClient, role: Role, count: usize) -> Result<Vec<Duration>> {
    let (mut check, mut times) = (Check::default(), vec![Duration::ZERO; count / BATCH]);
    let mut request = json!({ "wait": "20s" });
    if role != Role::Reader {
        request["consumer"] = json!("bench");
    }
    while check.count() < count {
        request["max"] = json!(BATCH - check.count() % BATCH);
        let started = Instant::now();
        let answer = client.call("POST", "/receive", request.to_string()).await?;
        times[check.count() / BATCH] += started.elapsed();
        let answer = check.answer(&answer)?;
        match role {
            Role::Reader => request["last"] = json!(answer.last),
            Role::Takes => {}
            Role::Acknowledges => {
                let ids: Vec<_> = answer.messages.iter().map(|message| message.id.as_str()).collect();
                client.ack("bench", &ids).await?;
            }
        }
    }
    Ok(times)
}

async fn publish(broker: &Broker, stream: &str, count: usize) -> Result<Figure> {
    let started = Instant::now();
    try_join_all((0..SENDERS).map(async |sender| {
        let topic = format!("{stream}/{sender}");
        let mut connection = Connection::open(broker.mqtt(), &topic, true).await?;
        for round in 0..count / ROUND {
            for (packet_id, payload) in (1..).zip(load::batch(sender, round)) {
                let publish = Publish { topic: &topic, qos: 1, retain: false, dup: false, packet_id };
                put_publish(&mut connection.output, publish, false, PAYLOAD_BYTES);
                connection.output.extend_from_slice(&payload);
            }
            for _ in 0..BATCH {
                ensure!(connection.exchange().await?.kind() == kind::PUBACK, "no PUBACK");
            }
        }
        Ok(())
    }))
    .await?;
    Ok(load::rate("messages appended per second by MQTT, QoS 1", count, started.elapsed()))
}
