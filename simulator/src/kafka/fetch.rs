//! The requests that read records and offsets.

use super::{Cluster, Node, NodeId, code_of};
use bytes::BytesMut;
use futures::future::select_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

impl Node {
    pub(super) async fn fetch(&self, request: FetchRequest) -> FetchResponse {
        let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms as u64);
        loop {
            let (response, mut changes) = self.cluster.lock().fetch_now(self.id, &request);
            let is_empty = |data: &PartitionData| {
                data.error_code == 0 && data.records.as_ref().is_none_or(|records| records.is_empty())
            };
            let must_wait = response.responses.iter().flat_map(|topic| &topic.partitions).all(is_empty);
            if !must_wait || changes.is_empty() {
                return response;
            }
            let change = select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed())));
            if timeout_at(deadline, change).await.is_err() {
                return response;
            }
        }
    }
}

impl Cluster {
    fn fetch_now(
        &mut self,
        node: NodeId,
        request: &FetchRequest,
    ) -> (FetchResponse, Vec<watch::Receiver<()>>) {
        let mut changes = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                changes.extend(self.log(&topic.topic, wanted.partition).map(|log| log.changes.subscribe()));
                let data = self.read(node, &topic.topic, wanted, request.isolation_level);
                let failure = |error: ResponseError| {
                    PartitionData::default().with_error_code(error.code()).with_high_watermark(-1)
                };
                data.unwrap_or_else(failure).with_partition_index(wanted.partition)
            });
            FetchableTopicResponse::default()
                .with_topic(topic.topic.clone())
                .with_partitions(partitions.collect())
        });
        (FetchResponse::default().with_responses(topics.collect()), changes)
    }

    fn read(
        &mut self,
        node: NodeId,
        topic: &StrBytes,
        wanted: &FetchPartition,
        isolation_level: i8,
    ) -> Result<PartitionData, ResponseError> {
        let log = self.log(topic, wanted.partition)?;
        let view = log.leader_view(node, wanted.current_leader_epoch)?;
        if !(log.start..=view.end).contains(&wanted.fetch_offset) {
            return Err(ResponseError::OffsetOutOfRange);
        }
        let (mut records, mut end) = (BytesMut::new(), wanted.fetch_offset);
        for batch in log.batches_from(wanted.fetch_offset) {
            let is_full = !records.is_empty()
                && records.len() + batch.bytes.len() > wanted.partition_max_bytes as usize;
            if is_full || batch.end > view.readable_end(isolation_level) {
                break;
            }
            records.extend_from_slice(&batch.bytes);
            end = batch.end;
        }
        let aborted = log
            .aborted
            .iter()
            .filter(|(_, offsets)| offsets.start < end && wanted.fetch_offset < offsets.end);
        let aborted = aborted.map(|(producer, offsets)| {
            AbortedTransaction::default()
                .with_producer_id((*producer).into())
                .with_first_offset(offsets.start)
        });
        let data = PartitionData::default()
            .with_high_watermark(view.end)
            .with_last_stable_offset(view.stable_end)
            .with_log_start_offset(log.start)
            .with_aborted_transactions((isolation_level == 1).then(|| aborted.collect()))
            .with_records(Some(records.freeze()));
        self.fetched_records += (end - wanted.fetch_offset) as usize;
        Ok(data)
    }

    pub(super) fn list_offsets(
        &mut self,
        node: NodeId,
        request: ListOffsetsRequest,
        version: i16,
    ) -> ListOffsetsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let found = self.log(&topic.name, wanted.partition_index).and_then(|log| {
                    let view = log.leader_view(node, wanted.current_leader_epoch)?;
                    let end = view.readable_end(request.isolation_level);
                    let mut batches = log.batches_from(log.start).iter().filter(|batch| batch.end <= end);
                    let offset = match wanted.timestamp {
                        LATEST => end,
                        EARLIEST => log.start,
                        time_ms => batches
                            .find(|batch| batch.time_ms >= time_ms)
                            .map_or(-1, |batch| batch.first.max(log.start)),
                    };
                    Ok((offset, if version >= 4 && wanted.timestamp == LATEST { view.epoch } else { -1 }))
                });
                let (offset, epoch) = found.unwrap_or((-1, -1));
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(wanted.partition_index)
                    .with_error_code(code_of(&found))
                    .with_offset(offset)
                    .with_leader_epoch(epoch)
            });
            ListOffsetsTopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    pub(super) fn epoch_ends(
        &mut self,
        node: NodeId,
        request: OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let found = self.log(&topic.topic, wanted.partition).and_then(|log| {
                    let view = log.leader_view(node, wanted.current_leader_epoch)?;
                    let end = log.end_of_epoch(wanted.leader_epoch).unwrap_or(view.end);
                    Ok(if wanted.leader_epoch > view.epoch { (-1, -1) } else { (wanted.leader_epoch, end) })
                });
                let (epoch, end) = found.unwrap_or((-1, -1));
                EpochEndOffset::default()
                    .with_partition(wanted.partition)
                    .with_error_code(code_of(&found))
                    .with_leader_epoch(epoch)
                    .with_end_offset(end)
            });
            OffsetForLeaderTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        });
        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }
}
