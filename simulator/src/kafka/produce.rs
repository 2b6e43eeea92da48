//! The Produce request.

use super::log::{Batch, producer_of};
use super::{Cluster, Node, NodeId, code_of};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::StrBytes;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::sleep;

impl Node {
    pub(super) async fn produce(&self, client: IpAddr, request: ProduceRequest) -> ProduceResponse {
        if request.topic_data.iter().any(|topic| topic.name.ends_with(".backlog")) {
            self.cluster.lock().mover.send_replace(Some(client));
        }
        let time = self.cluster.lock().time_to_commit(self.id, &request);
        if !time.is_zero() {
            sleep(time).await;
        }
        let mut cluster = self.cluster.lock();
        let topics = request.topic_data.into_iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|data| {
                let stored = cluster.produce(self.id, &topic.name, data);
                PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_error_code(code_of(&stored))
                    .with_base_offset(stored.as_ref().map_or(-1, |batch| batch.first))
                    .with_log_append_time_ms(stored.map_or(-1, |batch| batch.time_ms))
            });
            TopicProduceResponse::default()
                .with_partition_responses(partitions.collect())
                .with_name(topic.name)
        });
        ProduceResponse::default().with_responses(topics.collect())
    }
}

impl Cluster {
    /// A previous leader waits for its followers until it learns of the new one.
    fn time_to_commit(&mut self, node: NodeId, request: &ProduceRequest) -> Duration {
        let mut time = Duration::from_millis(fastrand::u64(..=self.commit_time.as_millis() as u64));
        for topic in &request.topic_data {
            for data in &topic.partition_data {
                let outdated = self.log(&topic.name, data.index).ok().and_then(|log| log.outdated_for(node));
                time = time.max(outdated.unwrap_or_default());
            }
        }
        time
    }

    fn produce(
        &mut self,
        node: NodeId,
        topic: &StrBytes,
        data: &PartitionProduceData,
    ) -> Result<Batch, ResponseError> {
        let batch =
            data.records.as_deref().filter(|batch| !batch.is_empty()).ok_or(ResponseError::InvalidRecord)?;
        if let (producer, _, true) = producer_of(batch) {
            self.check_transaction(producer, topic, data.index)?;
        }
        self.log(topic, data.index)?.produce(node, batch)
    }
}
