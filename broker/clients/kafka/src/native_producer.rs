//! An idempotent producer for one topic. It sends all waiting partitions of a leader in one request.
//!
//! [`planner`] makes all decisions and has no I/O. [`driver`] runs its requests on one thread.

mod batch;
mod connection;
mod discovery;
mod driver;
mod epochs;
mod messages;
mod options;
mod partition;
mod planner;
mod sasl;

pub use batch::Record;
pub use epochs::epoch_ends;

use crate::{ClientSettings, ProducerEnd, Requests};
use connection::Connector;
use driver::Driver;
use options::Options;
use parking_lot::Mutex;
use planner::Planner;
use rdkafka::error::{KafkaError, KafkaResult};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// An event of a [`NativeProducer`]. The records of a partition are reported in order.
#[derive(Debug, PartialEq, Eq)]
pub enum Report {
    /// All in-sync replicas have the records. They have consecutive offsets.
    Stored {
        partition: u16,
        ids: Vec<u64>,
        /// `None` if Kafka already had the batch and did not return its offset.
        first_offset: Option<i64>,
        append_time_ms: Option<u64>,
    },
    /// Kafka does not accept the size or content of this record. Later records are still sent.
    Rejected { partition: u16, id: u64, reason: String },
    /// Requests fail repeatedly, or Kafka misses an earlier batch. The producer continues.
    Delayed { reason: String },
    /// Kafka has responded to a Produce request.
    Responded(Requests),
    /// The thread of the producer has panicked, or could not start its runtime.
    Failed,
}

/// Stores the records of each partition in the order of the calls. It repeats a request without a limit.
///
/// Dropping it closes its connections. Kafka can still store a request that was in flight.
pub struct NativeProducer(Arc<Shared>);

struct Shared {
    /// `None` after the producer was dropped.
    planner: Mutex<Option<Planner>>,
    wake: Notify,
}

impl NativeProducer {
    /// Starts the thread, which calls `report`. Kafka need not be available.
    ///
    /// # Errors
    ///
    /// If the credentials or settings cannot be used, or the thread cannot be started.
    pub fn start(
        settings: &ClientSettings,
        role: &str,
        topic: &str,
        partitions: u16,
        batch_bytes_max: usize,
        report: impl Fn(Report) + Send + 'static,
    ) -> KafkaResult<(Self, ProducerEnd)> {
        let mut options = Options::of(settings).map_err(KafkaError::ClientCreation)?;
        options.batch_bytes = options.batch_bytes.min(batch_bytes_max);
        let connector = Connector::new(settings, role, options).map_err(KafkaError::ClientCreation)?;
        let planner = Mutex::new(Some(Planner::new(options, partitions, Instant::now())));
        let shared = Arc::new(Shared { planner, wake: Notify::new() });
        let driver = Driver::new(Arc::clone(&shared), connector, settings, topic);
        let end = ProducerEnd::default();
        let ended = end.clone();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let is_finished = runtime.is_ok_and(|runtime| {
                let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(driver.run(&report))));
                // A name lookup can still be running.
                runtime.shutdown_background();
                result.is_ok()
            });
            if !is_finished {
                report(Report::Failed);
            }
            ended.set();
        };
        std::thread::Builder::new().name("kafka-producer".to_owned()).spawn(run).map_err(|error| {
            KafkaError::ClientCreation(format!("cannot start the producer thread: {error}"))
        })?;
        Ok((Self(shared), end))
    }

    /// Never blocks. The caller limits the records that are not reported yet.
    ///
    /// # Panics
    ///
    /// If `partition` is not below the number that [`Self::start`] got.
    pub fn send(&self, partition: u16, id: u64, record: Record) {
        let must_wake =
            self.0.planner.lock().as_mut().is_some_and(|planner| planner.push(partition, id, record));
        if must_wake {
            self.0.wake.notify_one();
        }
    }
}

impl Drop for NativeProducer {
    fn drop(&mut self) {
        self.0.planner.lock().take();
        self.0.wake.notify_one();
    }
}
