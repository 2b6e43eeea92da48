//! Connects the direct path of the Kafka store to the peer links.

use bytes::Bytes;
use std::sync::Arc;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::wire::link::Appended;
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_store_kafka::{KafkaStorage, Offer};

/// Exchanges committed records with the peers until the task is aborted.
pub(super) async fn run(kafka: Arc<KafkaStorage>, node: Arc<ClusterNode>, partitioning: Partitioning) {
    let path = kafka.direct_path();
    let (appends, receiver) = (node.appends(), Arc::clone(&path));
    appends.set_handler(move |Appended { partition, first_offset, append_time_ms, records }| {
        let Ok(partition) = partition.try_into().map(Partition) else { return };
        // Without a copy, each queued record would keep a read buffer of the link in memory.
        let records = records.into_iter().map(|record| Bytes::copy_from_slice(&record)).collect();
        receiver.accept(&Offer { partition, first_offset, append_time_ms, records });
    });
    let send = async {
        loop {
            for Offer { partition, first_offset, append_time_ms, records } in path.outgoing().await {
                let appended =
                    Appended { partition: partition.0.into(), first_offset, append_time_ms, records };
                appends.send(partitioning.group_of(partition), appended);
            }
        }
    };
    tokio::join!(send, appends.watch_senders(|is_complete| path.set_complete(is_complete)));
}
