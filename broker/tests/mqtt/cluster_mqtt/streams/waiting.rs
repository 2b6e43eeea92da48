//! A message wakes only the requests whose filter matches.

use super::{chat, give_all, of, outgoing, payloads, reading, send};
use crate::worlds::cluster::Cluster;
use crate::worlds::tenants::{also, mapped_filter};
use crate::worlds::{World, counted, until};
use std::sync::Arc;
use tidemill_broker::assembly::Running;
use tidemill_server::stream_service::{Consumer, Receive, Received, SUBSCRIPTION_WAIT, WAIT_MAX};
use tokio::task::JoinHandle;

// Stream names are broker-wide, and a stream belongs to one tenant.
also!(in_one_tenant, both_worlds: a_message_causes_reads_only_for_its_receiver);

const READS: &str = "tidemill_stream_reads_total";

/// Every second client has a consumer.
fn wait(running: &Running, number: usize) -> JoinHandle<Received> {
    let consumer = Consumer { name: number.to_string().into(), visibility_timeout: None, is_alone: false };
    let request = Receive {
        consumer: number.is_multiple_of(2).then_some(consumer),
        filter: Some(mapped_filter(&format!("+/{number}"))),
        wait: SUBSCRIPTION_WAIT,
        ..reading("", 9)
    };
    let streams = Arc::clone(&running.data_path().streams);
    tokio::spawn(async move { streams.receive("chat", request).await.unwrap() })
}

async fn deliver(running: &Running, number: usize, waiting: JoinHandle<Received>) {
    send(of(running), vec![outgoing(&format!("t/{number}"), number)]).await;
    let received = tokio::time::timeout(WAIT_MAX, waiting).await.expect("the request is woken").unwrap();
    assert_eq!(payloads(&received), [number.to_string()]);
}

async fn a_message_causes_reads_only_for_its_receiver() {
    let world = World::start_with(&chat("partitions: 2")).await;
    let brokers = world.all();
    let waiting: Vec<_> = (0..60).map(|number| wait(brokers[number % brokers.len()], number)).collect();
    until(|| world.counted(READS) >= 2 * 60).await;

    for (number, waiting) in waiting.into_iter().enumerate() {
        deliver(brokers[0], number, waiting).await;
    }

    // A client needs up to 5 reads. If every message woke all clients, the average would exceed 60.
    assert!(world.counted(READS) <= 12 * 60, "{}", world.counted(READS));
}

async fn a_request_is_woken_after_the_partition_has_moved() {
    let cluster = Cluster::start(&chat("")).await;
    let waiting: Vec<_> = (0..6).map(|number| wait(&cluster.nodes[number % 3].running, number)).collect();
    until(|| cluster.nodes.iter().map(|node| counted(node.running.data_path(), READS)).sum::<u64>() >= 6)
        .await;

    for (number, waiting) in waiting.into_iter().enumerate() {
        if number % 2 == 0 {
            give_all(&cluster, number / 2).await;
        }
        deliver(&cluster.nodes[0].running, number, waiting).await;
    }
}

also!(in_one_tenant, "multi_thread": a_request_is_woken_after_the_partition_has_moved);
