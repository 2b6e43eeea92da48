//! The transaction coordinator. It writes the markers of a transaction at once.

use super::log::Producer;
use super::{Cluster, NODES, code_of};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The default of `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Transaction {
    producer: Producer,
    /// The epoch that asked for the current one. It can repeat that request.
    previous_epoch: Option<i16>,
    timeout: Duration,
    /// `None` between two transactions.
    deadline: Option<Instant>,
    partitions: BTreeSet<(StrBytes, i32)>,
}

pub(super) async fn abort_after_timeouts(cluster: Arc<Mutex<Cluster>>) {
    loop {
        tokio::time::sleep(TIMEOUT_CHECK_INTERVAL).await;
        let mut cluster = cluster.lock();
        let expired = cluster
            .transactions
            .iter()
            .filter(|(_, open)| open.deadline.is_some_and(|deadline| deadline < Instant::now()));
        for id in expired.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            cluster.fence(&id, None);
        }
    }
}

impl Cluster {
    pub(super) fn find_coordinator(&self, request: &FindCoordinatorRequest) -> FindCoordinatorResponse {
        let node = crc32c::crc32c(request.key.as_bytes()) as usize % NODES.len();
        FindCoordinatorResponse::default()
            .with_node_id((node as i32).into())
            .with_host(self.addresses[node].ip().to_string().into())
            .with_port(self.addresses[node].port().into())
    }

    pub(super) fn init_producer_id(&mut self, request: InitProducerIdRequest) -> InitProducerIdResponse {
        let result = self.init_producer(request);
        let Producer { id, epoch } = result.unwrap_or(Producer { id: -1, epoch: -1 });
        InitProducerIdResponse::default()
            .with_error_code(code_of(&result))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
    }

    fn init_producer(&mut self, request: InitProducerIdRequest) -> Result<Producer, ResponseError> {
        self.producer_count += 1;
        let producer = Producer { id: self.producer_count, epoch: 0 };
        let Some(id) = request.transactional_id else { return Ok(producer) };
        let timeout = Duration::from_millis(request.transaction_timeout_ms as u64);
        let new = Transaction {
            producer,
            previous_epoch: None,
            timeout,
            deadline: None,
            partitions: BTreeSet::new(),
        };
        let known = self.transactions.entry(id.0.clone()).or_insert(new);
        match Some(request.producer_epoch).filter(|epoch| *epoch >= 0) {
            epoch @ Some(_) if epoch == known.previous_epoch => Ok(known.producer),
            Some(epoch) if epoch != known.producer.epoch => Err(ResponseError::ProducerFenced),
            epoch => Ok(self.fence(&id, epoch)),
        }
    }

    /// Starts the next epoch, and aborts an open transaction.
    fn fence(&mut self, id: &StrBytes, previous_epoch: Option<i16>) -> Producer {
        let transaction = self.transactions.get_mut(id).expect("the caller has found it");
        transaction.producer.epoch += 1;
        transaction.previous_epoch = previous_epoch;
        let producer = transaction.producer;
        self.complete(id, producer, false).expect("the epoch is current");
        producer
    }

    fn transaction(&mut self, id: &StrBytes, producer: Producer) -> Result<&mut Transaction, ResponseError> {
        let transaction = self.transactions.get_mut(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        if transaction.producer == producer {
            Ok(transaction)
        } else {
            Err(ResponseError::InvalidProducerEpoch)
        }
    }

    fn complete(
        &mut self,
        id: &StrBytes,
        producer: Producer,
        is_committed: bool,
    ) -> Result<(), ResponseError> {
        let transaction = self.transaction(id, producer)?;
        transaction.deadline = None;
        for (topic, partition) in std::mem::take(&mut transaction.partitions) {
            self.log(&topic, partition)?.end_transaction(producer, is_committed);
        }
        Ok(())
    }

    pub(super) fn check_transaction(
        &self,
        producer: Producer,
        topic: &StrBytes,
        partition: i32,
    ) -> Result<(), ResponseError> {
        match self.transactions.values().find(|transaction| transaction.producer == producer) {
            None => Err(ResponseError::InvalidProducerEpoch),
            Some(transaction) if transaction.partitions.contains(&(topic.clone(), partition)) => Ok(()),
            Some(_) => Err(ResponseError::InvalidTxnState),
        }
    }

    pub(super) fn add_partitions(
        &mut self,
        request: AddPartitionsToTxnRequest,
    ) -> AddPartitionsToTxnResponse {
        let producer =
            Producer { id: *request.v3_and_below_producer_id, epoch: request.v3_and_below_producer_epoch };
        let mut transaction = self.transaction(&request.v3_and_below_transactional_id, producer);
        let topics = request.v3_and_below_topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|&partition| {
                if let Ok(transaction) = &mut transaction {
                    transaction.deadline.get_or_insert(Instant::now() + transaction.timeout);
                    transaction.partitions.insert((topic.name.0.clone(), partition));
                }
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(partition)
                    .with_partition_error_code(code_of(&transaction))
            });
            AddPartitionsToTxnTopicResult::default()
                .with_results_by_partition(partitions.collect())
                .with_name(topic.name)
        });
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
    }

    pub(super) fn end_transaction(&mut self, request: &EndTxnRequest) -> EndTxnResponse {
        let producer = Producer { id: *request.producer_id, epoch: request.producer_epoch };
        let result = self.complete(&request.transactional_id, producer, request.committed);
        EndTxnResponse::default().with_error_code(code_of(&result))
    }
}
