//! What the operator asks a Kafka: which topics are there, and to create or delete some.
//!
//! A client blocks when it is dropped, so each lives on the blocking pool, with a deadline on every request. Their number
//! is bounded: a Kafka that does not answer delays only the clusters that use it.

use crate::clients::kafka_access::KafkaAccess;
use crate::controller::topics::KafkaObservation;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{Alteration, TopicReport};
use tidemill_kafka::{
    Admin, ClientSettings, CreateError, DeleteError, DescribeError, KafkaError, observe_topics,
};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

const REQUEST_MAX: Duration = Duration::from_secs(5);
/// Clients at the same time.
const CLIENTS_MAX: usize = 16;
/// How long a look at Kafka is good for. A rollout causes many passes within seconds.
const REUSE: Duration = Duration::from_secs(20);
/// The same while Kafka does not answer: that it is back must show soon.
const REUSE_SILENCE: Duration = Duration::from_secs(5);

/// What was seen of the topics `topics`.
struct Look {
    access: KafkaAccess,
    /// Of the cluster that the topics belong to.
    names: Topics,
    topics: Vec<String>,
    at: Instant,
    seen: KafkaObservation,
}

impl Look {
    fn is_fresh(&self) -> bool {
        let reuse = match self.seen {
            KafkaObservation::Reached { .. } => REUSE,
            KafkaObservation::Unreachable { .. } | KafkaObservation::NoCredentials { .. } => REUSE_SILENCE,
        };
        self.at.elapsed() < reuse
    }
}

/// Looks at Kafka for all clusters and remembers for a short time what it saw.
pub struct KafkaObserver {
    /// Bounded: those that are too old are dropped at each insertion.
    looks: Mutex<Vec<Look>>,
    clients: Arc<Semaphore>,
}

impl Default for KafkaObserver {
    fn default() -> Self {
        Self { looks: Mutex::default(), clients: Arc::new(Semaphore::new(CLIENTS_MAX)) }
    }
}

impl KafkaObserver {
    /// Looks at `topics`; what was seen a moment ago is told again. Takes at most about 20 s once a client is free.
    pub async fn observe(
        &self,
        access: &KafkaAccess,
        names: &Topics,
        topics: Vec<String>,
    ) -> KafkaObservation {
        let is_known = |look: &&Look| look.access == *access && look.topics == topics && look.is_fresh();
        if let Some(look) = self.looks.lock().iter().find(is_known) {
            return look.seen.clone();
        }
        let (wanted, of_cluster, names) = (topics.clone(), names.clone(), names.clone());
        let describe = move |admin: &Admin, settings: &ClientSettings, handle: &Handle| {
            let described = handle.block_on(observe_topics(admin, settings, &names, &wanted));
            described.map_err(|error| reason(error, settings, &names))
        };
        let seen = match self.with_client(access, describe).await {
            Ok(Ok(topics)) => KafkaObservation::Reached { topics },
            Ok(Err(reason)) => KafkaObservation::Unreachable { reason },
            Err(error) => KafkaObservation::Unreachable { reason: error.to_string() },
        };
        let mut looks = self.looks.lock();
        looks.retain(Look::is_fresh);
        let at = Instant::now();
        looks.push(Look { access: access.clone(), names: of_cluster, topics, at, seen: seen.clone() });
        seen
    }

    /// Drops the cached topics of one cluster. A cached failure stays, because repeating it takes seconds.
    pub fn forget(&self, names: &Topics) {
        let is_dropped =
            |look: &Look| look.names == *names && matches!(look.seen, KafkaObservation::Reached { .. });
        self.looks.lock().retain(|look| !is_dropped(look));
    }

    /// Creates the missing topics of `report` and makes its alterations. A topic that exists already counts as created,
    /// and the next look compares it. Returns the shortfalls and improvements that Kafka rejected.
    ///
    /// # Errors
    ///
    /// [`CreateError`]; what was done stays, and trying again is safe.
    pub async fn change(
        &self,
        access: &KafkaAccess,
        report: TopicReport,
    ) -> Result<Vec<Alteration>, CreateError> {
        let change = move |admin: &Admin, _: &ClientSettings, handle: &Handle| {
            handle.block_on(change_topics(admin, &report))
        };
        let changed = self.with_client(access, change).await;
        self.looks.lock().retain(|look| look.access != *access);
        changed?
    }

    /// Deletes those of `topics` that exist.
    ///
    /// # Errors
    ///
    /// The first [`DeleteError`]; trying again is safe.
    pub async fn delete(&self, access: &KafkaAccess, topics: Vec<String>) -> Result<(), DeleteError> {
        let topic = topics.join(", ");
        let delete = move |admin: &Admin, _: &ClientSettings, handle: &Handle| {
            topics.iter().try_for_each(|topic| handle.block_on(admin.delete(topic)))
        };
        let deleted = self.with_client(access, delete).await;
        self.looks.lock().retain(|look| look.access != *access);
        deleted.map_err(|error| DeleteError { topic, reason: error.to_string() })?
    }

    /// Does `work` with a client of its own. [`KafkaError::Canceled`]: the operator is shutting down.
    async fn with_client<T: Send + 'static>(
        &self,
        access: &KafkaAccess,
        work: impl FnOnce(&Admin, &ClientSettings, &Handle) -> T + Send + 'static,
    ) -> Result<T, KafkaError> {
        let permit = Arc::clone(&self.clients).acquire_owned().await.map_err(|_| KafkaError::Canceled)?;
        let handle = Handle::current();
        let settings = access.settings();
        let task = tokio::task::spawn_blocking(move || {
            // The permit goes with the work: a caller that gives up does not let another client start.
            let _permit = permit;
            let admin = Admin::connect(&settings, "admin", REQUEST_MAX)?;
            Ok(work(&admin, &settings, &handle))
        });
        task.await.unwrap_or(Err(KafkaError::Canceled))
    }
}

/// Why nothing was seen. A refused password or certificate looks like silence to a request, so Kafka is asked once more
/// for the cause. Blocks.
fn reason(error: DescribeError, settings: &ClientSettings, names: &Topics) -> String {
    match error {
        DescribeError::Forbidden { .. } => error.to_string(),
        DescribeError::Request(error) => {
            let admitted = settings.check_admission(&names.log());
            let reason = admitted.map_or_else(|refusal| refusal.reason, |()| error.to_string());
            format!("request to Kafka at {} failed: {reason}", settings.bootstrap_servers)
        }
    }
}

async fn change_topics(admin: &Admin, report: &TopicReport) -> Result<Vec<Alteration>, CreateError> {
    let TopicReport { missing, alterations, shortfalls, improvements, problems: _ } = report;
    if !missing.is_empty() {
        admin.create(missing).await?;
        // So that the next look does not miss them. They are created, whatever comes of the wait.
        let _ = admin.wait_for_leaders(missing, REQUEST_MAX).await;
    }
    admin.alter(alterations).await?;
    Ok(admin.improve(&[shortfalls.as_slice(), improvements].concat()).await)
}
