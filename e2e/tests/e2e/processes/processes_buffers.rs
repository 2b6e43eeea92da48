//! Buffered, inbound and MQTT bridges on three broker processes.

pub(crate) mod load;

use crate::client::{Client, connect};
use crate::kafka::kafka_bridges::fixture::{
    LATE_COMMIT, LATE_INIT, LIMIT, OWNER, assert_unacknowledged, bridge_status, buffered, exactly_once,
    expect_pubacks, fill_buffer, kafka, numbers, open, send, send_numbers, set_bridges, through,
};
use crate::kafka::kafka_bridges::topic::Topic;
use load::Load;
use rdkafka::error::RDKafkaErrorCode::{ConcurrentTransactions, InvalidProducerEpoch, ProducerFenced};
use rustix::process::Signal;
use serde_json::{Value, json};
use tidemill_contract::config::Config;
use tidemill_core::packet::Version;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::{self, is_soak};
use tidemill_e2e::kafka::{ApiKey, CutPoint, Request};
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::stores::Kind;
use tidemill_e2e::wait::{until, until_true};

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_under_load_causes_no_duplicates_and_no_second_mqtt_connection() {
    let load = Load::new().await;
    let mut cluster = start_cluster(&unique("rolling"), &load.bridges()).await;
    let mut subscriber = load.subscribe_on_mosquitto().await;

    load.run(&mut cluster, async |cluster| {
        for number in (0..3).cycle().take(if is_soak() { 30 } else { 3 }) {
            cluster.brokers[number].terminate_and_restart().await.unwrap();
            load.wait_for_progress(cluster).await;
        }
    })
    .await;

    load.assert_each_message_arrives_once(&mut subscriber).await;
    let log = load.mosquitto_log();
    assert!(log.matches(" as site ").count() >= 2, "the connection did not move:\n{log}");
    assert!(!log.contains("already connected"), "{log}");
}

/// One test, because a cluster takes long to start.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_buffer_blocks_all_brokers_and_a_frozen_owner_causes_no_duplicates() {
    let (name, exact) = (unique("buffers"), Topic::new(1).await);
    let late = Topic::missing(exact.servers.clone());
    let bridges = [buffered("full", &late), through(OWNER, exactly_once("exact", &exact)).await];
    let mut cluster = start_cluster(&name, &bridges).await;
    cluster.wait_for_balance().await.unwrap();

    block_and_release_publishers(&cluster, &late).await;
    if Kind::selected().unwrap().is_none() {
        let log = Topic::find(environment::kafka().unwrap(), |topic| {
            topic.starts_with(&format!("e2e.{name}.")) && topic.contains("bridge-full")
        });
        until_true("a trimmed log", LIMIT, async || Ok(log.start_offset() >= 2)).await.unwrap();
    }

    freeze_the_owner(&mut cluster, &bridges, &exact).await;
}

async fn block_and_release_publishers(cluster: &Processes, topic: &Topic) {
    fill_buffer(&Vec::from_iter(&cluster.brokers), "full").await;
    let mut blocked = Vec::new();
    for (broker, payload) in cluster.brokers.iter().zip(numbers(3)) {
        let mut client = open(broker, connect(Version::V5, &payload)).await;
        send(&mut client, "exact", "").await;
        client.publish("full", payload.as_bytes(), Some(1)).await;
        blocked.push(client);
    }
    for client in &mut blocked {
        assert_unacknowledged(client).await;
    }

    topic.create(1).await;
    for client in &mut blocked {
        expect_pubacks(client, 1).await;
    }
    send(&mut blocked[0], "full", "4").await;
    let mut values = topic.values_through("4").await;
    values.sort();
    assert_eq!(values, numbers(4));
}

/// An `InitProducerId` request and an `EndTxn` request of the frozen owner reach Kafka after the failover.
async fn freeze_the_owner(cluster: &mut Processes, [full, exact]: &[Value; 2], topic: &Topic) {
    let (kafka, owner) = (kafka().await, owner_of(cluster, "exact").await);
    let former = &cluster.brokers[owner];
    let mut client = open(former, connect(Version::V5, "pump")).await;
    send(&mut client, "exact", "1").await;
    topic.values_through("1").await;
    let init = kafka.cut_at(LATE_INIT, 1, CutPoint::Before(ApiKey::InitProducerId)).unwrap();
    set_bridges(former, &[full.clone(), through(LATE_INIT, exact.clone()).await]);
    let init = init.await.unwrap();
    let commit = kafka.cut_at(LATE_COMMIT, 1, CutPoint::Before(ApiKey::EndTxn)).unwrap();
    send_numbers(&mut client, "exact", 2..=5).await;
    set_bridges(former, &[full.clone(), through(LATE_COMMIT, exact.clone()).await]);
    let commit = commit.await.unwrap();

    former.signal(Signal::STOP).unwrap();
    cluster.wait_until_replaced(owner).await.unwrap();
    assert_eq!(topic.values_through("5").await, numbers(5));
    assert_eq!(topic.uncommitted_values().await.iter().filter(|value| *value == "2").count(), 2);
    let others = [1, 2].map(|step| &cluster.brokers[(owner + step) % 3]);
    let mut client = open(others[0], connect(Version::V5, "pump")).await;
    let code = kafka.deliver(1, &commit).await.unwrap();
    assert!([InvalidProducerEpoch as i16, ProducerFenced as i16].contains(&code), "EndTxn returned {code}");
    fence_the_new_owner(&init, others, &mut client).await;
    assert_eq!(topic.values_through("6").await, numbers(6));

    kafka.heal(LATE_COMMIT, 1).unwrap();
    kafka.heal(LATE_INIT, 1).unwrap();
    former.signal(Signal::CONT).unwrap();
    send_numbers(&mut client, "exact", 7..=49).await;
    cluster.brokers[owner].wait_for_end(LIMIT).await.unwrap();
    send(&mut client, "exact", "50").await;
    assert_eq!(topic.values_through("50").await, numbers(50));
}

/// Delivers `init` between two transactions, so that the transaction of message 6 fails.
async fn fence_the_new_owner(init: &Request, brokers: [&Broker; 2], client: &mut Client) {
    let kafka = kafka().await;
    // Consumers see a commit before the coordinator has completed it. Until then, the request has no effect.
    let deliver = || async {
        Ok(Some(kafka.deliver(1, init).await?).filter(|code| *code != ConcurrentTransactions as i16))
    };
    assert_eq!(until("the end of the last transaction", LIMIT, deliver).await.unwrap(), 0);

    // The task reports its error only until the next producer has started.
    let next_producer = kafka.cut_at(OWNER, 1, CutPoint::Before(ApiKey::InitProducerId)).unwrap();
    send(client, "exact", "6").await;
    next_producer.await.expect("the late InitProducerId request fences the new owner");
    let find_error = || async {
        let mut tasks = Vec::new();
        for broker in brokers {
            tasks.extend(bridge_status(broker, "exact").await?.tasks);
        }
        Ok(tasks.into_iter().find_map(|task| task.error))
    };
    let error = until("the error of the new owner", LIMIT, find_error).await.unwrap();
    assert!(error.contains("cannot write a transaction"), "{error}");
    kafka.heal(OWNER, 1).unwrap();
}

pub(crate) async fn start_cluster(name: &str, bridges: &[Value]) -> Processes {
    let infrastructure = Infrastructure::selected(3).await.unwrap();
    let add_bridges =
        |_, config: &mut Config| config.bridges = serde_json::from_value(json!(bridges)).unwrap();
    let cluster = Processes::start_with(name, infrastructure, add_bridges).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    cluster
}

/// The broker that sends the only partition of a buffer.
async fn owner_of(cluster: &Processes, bridge: &str) -> usize {
    let find = || async {
        for (number, broker) in cluster.brokers.iter().enumerate() {
            if !bridge_status(broker, bridge).await?.tasks.is_empty() {
                return Ok(Some(number));
            }
        }
        Ok(None)
    };
    until("the owner of the buffer", LIMIT, find).await.unwrap()
}
