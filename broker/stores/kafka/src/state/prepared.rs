//! Reads the state of a group while another broker owns it. Nothing is written or fenced before [`PreparedState::open`].
//! That call also applies the journal, because only then are all partitions read to the same checkpoint.

use super::group_topic::{GroupTopic, close};
use super::load::{Part, finish, in_parallel};
use super::marker::Nonce;
use super::owner::Owner;
use super::tail::Tail;
use super::{StateTopic, migrate, start_writer};
use futures::future::BoxFuture;
use rdkafka::error::KafkaResult;
use std::sync::Arc;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_kafka::{Consumer, TransactionalProducer};
use tidemill_store::state::{OpenError, OpenedGroup, PreparedState, StateWrite};

struct Prepared {
    state: Arc<StateTopic>,
    group: PartitionGroup,
    /// `None` during a call and after an error.
    clients: Option<Box<Clients>>,
}

struct Clients {
    topic: GroupTopic,
    /// Has not fenced yet.
    producer: TransactionalProducer,
    /// The [`StateTopic::renewals`] that the producer was created after.
    renewals: u64,
    parts: Vec<(Part, Tail)>,
    consumer: Arc<Consumer>,
    has_read_all: bool,
}

/// Starts the producer and the consumer of a group.
pub(crate) async fn prepare(
    state: Arc<StateTopic>,
    group: PartitionGroup,
    partitions: Vec<Partition>,
) -> Result<Box<dyn PreparedState>, OpenError> {
    let log = state.clients.confirm_topics().await.map_err(|error| unavailable(group, error))?;
    let topic = GroupTopic::new(Arc::clone(&state), group, partitions.clone(), log);
    let connect = move || {
        topic.state().check_installation(group)?;
        migrate::before_claim(&topic)?;
        Clients::connect(topic, partitions).map_err(|error| unavailable(group, error))
    };
    let clients = Some(Box::new(run_blocking(group, connect).await?));
    Ok(Box::new(Prepared { state, group, clients }))
}

impl Prepared {
    fn take_clients(&mut self) -> Result<Box<Clients>, OpenError> {
        self.clients.take().ok_or_else(|| unavailable(self.group, "an earlier read failed"))
    }
}

impl PreparedState for Prepared {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<StateWrite>, OpenError>> {
        Box::pin(async move {
            let (group, mut clients) = (self.group, self.take_clients()?);
            let read = move || Ok((clients.read().map_err(|error| unavailable(group, error))?, clients));
            let (changes, clients) = run_blocking(group, read).await?;
            self.clients = Some(clients);
            Ok(changes)
        })
    }

    fn open(mut self: Box<Self>) -> BoxFuture<'static, Result<(Vec<StateWrite>, OpenedGroup), OpenError>> {
        Box::pin(async move {
            let (group, clients) = (self.group, self.take_clients()?);
            // Only markers are written before the topics are confirmed, and markers change no state.
            let (opened, confirmed) = tokio::join!(
                run_blocking(group, move || clients.open()),
                self.state.clients.confirm_topics()
            );
            confirmed.map_err(|error| unavailable(group, error))?;
            opened
        })
    }
}

impl Drop for Prepared {
    /// Closing Kafka clients blocks.
    fn drop(&mut self) {
        if let Some(clients) = self.clients.take() {
            std::thread::spawn(move || drop(clients));
        }
    }
}

impl Clients {
    fn connect(topic: GroupTopic, partitions: Vec<Partition>) -> KafkaResult<Self> {
        let renewals = topic.state().renewals();
        let (producer, consumer) = (topic.start_producer()?, topic.start_reader()?);
        let attach = |partition| {
            let (from, stall_timeout) = (rdkafka::Offset::Beginning, topic.state().limits.stall_timeout);
            Ok((Part::new(partition), Tail::attach(&consumer, topic.name(), partition, from, stall_timeout)?))
        };
        let parts = partitions.into_iter().map(attach).collect::<KafkaResult<_>>()?;
        Ok(Self { topic, producer, renewals, parts, consumer, has_read_all: false })
    }

    /// The first call reads to the end of each partition. Later calls take what the consumer has fetched since.
    fn read(&mut self) -> KafkaResult<Vec<StateWrite>> {
        if std::mem::replace(&mut self.has_read_all, true) {
            for (part, tail) in &mut self.parts {
                tail.read_fetched(|record| part.take(record))?;
            }
        } else {
            in_parallel(&mut self.parts, |(part, tail)| tail.read_to_end(|record| part.take(record)))?;
        }
        Ok(self.parts.iter_mut().flat_map(|(part, _)| part.take_changes()).collect())
    }

    fn open(self) -> Result<(Vec<StateWrite>, OpenedGroup), OpenError> {
        let Self { topic, producer, renewals, parts: followed, consumer, .. } = self;
        let group = topic.group();
        let claim = topic
            .claim_with(producer, Nonce::random(), |_| None)
            .map_err(|error| unavailable(group, error))?;
        topic.state().index.forget(claim.partitions());
        let mut parts = Vec::new();
        for (mut part, tail) in followed {
            if !part.precedes_marker(&topic, &claim) {
                return Err(unavailable(group, "the state topic lost records that were read in advance"));
            }
            part.read_to_marker(&tail, &claim.markers).map_err(|error| unavailable(group, error))?;
            parts.push(part);
        }
        close(consumer);
        let mut loaded = finish(&topic, &claim, &mut parts).map_err(|reason| unavailable(group, reason))?;
        topic.state().clients.metrics().state_records.inc_by(loaded.records);
        let changes = parts.iter_mut().flat_map(Part::take_changes).collect();
        let owner = Owner::new(topic, &mut loaded, claim.producer, renewals);
        Ok((changes, start_writer(loaded, owner)?))
    }
}

async fn run_blocking<T: Send + 'static>(
    group: PartitionGroup,
    work: impl FnOnce() -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| unavailable(group, "the broker is shutting down"))?
}

fn unavailable(group: PartitionGroup, reason: impl ToString) -> OpenError {
    OpenError::Unavailable { group: group.0, reason: reason.to_string() }
}
