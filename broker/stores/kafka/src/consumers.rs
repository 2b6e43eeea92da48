//! A small pool of consumers that many readers share. A partition can be assigned to a consumer only once, so a second
//! reader of that partition uses the next consumer. Readers at the head usually share the first consumer.

use super::KafkaSettings;
use parking_lot::{Condvar, Mutex};
use rdkafka::consumer::Consumer as _;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Message as _, Offset as KafkaOffset, TopicPartitionList};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, Partition};
use tidemill_kafka::{
    Consumer, Context, Fetch, Isolation, ReaderOptions, assigned_consumer, rebootstrap_if_needed,
};
use tokio::sync::Notify;

/// Most consumers of one pool, which is the most readers of one partition at the same time.
const CONSUMERS_MAX: usize = 16;
/// Threads that the consumers of one pool may have together: a client has one for each Kafka broker. With many of them
/// there are fewer consumers, and readers take turns.
const THREADS_MAX: usize = 160;
/// Threads of a consumer in addition to those, with the one that serves it here.
const OWN_THREADS: usize = 4;
/// How often a consumer is polled for events that concern no single partition.
const SERVE_PAUSE: Duration = Duration::from_millis(500);
/// A consumer without readers ends after this time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The timeout of the request for the number of Kafka brokers.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// What the consumers of a topic have in common.
#[derive(Debug, Clone)]
pub(super) struct ConsumerSettings {
    pub(super) topic: String,
    /// Kafka knows the clients as `tidemill-<role>`.
    pub(super) role: &'static str,
    pub(super) isolation: Isolation,
    /// How long Kafka holds a fetch that finds nothing.
    pub(super) fetch_wait: Duration,
}

/// The consumers that read one topic.
pub(super) struct Consumers {
    settings: Arc<KafkaSettings>,
    reading: ConsumerSettings,
    pool: Arc<Mutex<Pool>>,
    freed: Arc<Notify>,
    end: Arc<PoolEnd>,
}

/// Ends the consumers when no topic uses them any more.
struct PoolEnd(Arc<Mutex<Pool>>);

/// A consumer can be assigned each of these only once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TopicPartition {
    topic: String,
    partition: Partition,
}

#[derive(Default)]
struct Pool {
    consumers: Vec<Arc<Pooled>>,
    /// How many there may be. `None` if Kafka must be asked before there is another one.
    most: Option<usize>,
    /// See [`Consumers::keep_one`].
    keeps_one: bool,
}

/// All consumers have a reader of this partition already, or Kafka's client refuses.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    #[error("reader limit reached for this partition")]
    Busy,
    #[error("Kafka client error: {0}")]
    Client(#[from] KafkaError),
}

impl Consumers {
    pub(super) fn new(settings: Arc<KafkaSettings>, reading: ConsumerSettings) -> Self {
        let pool = Arc::default();
        let end = Arc::new(PoolEnd(Arc::clone(&pool)));
        Self { settings, reading, pool, freed: Arc::new(Notify::new()), end }
    }

    /// The same consumers, for another topic.
    pub(super) fn of_topic(&self, topic: String) -> Self {
        Self {
            settings: Arc::clone(&self.settings),
            reading: ConsumerSettings { topic, ..self.reading },
            pool: Arc::clone(&self.pool),
            freed: Arc::clone(&self.freed),
            end: Arc::clone(&self.end),
        }
    }

    pub(super) fn topic(&self) -> &str {
        &self.reading.topic
    }

    /// Keeps one consumer connected while there is no reader, so that a fetch starts quickly.
    pub(super) fn keep_one(&self) {
        self.pool.lock().keeps_one = true;
    }

    /// Starts to fetch `partition` from `position`. Blocks shortly.
    pub(super) fn attach(&self, partition: Partition, position: Offset) -> Result<Attachment, AttachError> {
        let place = TopicPartition { topic: self.reading.topic.clone(), partition };
        let pooled = self.reserve(&place)?;
        let wake = Arc::new(Notify::new());
        // The queue is split off first, so that not one record goes to the shared queue.
        let topic = &self.reading.topic;
        let queue = pooled.consumer.split_partition_queue(topic, partition.0.into());
        let mut attachment = Attachment { pooled, place, queue, wake };
        let Some(queue) = &mut attachment.queue else {
            return Err(AttachError::Client(KafkaError::Subscription(topic.clone())));
        };
        let woken = Arc::clone(&attachment.wake);
        queue.set_nonempty_callback(move || woken.notify_one());
        attachment.pooled.consumer.incremental_assign(&one(&attachment.place, Some(position))?)?;
        Ok(attachment)
    }

    /// Notifies readers that wait for a place when one comes free.
    pub(super) fn freed(&self) -> &Notify {
        &self.freed
    }

    /// Takes no more readers into the present consumers; see [`Attachment::retire`].
    pub(super) fn retire_all(&self) {
        let pool = self.pool.lock();
        pool.consumers.iter().for_each(|pooled| pooled.is_retired.store(true, Ordering::SeqCst));
    }

    fn reserve(&self, place: &TopicPartition) -> Result<Arc<Pooled>, AttachError> {
        if let Some(pooled) = self.pool.lock().free(place) {
            return Ok(pooled);
        }
        let most = self.most()?;
        let mut pool = self.pool.lock();
        // Another reader may have added one meanwhile.
        if let Some(pooled) = pool.free(place) {
            return Ok(pooled);
        }
        if pool.serving().count() >= most {
            return Err(AttachError::Busy);
        }
        let pooled = self.start_consumer(place)?;
        pool.most = None;
        pool.consumers.push(Arc::clone(&pooled));
        Ok(pooled)
    }

    /// How many consumers there may be, so that their threads stay within [`THREADS_MAX`]; never fewer than two, because a
    /// reader behind the head must not wait for the one at the head.
    fn most(&self) -> Result<usize, KafkaError> {
        let asked = {
            let pool = self.pool.lock();
            let Some(pooled) = pool.serving().next() else { return Ok(CONSUMERS_MAX) };
            if let Some(most) = pool.most {
                return Ok(most);
            }
            Arc::clone(pooled)
        };
        let metadata = asked.consumer.fetch_metadata(Some(&self.reading.topic), METADATA_TIMEOUT)?;
        let most = (THREADS_MAX / (metadata.brokers().len() + OWN_THREADS)).clamp(2, CONSUMERS_MAX);
        self.pool.lock().most = Some(most);
        Ok(most)
    }

    fn start_consumer(&self, place: &TopicPartition) -> KafkaResult<Arc<Pooled>> {
        let options = ReaderOptions {
            role: self.reading.role,
            group: &super::consumer_group(&self.settings.topics.log()),
            isolation: self.reading.isolation,
            message_bytes_max: self.settings.message_bytes_max(),
            fetch_wait: self.reading.fetch_wait,
            fetch: Fetch::Little,
        };
        let pooled = Arc::new(Pooled {
            consumer: assigned_consumer(&self.settings.client, options)?,
            used: Mutex::new(BTreeSet::from([place.clone()])),
            is_retired: AtomicBool::new(false),
            detached: Mutex::default(),
            wake: Condvar::new(),
            freed: Arc::clone(&self.freed),
            thread: Mutex::new(None),
        });
        let (served, pool) = (Arc::clone(&pooled), Arc::clone(&self.pool));
        let thread = std::thread::Builder::new()
            .name("tidemill-consumer".to_owned())
            .spawn(move || served.serve(&pool))
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        *pooled.thread.lock() = Some(thread);
        Ok(pooled)
    }
}

impl Drop for PoolEnd {
    fn drop(&mut self) {
        let consumers = std::mem::take(&mut self.0.lock().consumers);
        for pooled in &consumers {
            pooled.detached.lock().ended = true;
            pooled.wake.notify_one();
        }
        for pooled in consumers {
            if let Some(thread) = pooled.thread.lock().take() {
                thread.join().expect("a consumer's thread does not panic");
            }
        }
    }
}

impl Pool {
    /// Those that take readers.
    fn serving(&self) -> impl Iterator<Item = &Arc<Pooled>> {
        self.consumers.iter().filter(|pooled| !pooled.is_retired())
    }

    /// Takes `place` in a consumer where it is free.
    fn free(&self, place: &TopicPartition) -> Option<Arc<Pooled>> {
        self.serving().find(|pooled| pooled.used.lock().insert(place.clone())).map(Arc::clone)
    }
}

/// One consumer of the pool.
struct Pooled {
    consumer: Arc<Consumer>,
    /// The partitions that are assigned. Places are taken under the lock of the pool.
    used: Mutex<BTreeSet<TopicPartition>>,
    is_retired: AtomicBool,
    detached: Mutex<Detached>,
    wake: Condvar,
    freed: Arc<Notify>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Partitions that readers have left and that are still assigned. Bounded, because a partition is used again only after it
/// was unassigned.
#[derive(Default)]
struct Detached {
    queues: Vec<(TopicPartition, Option<PartitionQueue<Context>>)>,
    ended: bool,
}

impl Pooled {
    fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::SeqCst)
    }

    /// The thread of the consumer: unassigns partitions that readers have left, and polls for events. Ends when nobody uses
    /// the consumer any more.
    fn serve(&self, pool: &Mutex<Pool>) {
        let mut used_at = Instant::now();
        loop {
            let (left, ended) = {
                let mut detached = self.detached.lock();
                if detached.queues.is_empty() && !detached.ended {
                    self.wake.wait_for(&mut detached, SERVE_PAUSE);
                }
                (std::mem::take(&mut detached.queues), detached.ended)
            };
            for (place, queue) in left {
                self.unassign(&place, queue);
            }
            rebootstrap_if_needed(&self.consumer);
            while let Some(event) = self.consumer.poll(Duration::ZERO) {
                match event {
                    // Every partition has a queue of its own.
                    Ok(message) => {
                        tracing::error!(
                            topic = message.topic(),
                            "received a record outside its partition queue"
                        );
                    }
                    Err(error) => tracing::debug!(%error, "Kafka consumer error"),
                }
            }
            if !self.used.lock().is_empty() {
                used_at = Instant::now();
            }
            if ended || ((self.is_retired() || used_at.elapsed() >= IDLE_MAX) && self.leave(&mut pool.lock()))
            {
                return;
            }
        }
    }

    fn unassign(&self, place: &TopicPartition, queue: Option<PartitionQueue<Context>>) {
        let unassigned =
            one(place, None).and_then(|partitions| self.consumer.incremental_unassign(&partitions));
        if let Err(error) = unassigned {
            tracing::debug!(%error, partition = place.partition.0, "cannot unassign the partition");
        } else if let Some(queue) = &queue {
            // librdkafka keeps the records that it has fetched in advance until the queue of their partition is polled.
            while queue.poll(Duration::ZERO).is_some() {}
        }
        drop(queue);
        self.used.lock().remove(place);
        self.freed.notify_waiters();
    }

    /// Leaves the pool, unless a reader has taken a place.
    fn leave(&self, pool: &mut Pool) -> bool {
        let is_kept = pool.keeps_one && !self.is_retired() && pool.serving().count() == 1;
        let is_unused = !is_kept && self.used.lock().is_empty();
        if is_unused {
            pool.consumers.retain(|pooled| !std::ptr::eq(&**pooled, self));
            pool.most = None;
        }
        is_unused
    }
}

/// A reader's place in a consumer. Dropped, it ends the fetch.
pub(super) struct Attachment {
    pooled: Arc<Pooled>,
    place: TopicPartition,
    queue: Option<PartitionQueue<Context>>,
    wake: Arc<Notify>,
}

impl Attachment {
    /// The partition's records and errors, taken without waiting.
    pub(super) fn queue(&self) -> Option<&PartitionQueue<Context>> {
        self.queue.as_ref()
    }

    /// Is notified when the queue is no longer empty.
    pub(super) fn wake(&self) -> &Arc<Notify> {
        &self.wake
    }

    /// Fetches from `position` on, without waiting. Records from before may still be in the queue.
    pub(super) fn seek(&self, position: Offset) -> KafkaResult<()> {
        let TopicPartition { topic, partition } = &self.place;
        self.pooled.consumer.seek(topic, partition.0.into(), kafka_offset(position), Duration::ZERO)
    }

    /// Makes the consumer bring nothing more of the partition, and not say so.
    #[cfg(test)]
    pub(super) fn lose_partition(&self) {
        let partition = one(&self.place, None);
        partition.and_then(|partition| self.pooled.consumer.pause(&partition)).unwrap();
    }

    /// Lets the consumer end as soon as all its readers have left: it is not to be trusted any more. New readers get another
    /// one.
    pub(super) fn retire(&self) {
        self.pooled.is_retired.store(true, Ordering::SeqCst);
    }

    /// Whether the reader must leave, because its consumer is to end.
    pub(super) fn is_retired(&self) -> bool {
        self.pooled.is_retired()
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        // Unassigning can block, so the consumer's thread does it.
        self.pooled.detached.lock().queues.push((self.place.clone(), self.queue.take()));
        self.pooled.wake.notify_one();
    }
}

/// A list of one partition, at `position` if given.
fn one(
    TopicPartition { topic, partition }: &TopicPartition,
    position: Option<Offset>,
) -> KafkaResult<TopicPartitionList> {
    let mut partitions = TopicPartitionList::with_capacity(1);
    match position {
        Some(position) => {
            partitions.add_partition_offset(topic, partition.0.into(), kafka_offset(position))?;
        }
        None => {
            partitions.add_partition(topic, partition.0.into());
        }
    }
    Ok(partitions)
}

fn kafka_offset(position: Offset) -> KafkaOffset {
    KafkaOffset::Offset(i64::try_from(position).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
