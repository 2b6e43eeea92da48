//! Backward reads and the administration of consumers, across partitions and owners.

use super::*;
use crate::worlds::tenants::{also, mapped_filter};
use tidemill_streams::service::{HistoryPage, HistoryQuery};

// Stream names are broker-wide, and a stream belongs to one tenant.
also!(in_one_tenant, both_worlds: backward_pages_and_the_forward_read_return_each_message_once);

async fn page(streams: &Streams, before: &str, filter: &str, bytes_max: usize) -> HistoryPage {
    let query =
        HistoryQuery { before: Some(before.into()), max: 7, bytes_max, filter: Some(mapped_filter(filter)) };
    streams.history("chat", query).await.unwrap()
}

async fn read_back(streams: &Streams, before: &str, filter: &str, bytes_max: usize) -> Vec<Timestamp> {
    let (mut before, mut all) = (before.to_owned(), Vec::new());
    loop {
        let page = page(streams, &before, filter, bytes_max).await;
        assert!(page.received.messages.len() <= bytes_max.min(7));
        all.splice(..0, page.received.messages.iter().map(|one| one.timestamp));
        if !page.received.has_more {
            return all;
        }
        before = page.before;
    }
}

async fn backward_pages_and_the_forward_read_return_each_message_once() {
    let world = World::start_with(&chat("partitions: 3, key: none, hotBytes: 3145728")).await;
    let (near, far) = ends(&world);
    let message = |number| outgoing(&format!("t/{}", number % 5), "x".repeat(20_000));
    let mut sent = send(near, (0..60).map(message).collect()).await;
    let mut room: Vec<_> = sent.iter().copied().step_by(5).collect();
    sent.sort();
    room.sort();

    let newest = page(far, "latest", "#", usize::MAX).await;
    let later = send(near, vec![message(1)]).await;

    assert_eq!(newest.received.messages.iter().map(|one| one.timestamp).collect::<Vec<_>>(), sent[53..]);
    assert_eq!(read(near, &newest.received.last, "#").await, later);
    assert_eq!(read_back(near, &newest.before, "#", usize::MAX).await, sent[..53]);
    assert_eq!(read_back(far, &sent[20].to_string(), "t/+", usize::MAX).await, sent[..20]);
    assert_eq!(read_back(far, "latest", "t/0", 1).await, room);
    assert_eq!(read_back(far, "earliest", "#", 1).await, []);
}

async fn a_reset_and_a_purge_reach_remote_owners_and_survive_a_handover() {
    let cluster = Cluster::start(&chat("partitions: 3, key: none")).await;
    let streams = of(&cluster.nodes[0].running);
    let counts = async || streams.consumer("chat", "c").await.unwrap().map(|one| (one.lag, one.unfinished));
    give_all(&cluster, 1).await;
    send(streams, (0..9).map(|number| outgoing("t", number)).collect()).await;
    assert!(!streams.receive("chat", taking(1)).await.unwrap().is_last_ignored);
    assert!(streams.receive("chat", taking(1)).await.unwrap().is_last_ignored);
    assert_eq!(counts().await, Some((7, 2)));

    assert_eq!(streams.reset_consumer("chat", "c", "earliest").await, Ok(true));
    give_all(&cluster, 2).await;
    assert_eq!(counts().await, Some((9, 0)));
    streams.purge("chat").await.unwrap();
    give_all(&cluster, 1).await;

    assert_eq!(counts().await, Some((0, 0)));
    let later = send(streams, vec![outgoing("t", "later")]).await;
    assert_eq!(read_back(streams, "latest", "#", usize::MAX).await, later);
}

also!(in_one_tenant, "multi_thread": a_reset_and_a_purge_reach_remote_owners_and_survive_a_handover);
