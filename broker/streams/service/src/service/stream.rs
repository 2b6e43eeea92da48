//! One stream at any broker, and the requests to the owners of its partitions.

use super::waiters::Waiters;
use super::{Owners, StreamParts};
use crate::capture::{Capture, CaptureParts, Intake};
use crate::owner::definition::{CONSUMERS_MAX, key_of};
use crate::owner::monitor::Count;
use bytestring::ByteString;
use futures::future::{join_all, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::streams::MadeStream;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{OwnerStatus, Refusal, Reply, Request};
use tidemill_core::stream::key::Address;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::token::TokenError;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::backoff::Backoff;
use tidemill_runtime::health::Affected;
use tidemill_server::stream_service::{PartitionStatus, StreamError};
use tidemill_store::congestion::DISK_FULL;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long a request waits for an owner, and the longest pause between its attempts.
const OWNER_WAIT: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);
const STATUS_WAIT: Duration = Duration::from_secs(5);
/// Receives that wait at one broker, for each partition that the stream has.
pub(super) const WAITING_MAX: usize = CONSUMERS_MAX;

pub(super) struct OpenStream {
    pub(super) made: MadeStream,
    pub(super) id: ByteString,
    pub(super) filters: Vec<TopicFilter>,
    pub(super) capture: Arc<Capture>,
    pub(super) waiting: Semaphore,
    pub(super) waiters: Waiters,
}

impl OpenStream {
    /// `before` is the same stream with its former definition.
    pub(super) fn new(made: &MadeStream, before: Option<&Self>, parts: &StreamParts) -> Self {
        let (definition, name) = (&made.definition, &made.definition.name);
        parts.monitor.show(name);
        let capture = before.map(|before| Arc::clone(&before.capture)).unwrap_or_else(|| {
            Capture::new(CaptureParts {
                name: name.clone(),
                own: parts.own.clone(),
                key: key_of(definition),
                partitions: definition.partitions,
                appended: parts.monitor.counter(name, Count::Appended),
                not_captured: parts.monitor.counter(name, Count::NotCaptured),
            })
        });
        let filters = definition
            .filters
            .iter()
            .filter(|_| definition.buffer_of().is_none())
            .map(|filter| {
                definition
                    .tenant
                    .as_ref()
                    .map_or_else(|| filter.clone(), |name| Tenant::new(name).text(filter))
            })
            .map(|filter| TopicFilter::parse(filter).expect("the definition is checked"))
            .collect();
        let waiting = Semaphore::new(WAITING_MAX * usize::from(definition.partitions));
        Self {
            made: made.clone(),
            id: made.id().into(),
            filters,
            capture,
            waiting,
            waiters: Waiters::default(),
        }
    }
}

/// What one call works with.
pub(super) struct Asking<'a> {
    pub(super) stream: Arc<OpenStream>,
    pub(super) owners: &'a Arc<Owners>,
    pub(super) parts: &'a StreamParts,
}

impl Asking<'_> {
    pub(super) fn name(&self) -> String {
        self.stream.made.definition.name.clone()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        (0..self.stream.made.definition.partitions).map(Partition)
    }

    pub(super) fn address(&self, partition: Partition) -> Address {
        Address { stream: self.stream.id.clone(), partition }
    }

    /// Waits for an owner, if need be.
    pub(super) async fn ask(&self, partition: Partition, request: &Request) -> Result<Reply, Refusal> {
        let (address, began) = (self.address(partition), Instant::now());
        let mut backoff = Backoff::new(Duration::from_millis(2), PAUSE_MAX);
        while began.elapsed() < OWNER_WAIT && self.stream.capture.intake() != Intake::Deleted {
            match self.owners.ask(&address, request).await {
                Err(Refusal::NotOwner) => backoff.wait().await,
                answer => return answer,
            }
        }
        Err(Refusal::NotOwner)
    }

    pub(super) async fn ask_all(&self, request: &Request) -> Result<(), StreamError> {
        try_join_all(self.partitions().map(|partition| self.ask(partition, request)))
            .await
            .map(drop)
            .map_err(|refusal| self.error(refusal))
    }

    pub(super) async fn settle(
        &self,
        consumer: &str,
        verdicts: Vec<(Receipt, Verdict)>,
    ) -> Result<Vec<Receipt>, StreamError> {
        let (mut by_partition, mut ignored) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (id, verdict) in verdicts {
            if id.partition.0 < self.stream.made.definition.partitions {
                by_partition.entry(id.partition).or_default().push((id, verdict));
            } else {
                ignored.push(id);
            }
        }
        let asked = by_partition.into_iter().map(|(partition, verdicts)| async move {
            self.ask(partition, &Request::Settle { consumer: consumer.into(), verdicts }).await
        });
        for reply in join_all(asked).await {
            if let Reply::Ignored(ids) = reply.map_err(|refusal| self.error(refusal))? {
                ignored.extend(ids);
            }
        }
        Ok(ignored)
    }

    pub(super) async fn partition_statuses(&self) -> Vec<PartitionStatus> {
        join_all(self.partitions().map(|partition| self.partition_status(partition))).await
    }

    async fn partition_status(&self, partition: Partition) -> PartitionStatus {
        let answer = timeout(STATUS_WAIT, self.ask(partition, &Request::Status))
            .await
            .unwrap_or(Err(Refusal::NotOwner));
        let OwnerStatus {
            hot_messages,
            hot_bytes,
            archived_messages,
            archived_bytes,
            segments,
            consumers,
            last,
            trouble,
        } = match answer {
            Ok(Reply::Status(status)) => status,
            other => OwnerStatus {
                trouble: other.err().map(|refusal| self.error(refusal).to_string()),
                ..OwnerStatus::default()
            },
        };
        PartitionStatus {
            partition: partition.0,
            owner: self.owners.of(&self.address(partition)).map(|owner| owner.id.to_string()),
            hot_messages,
            hot_bytes,
            archived_messages,
            archived_bytes,
            segments,
            consumers,
            last_timestamp: last.map(|last| last.to_string()),
            trouble: trouble.or_else(|| self.store_issue()),
        }
    }

    /// Why the store of this broker does not write. Other reasons can contain addresses, which clients must not see.
    fn store_issue(&self) -> Option<String> {
        self.parts.logs.troubles().iter().find_map(|issue| {
            let is_down = issue.affected == Affected::Storage && issue.since.elapsed() >= STATUS_WAIT;
            let is_full = issue.reason.ends_with(DISK_FULL);
            is_full.then_some(DISK_FULL).or(is_down.then_some("the store is unavailable")).map(str::to_owned)
        })
    }

    fn unavailable(&self, reason: &str) -> StreamError {
        let cause = self.store_issue().map(|issue| format!("{issue}; ")).unwrap_or_default();
        StreamError::Unavailable { stream: self.name(), reason: format!("{cause}{reason}") }
    }

    pub(super) fn error(&self, refusal: Refusal) -> StreamError {
        let stream = self.name();
        match refusal {
            _ if self.stream.capture.intake() == Intake::Deleted => StreamError::Unknown { stream },
            Refusal::NotOwner => self.unavailable("a partition has no active owner"),
            Refusal::Unavailable(reason) | Refusal::Damaged { reason, .. } => self.unavailable(&reason),
            Refusal::Foreign => self.invalid(TokenError::Foreign),
            Refusal::TooManyConsumers => StreamError::TooMany {
                stream,
                reason: format!(
                    "the limit of {CONSUMERS_MAX} consumers is reached; read without a consumer name"
                ),
            },
        }
    }

    pub(super) fn invalid(&self, reason: impl ToString) -> StreamError {
        StreamError::Invalid { stream: self.name(), reason: reason.to_string() }
    }
}
