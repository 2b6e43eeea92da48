//! Checks whether Kafka responds, with inexpensive requests.

use crate::consumer::{Consumer, serve};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::collections::BTreeMap;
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

/// Asks who leads the partitions of `topic`, then each leader for the end of one of them: a Kafka broker that cannot be
/// reached is noticed although others answer. An error that Kafka itself returns is an answer. Blocks for `limit` at most.
///
/// # Errors
///
/// [`NoAnswer`] says who was silent.
pub fn ask_leaders(consumer: &Consumer, topic: &str, limit: Duration) -> Result<(), NoAnswer> {
    let deadline = Instant::now() + limit;
    let metadata = consumer.fetch_metadata(Some(topic), limit).map_err(|error| {
        serve(consumer);
        NoAnswer::All { reason: consumer.context().connect_failure().unwrap_or_else(|| error.to_string()) }
    })?;
    consumer.context().clear_connect_failure();
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let led = partitions.filter(|partition| partition.leader() >= 0);
    let one_of_each: BTreeMap<i32, i32> = led.map(|partition| (partition.leader(), partition.id())).collect();
    for (id, partition) in one_of_each {
        let left = deadline.saturating_duration_since(Instant::now());
        match consumer.fetch_watermarks(topic, partition, left) {
            Err(error) if is_no_answer(&error) => return Err(NoAnswer::One { id, partition, error }),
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
