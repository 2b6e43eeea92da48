//! Checks whether Kafka responds, with inexpensive requests.

use crate::consumer::{Consumer, end_offsets_within, serve};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Kafka did not answer.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// No broker of it. The reason is the cause, as far as the client has reported one.
    #[error("{reason}")]
    All { reason: String },
    /// Others answered.
    #[error("Kafka broker {id}, the leader of partition {partition}, is not responding: {error}")]
    One { id: i32, partition: i32, error: KafkaError },
}

/// The partitions of a topic, by the ID of their leader.
pub type PartitionsByLeader = BTreeMap<i32, BTreeSet<u16>>;

/// Requests the metadata of `topic`. Omits partitions without a leader. Blocks for up to `limit`.
///
/// # Errors
///
/// [`NoAnswer::All`] if Kafka does not respond.
pub fn find_leaders(
    consumer: &Consumer,
    topic: &str,
    limit: Duration,
) -> Result<PartitionsByLeader, NoAnswer> {
    let metadata = consumer.fetch_metadata(Some(topic), limit).map_err(|error| {
        serve(consumer);
        NoAnswer::All { reason: consumer.context().connect_failure().unwrap_or_else(|| error.to_string()) }
    })?;
    consumer.context().clear_connect_failure();
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let mut leaders = PartitionsByLeader::new();
    for partition in partitions.filter(|partition| partition.leader() >= 0) {
        leaders.entry(partition.leader()).or_default().extend(u16::try_from(partition.id()));
    }
    Ok(leaders)
}

/// Requests one end offset from each of `leaders`. An error code from Kafka counts as a response. Blocks until `deadline`
/// at most.
///
/// # Errors
///
/// [`NoAnswer::One`] for the first leader that does not respond.
pub fn probe_leaders(
    consumer: &Consumer,
    topic: &str,
    leaders: &PartitionsByLeader,
    deadline: Instant,
) -> Result<(), NoAnswer> {
    for (&id, partitions) in leaders {
        let Some(&partition) = partitions.first() else { continue };
        let left = deadline.saturating_duration_since(Instant::now());
        match end_offsets_within(consumer, topic, &[partition].into(), left) {
            Err(error) if is_no_answer(&error) => {
                return Err(NoAnswer::One { id, partition: partition.into(), error });
            }
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

fn is_no_answer(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::OperationTimedOut
                | RDKafkaErrorCode::TimedOutQueue
                | RDKafkaErrorCode::AllBrokersDown
                | RDKafkaErrorCode::Resolve
                | RDKafkaErrorCode::Authentication
                | RDKafkaErrorCode::SSL
        )
    )
}
