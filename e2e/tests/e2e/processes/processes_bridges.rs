//! A bridge from a cluster of broker processes to the cluster's own Kafka.

use crate::client::{connect, publish};
use crate::kafka::kafka_bridges::fixture::{
    LIMIT, bridge, bridges_command, buffered, numbers, open, send, send_packet,
};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::message::Seen;
use crate::processes::processes_buffers::start_cluster;
use futures::future::join_all;
use serde_json::json;
use std::cell::Cell;
use tidemill_core::packet::{PublishPacket, QoS, Version};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::bridge_kafka;
use tidemill_e2e::wait::{until, until_true};

const MESSAGES_EACH: u16 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_bridges_each_message_once_and_loses_none_when_a_broker_is_killed() {
    let topic = Topic::missing(kafka().unwrap());
    let mut bridge = bridge("data", &topic);
    bridge["kafka"] = bridge_kafka().unwrap();
    bridge["createTopics"] = json!({"partitions": 4, "replicationFactor": 1});
    let mut cluster = start_cluster(&unique("bridges"), &[bridge]).await;

    publish_to_remote_subscriber(&cluster).await;
    let client_ids = client_of_each_group("device");
    kill_under_load(&mut cluster, &client_ids).await;

    let records = topic.records().await;
    let with_key = |key: &str| -> Vec<_> {
        records.iter().filter(|record| record.key.as_deref() == Some(key)).collect()
    };
    for number in 0..cluster.brokers.len() {
        let client_id = format!("pump-{number}");
        let [plain, retained] = with_key(&client_id).try_into().unwrap();
        assert_eq!([plain.text(), retained.text()], ["plain", "retained"]);
        assert_eq!(retained.headers["mqtt-client-id"], client_id);
        assert_eq!(retained.headers["traceparent"], "00-1");
        assert!(retained.headers.contains_key("mqtt-retain"), "{retained:?}");
    }
    let values = topic.distinct_values().await;
    for client_id in client_ids {
        let prefix = format!("{client_id}:");
        let sequence: Vec<_> = values.iter().filter_map(|value| value.strip_prefix(&prefix)).collect();
        assert_eq!(sequence, numbers(MESSAGES_EACH), "{client_id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_sets_aside_the_blocking_message_of_another_broker() {
    let topic = Topic::missing(kafka().unwrap());
    let mut bridge = buffered("data", &topic);
    bridge["kafka"] = bridge_kafka().unwrap();
    let cluster = start_cluster(&unique("aside"), &[bridge]).await;
    let mut client = open(&cluster.brokers[0], connect(Version::V5, "pump")).await;
    send(&mut client, "data", "1").await;
    send(&mut client, "data", "2").await;

    let find = async || {
        let shown = bridges_command(&cluster.brokers[0], &["show", "data"]).await;
        let ids = shown["bridges"].as_array().unwrap().iter().map(|one| one["blocking"][0]["id"].as_str());
        Ok(ids.enumerate().find_map(|(owner, id)| Some((owner, id?.to_owned()))))
    };
    let (owner, id) = until("the blocking message", LIMIT, find).await.unwrap();
    let other = &cluster.brokers[(owner + 1) % cluster.brokers.len()];
    assert_eq!(bridges_command(other, &["set-aside", "data", &id]).await["id"], id);
    topic.create(1).await;
    assert_eq!(topic.values_through("2").await, ["2"]);
    assert_eq!(bridges_command(other, &["resend", "data"]).await["changed"], 1);
    assert_eq!(topic.values_through("1").await, ["2", "1"]);
}

/// Publishes a plain and a retained message on each broker. The subscriber is connected to broker 1.
async fn publish_to_remote_subscriber(cluster: &Processes) {
    let mut subscriber = open(&cluster.brokers[1], connect(Version::V5, "subscriber")).await;
    subscriber.subscribe(&[("data/state", QoS::AtLeastOnce)]).await;
    for (number, broker) in cluster.brokers.iter().enumerate() {
        let mut client = open(broker, connect(Version::V5, &format!("pump-{number}"))).await;
        send(&mut client, "data/state", "plain").await;
        let mut packet = PublishPacket { retain: true, ..publish("data/state", b"retained", Some(1)) };
        packet.properties.get_or_insert_default().user_properties.push(("traceparent".into(), "00-1".into()));
        send_packet(&mut client, packet).await;
        for expected in ["plain", "retained"] {
            assert_eq!(Seen::of(&subscriber.receive().await, Version::V5).payload, expected);
        }
    }
}

async fn kill_under_load(cluster: &mut Processes, client_ids: &[String]) {
    let (endpoints, acknowledged) = (cluster.endpoints(), Cell::new(0));
    let load = join_all(client_ids.iter().map(|id| publish_with_failover(&endpoints, id, &acknowledged)));
    let kill = async {
        until_true("100 acknowledgements", LIMIT, async || Ok(acknowledged.get() >= 100)).await.unwrap();
        cluster.brokers[0].kill().await.unwrap();
        let total = client_ids.len() * usize::from(MESSAGES_EACH);
        assert!(acknowledged.get() < total, "the load ended before the broker was killed");
    };
    tokio::join!(load, kill);
}

/// Publishes on broker 0. After an error, it continues on broker 1 with the unacknowledged message.
async fn publish_with_failover(endpoints: &[Endpoint], client_id: &str, acknowledged: &Cell<usize>) {
    let (next, broker) = (Cell::new(1), Cell::new(0));
    let attempt = || async {
        let (mut client, _) = RawClient::connect(&endpoints[broker.replace(1)], 4, client_id, true).await?;
        for number in next.get()..=MESSAGES_EACH {
            client.publish("data/load", format!("{client_id}:{number}").as_bytes(), 1, false).await?;
            next.set(number + 1);
            acknowledged.set(acknowledged.get() + 1);
        }
        Ok(Some(()))
    };
    until("all acknowledgements", 2 * LIMIT, attempt).await.unwrap();
}
