//! What the operator asks a Kafka: which topics are there, and to create or delete some.
//!
//! A client blocks when it is dropped, so each lives on the blocking pool, with a deadline on every request. Their number
//! is bounded: a Kafka that does not answer delays only the clusters that use it.

use crate::clients::aws_identity::{self, IdentityGrant};
use crate::clients::kafka_access::KafkaAccess;
use crate::controller::topics::KafkaObservation;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{Alteration, TopicReport};
use tidemill_kafka::state_writer::{ABANDONED_AFTER, Installation, Writer, last_write};
use tidemill_kafka::{
    Admin, ClientSettings, CreateError, DeleteError, DescribeError, KafkaError, observe_topics,
};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

const REQUEST_MAX: Duration = Duration::from_secs(5);
/// Sizes the buffers of a consumer. It also reads larger records.
const MESSAGE_BYTES: usize = 1 << 20;
/// Clients at the same time.
const CLIENTS_MAX: usize = 16;
/// How long a look at Kafka is good for. A rollout causes many passes within seconds.
const REUSE: Duration = Duration::from_secs(20);
/// The same while Kafka does not answer: that it is back must show soon.
const REUSE_SILENCE: Duration = Duration::from_secs(5);

/// How long a pass waits for a response if an earlier one is known.
const PATIENCE: Duration = Duration::from_secs(1);
/// A response is forgotten if no pass has asked again for this long.
const KEEP: Duration = Duration::from_secs(300);
/// The start of the advice that a request without any response gets.
const SECURITY_HINT: &str = "; check whether this port requires TLS or SASL";

#[derive(Clone)]
struct Response {
    at: Instant,
    seen: KafkaObservation,
    /// Kafka has responded to these settings, now or earlier.
    was_reached: bool,
}

impl Response {
    fn is_reached(&self) -> bool {
        matches!(self.seen, KafkaObservation::Reached { .. })
    }

    fn is_fresh(&self) -> bool {
        self.at.elapsed() < if self.is_reached() { REUSE } else { REUSE_SILENCE }
    }
}

/// The last request for the topics `topics`.
#[derive(Clone)]
struct Look {
    access: KafkaAccess,
    /// Of the cluster that the topics belong to.
    names: Topics,
    topics: Vec<String>,
    started: Instant,
    /// The previous response until the request ends. The sender is dropped then.
    response: watch::Receiver<Option<Response>>,
}

impl Look {
    fn is_pending(&self) -> bool {
        self.response.has_changed().is_ok()
    }
}

/// Queries Kafka for all clusters in the background, and caches the responses.
pub struct KafkaObserver {
    /// Bounded: those that are too old are dropped at each insertion.
    looks: Mutex<Vec<Look>>,
    requests: Mutex<JoinSet<()>>,
    clients: Arc<Semaphore>,
    identity_grants: Vec<IdentityGrant>,
    /// See [`Installation::cluster`].
    api_authorities: Vec<Vec<u8>>,
}

impl Default for KafkaObserver {
    fn default() -> Self {
        Self {
            looks: Mutex::default(),
            requests: Mutex::default(),
            clients: Arc::new(Semaphore::new(CLIENTS_MAX)),
            identity_grants: Vec::new(),
            api_authorities: Vec::new(),
        }
    }
}

impl KafkaObserver {
    #[must_use]
    pub fn new(identity_grants: Vec<IdentityGrant>) -> Self {
        Self { identity_grants, ..Self::default() }
    }

    #[must_use]
    pub fn with_api_authorities(self, api_authorities: Vec<Vec<u8>>) -> Self {
        Self { api_authorities, ..self }
    }

    /// A broker of another installation that is writing to `topics`. A failed read returns `None`, because the operator's
    /// AWS role may lack the permission. Brokers make their own check.
    pub async fn other_writer(
        &self,
        access: &KafkaAccess,
        topics: &Topics,
        namespace: &str,
        cluster: &str,
    ) -> Option<Writer> {
        let topics = topics.clone();
        let read = move |_: &Admin, settings: &ClientSettings, _: &Handle| {
            last_write(settings, &topics, 0, MESSAGE_BYTES)
        };
        let last = with_client(&self.clients, access, read).await.flatten();
        let last = last
            .inspect_err(|error| tracing::warn!(cluster, %error, "cannot read the state topic"))
            .ok()??;
        let own = Installation::cluster(namespace, cluster, &self.api_authorities);
        (last.writer.installation != own && last.age < ABANDONED_AFTER).then_some(last.writer)
    }

    /// The bootstrap servers for which clusters in `namespace` may use the operator's AWS identity.
    pub fn identity_servers(&self, namespace: &str) -> Vec<&str> {
        aws_identity::servers(&self.identity_grants, namespace)
    }

    /// Describes `topics`. If Kafka does not respond within a second, returns its previous response while the request
    /// continues. Without a previous response it takes at most about 20 s once a client is free.
    pub async fn observe(
        &self,
        access: &KafkaAccess,
        names: &Topics,
        topics: Vec<String>,
    ) -> KafkaObservation {
        let Look { started, mut response, .. } = self.look(access, names, topics);
        let has_previous = response.borrow().is_some();
        let ended = async { while response.changed().await.is_ok() {} };
        if has_previous {
            let _ = tokio::time::timeout_at((started + PATIENCE).into(), ended).await;
        } else {
            ended.await;
        }
        let seen = response.borrow().as_ref().map(|response| response.seen.clone());
        seen.unwrap_or_else(|| KafkaObservation::Unreachable { reason: KafkaError::Canceled.to_string() })
    }

    /// Whether a request is running, so that [`Self::observe`] may return something else soon.
    pub fn is_pending(&self, access: &KafkaAccess) -> bool {
        self.looks.lock().iter().any(|look| look.access == *access && look.is_pending())
    }

    /// Starts a request unless one is running or the last response is fresh.
    fn look(&self, access: &KafkaAccess, names: &Topics, topics: Vec<String>) -> Look {
        let mut looks = self.looks.lock();
        let is_same = |look: &Look| look.access == *access && look.topics == topics;
        let known = looks.iter().find(|look| is_same(look) && look.started.elapsed() < KEEP);
        let is_pending = known.is_some_and(Look::is_pending);
        let previous = known.and_then(|look| look.response.borrow().clone());
        if let Some(known) = known.filter(|_| is_pending || previous.as_ref().is_some_and(Response::is_fresh))
        {
            return known.clone();
        }
        looks.retain(|look| !is_same(look) && look.started.elapsed() < KEEP);
        let was_reached = previous.as_ref().is_some_and(|previous| previous.was_reached);
        let (sender, response) = watch::channel(previous);
        let described = describe(Arc::clone(&self.clients), access.clone(), names.clone(), topics.clone());
        let mut requests = self.requests.lock();
        while requests.try_join_next().is_some() {}
        requests.spawn(async move {
            let mut response = Response { seen: described.await, at: Instant::now(), was_reached };
            response.was_reached |= response.is_reached();
            if let (KafkaObservation::Unreachable { reason }, true) = (&mut response.seen, was_reached) {
                reason.truncate(reason.find(SECURITY_HINT).unwrap_or(reason.len()));
            }
            sender.send_replace(Some(response));
        });
        let look =
            Look { access: access.clone(), names: names.clone(), topics, started: Instant::now(), response };
        looks.push(look.clone());
        look
    }

    /// Drops the cached topics of one cluster. A cached failure stays, because repeating it takes seconds.
    pub fn forget(&self, names: &Topics) {
        let is_dropped = |look: &Look| {
            look.names == *names && look.response.borrow().as_ref().is_some_and(Response::is_reached)
        };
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
        let changed = with_client(&self.clients, access, change).await;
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
        let deleted = with_client(&self.clients, access, delete).await;
        self.looks.lock().retain(|look| look.access != *access);
        deleted.map_err(|error| DeleteError { topic, reason: error.to_string() })?
    }
}

async fn describe(
    clients: Arc<Semaphore>,
    access: KafkaAccess,
    names: Topics,
    topics: Vec<String>,
) -> KafkaObservation {
    let describe = move |admin: &Admin, settings: &ClientSettings, handle: &Handle| {
        let described = handle.block_on(observe_topics(admin, settings, &names, &topics));
        described.map_err(|error| reason(error, settings, &names))
    };
    match with_client(&clients, &access, describe).await {
        Ok(Ok(topics)) => KafkaObservation::Reached { topics },
        Ok(Err(reason)) => KafkaObservation::Unreachable { reason },
        Err(error) => KafkaObservation::Unreachable { reason: error.to_string() },
    }
}

/// Does `work` with a client of its own. [`KafkaError::Canceled`]: the operator is shutting down.
async fn with_client<T: Send + 'static>(
    clients: &Arc<Semaphore>,
    access: &KafkaAccess,
    work: impl FnOnce(&Admin, &ClientSettings, &Handle) -> T + Send + 'static,
) -> Result<T, KafkaError> {
    let permit = Arc::clone(clients).acquire_owned().await.map_err(|_| KafkaError::Canceled)?;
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

/// Why nothing was seen. A refused password or certificate looks like silence to a request, so Kafka is asked once more
/// for the cause. Blocks.
fn reason(error: DescribeError, settings: &ClientSettings, names: &Topics) -> String {
    match error {
        DescribeError::Forbidden { .. } | DescribeError::Unsupported => error.to_string(),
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
