//! An owner reads a burst only after the publisher has all acknowledgements.

use super::*;
use crate::steps::ClientSteps;
use std::ops::RangeInclusive;

const QUEUES: [&str; 4] = [
    "messages: 1000",
    "messages: 1000, policy: dropNewest",
    "messages: 1000, policy: deadLetter, deadLetterTopic: dead",
    "bytes: 1000000",
];

async fn start(queue: &str) -> Cluster {
    // The messages in flight must not make enough room in a full queue to start a pause.
    let limits = "limits: {publisherDelayMs: 600000, inFlight: 20}";
    Cluster::start(&format!("{limits}\nsessions: {{queue: {{{queue}}}}}")).await
}

/// Returns when the owner has read the messages. The last ID is the number of records in the log.
async fn publish_unread(cluster: &Cluster, ids: RangeInclusive<u16>) {
    let owner = &cluster.nodes[0];
    let mut publisher = at(cluster, 1, clean(1, "publisher")).await;
    let numbered = |id| Packet::Publish(client::publish(&format!("t/{id}"), &[0; 1_000], Some(id)));

    owner.log.make_unreadable();
    publisher.send_together(ids.clone().map(numbered)).await;
    for id in ids.clone() {
        assert_eq!(publisher.receive().await.body, id.to_be_bytes());
    }
    owner.log.make_readable();

    let records = || worlds::counted(owner.running.data_path(), "tidemill_owner_records_read_total");
    worlds::until(|| records() >= (*ids.end()).into()).await;
}

async fn receive_all(reader: &mut Client, count: u16, queue: &str) {
    for number in 1..=count {
        let (topic, ..) = reader.receive_acked().await.message();
        assert_eq!(topic, format!("t/{number}"), "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connected_queue_keeps_a_burst_above_its_limit_that_the_owner_reads_late() {
    for queue in QUEUES {
        let cluster = start(queue).await;
        let mut reader = subscriber(&cluster, 0, session(0, "reader"), "t/#").await;

        publish_unread(&cluster, 1..=3_000).await;

        receive_all(&mut reader, 3_000, queue).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_above_its_limit_keeps_old_and_new_messages_after_a_reconnect() {
    for queue in QUEUES {
        let cluster = start(queue).await;
        let reader = subscriber(&cluster, 0, session(0, "reader"), "t/#").await;
        publish_unread(&cluster, 1..=3_000).await;

        drop(reader);
        worlds::until(|| {
            cluster.nodes.iter().all(|node| !node.running.data_path().router.flow().is_active())
        })
        .await;
        let mut reader = at(&cluster, 0, session(0, "reader")).await;
        publish_unread(&cluster, 3_001..=3_010).await;

        receive_all(&mut reader, 3_010, queue).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_filled_while_offline_keeps_a_burst_after_the_client_connects() {
    for queue in QUEUES.into_iter().filter(|queue| queue.starts_with("messages")) {
        let cluster = start(queue).await;
        let mut reader = subscriber(&cluster, 0, session(0, "reader"), "t/#").await;
        reader.disconnect().await;
        publish_unread(&cluster, 1..=1_000).await;

        let mut reader = at(&cluster, 0, session(0, "reader")).await;
        publish_unread(&cluster, 1_001..=3_000).await;

        receive_all(&mut reader, 3_000, queue).await;
    }
}
