//! Reporting and accepting a data loss in a cluster.

use super::{Cluster, at, clean, message, publish, session, subscriber, until_counted};
use crate::worlds::tenants::also;
use crate::{http, worlds};
use tidemill_core::packet::QoS;
use tidemill_core::partition::{Partition, PartitionGroup, QueueKind};
use tidemill_runtime::clock::unix_ms;
use tidemill_store::Log;
use tidemill_store::state::{CommitOutcome, State, StateWrite};

const REJECTED: &str = "tidemill_owner_refused_partitions";

async fn accept(cluster: &Cluster, query: &str) -> http::Answer {
    let path = format!("/v1/partitions/accept-loss{query}");
    http::request(cluster.nodes[2].running.admin_address(), "POST", &path).await
}

/// Three brokers, of which the first two reject their partition.
async fn with_two_rejected_partitions() -> Cluster {
    let cluster = Cluster::start("").await;
    for number in [0, 1] {
        cluster.nodes[2].log.append(Partition(number), &mut |_| "not a record".into(), Box::new(drop));
        until_counted(&cluster, number.into(), REJECTED).await;
    }
    cluster
}

fn rejected(cluster: &Cluster, node: usize) -> u64 {
    worlds::counted(cluster.nodes[node].running.data_path(), REJECTED)
}

#[tokio::test]
async fn one_request_accepts_the_loss_on_every_broker() {
    let cluster = with_two_rejected_partitions().await;
    assert_eq!(accept(&cluster, "").await.status, 204, "this broker has no rejected partition");
    assert_eq!(accept(&cluster, "?cluster=perhaps").await.status, 400);

    assert_eq!(accept(&cluster, "?cluster=true").await.status, 202);

    worlds::until(|| rejected(&cluster, 0) + rejected(&cluster, 1) == 0).await;
}

#[tokio::test]
async fn the_response_names_a_partition_group_for_which_the_loss_was_not_accepted() {
    let cluster = with_two_rejected_partitions().await;
    cluster.take(1).await;

    let answer = accept(&cluster, "?cluster=true").await;

    assert_eq!(answer.status, 503);
    assert!(answer.body.contains("partition groups 1: broker-1"), "{answer:?}");
    worlds::until(|| rejected(&cluster, 0) == 0).await;
}

async fn expect_last_loss(cluster: &Cluster, node: usize, reason: &str) {
    until_counted(cluster, node, "tidemill_store_last_loss_timestamp_seconds").await;
    let status = http::request(cluster.nodes[node].running.admin_address(), "GET", "/v1/status").await;
    assert_eq!(status.json()["store"]["lastLoss"]["reason"], reason);
}

#[tokio::test]
async fn a_rollback_of_the_state_is_reported_as_the_last_loss() {
    let cluster = Cluster::start("").await;

    cluster.nodes[0].log.report_lost_state();
    cluster.give(0, 1).await;

    expect_last_loss(&cluster, 0, "the state topic lost committed records").await;
}

async fn a_connection_receives_a_message_that_reuses_an_offset_after_a_rollback() {
    let shared = format!("$share/{}/t", super::name_in(0, QueueKind::SharedGroup, "g"));
    for (filter, is_acknowledged) in [("t", true), ("t", false), (shared.as_str(), false)] {
        let cluster = Cluster::start("").await;
        let log = &*cluster.nodes[0].log;
        let open_state = async || {
            cluster.take(0).await;
            State::open(log, PartitionGroup(0), vec![Partition(0)]).await.unwrap()
        };
        let mut client = subscriber(&cluster, 2, session(0, "c"), filter).await;
        let mut publisher = at(&cluster, 1, clean(1, "publisher")).await;
        let backup = open_state().await.entries.into_iter();
        let backup: Vec<_> = backup
            .map(|one| StateWrite { partition: one.partition, key: one.key, value: Some(one.value) })
            .collect();
        cluster.give(0, 0).await;
        publish(&mut publisher, message("old", QoS::AtLeastOnce, false)).await;
        let (id, old_ms) = (client.hold("old").await.unwrap(), unix_ms());
        if is_acknowledged {
            client.puback(id).await;
            client.ping_once().await;
        }

        assert_eq!(open_state().await.writer.commit(backup.into()).await, CommitOutcome::Committed);
        log.lose_from(Partition(0), 0);
        worlds::until(|| unix_ms() > old_ms + 10).await;
        publish(&mut publisher, message("new", QoS::AtLeastOnce, false)).await;
        cluster.give(0, 1).await;

        assert_eq!(client.receive_or_end().await, None);
        at(&cluster, 2, session(0, "c")).await.hear("new").await;
        expect_last_loss(&cluster, 2, "the message log reused the offsets of delivered records").await;
    }
}

// This test rewrites the state and the message log of a partition.
also!(in_one_tenant, "current_thread":
    a_connection_receives_a_message_that_reuses_an_offset_after_a_rollback,
);
