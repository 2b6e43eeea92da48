//! Queries the end offsets of leader epochs. librdkafka has no public function for that.

use super::connection::Connector;
use super::discovery::Discovery;
use super::messages::{Address, Failure};
use super::options::Options;
use crate::{ClientSettings, Offsets};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use std::collections::BTreeMap;

const CONSUMER_REPLICA_ID: i32 = -1;
/// The timeout of a metadata request starts at 1 s, and each attempt uses the next server.
const METADATA_ATTEMPTS: usize = 4;

/// The offset after the last record of each partition's epoch. A partition is missing if Kafka cannot tell.
///
/// # Errors
///
/// If a later attempt can succeed.
pub async fn epoch_ends(
    settings: &ClientSettings,
    topic: &str,
    epochs: &BTreeMap<u16, u32>,
) -> Result<Offsets, String> {
    let mut ends = Offsets::new();
    let Some(options) = Options::of(settings).ok().filter(|_| !epochs.is_empty()) else { return Ok(ends) };
    let (connector, topic) =
        (Connector::new(settings, "bridge-epochs", options)?, TopicName(topic.to_owned().into()));
    let mut discovery = Discovery::new(&settings.bootstrap_servers);
    let mut metadata = Box::pin(discovery.refresh(&connector, &topic, false)).await;
    for _ in 1..METADATA_ATTEMPTS {
        if metadata.problem.is_some() {
            metadata = Box::pin(discovery.refresh(&connector, &topic, false)).await;
        }
    }
    if let Some(problem) = metadata.problem {
        return Err(problem);
    }
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (&partition, epoch) in epochs {
        let (leader, current) = metadata.leaders.get(&partition.into()).ok_or("a partition is missing")?;
        let query = OffsetForLeaderPartition::default()
            .with_partition(partition.into())
            .with_current_leader_epoch(*current)
            .with_leader_epoch(epoch.cast_signed());
        by_leader.entry(*leader).or_default().push(query);
    }
    for (leader, partitions) in by_leader {
        let address = metadata.brokers.get(&leader).ok_or("a partition has no leader")?;
        let query = OffsetForLeaderTopic::default().with_topic(topic.clone()).with_partitions(partitions);
        ends.extend(Box::pin(request(&connector, address, query)).await.map_err(|failure| failure.reason)?);
    }
    Ok(ends)
}

async fn request(
    connector: &Connector,
    leader: &Address,
    query: OffsetForLeaderTopic,
) -> Result<Offsets, Failure> {
    let (mut connection, mut ends) =
        (connector.open(leader, connector.options.socket_timeout).await?, Offsets::new());
    if connection.version::<OffsetForLeaderEpochRequest>().is_err() {
        return Ok(ends);
    }
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(CONSUMER_REPLICA_ID.into())
        .with_topics(vec![query]);
    for found in connection.call(request).await?.topics.into_iter().flat_map(|topic| topic.partitions) {
        match ResponseError::try_from_code(found.error_code) {
            Some(error) if error.is_retriable() => return Err(leader.failure(error)),
            Some(_) => {}
            None => {
                ends.extend(u16::try_from(found.partition).ok().zip(u64::try_from(found.end_offset).ok()))
            }
        }
    }
    Ok(ends)
}
