//! Calls the store contract with time limits.

use crate::Progress;
use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::streams::MadeStream;
use tidemill_core::partition::{Offset, Partition, Partitioning};
use tidemill_core::state::key::StateKey;
use tidemill_owner::partition_log::PartitionLog;
use tidemill_store::logs::{Logs, StreamName};
use tidemill_store::retained::RetainedStorage;
use tidemill_store::state::{Commit, CommitOutcome, OpenError, OpenedGroup, State, StateEntry, StateWriter};
use tidemill_store::{Log, LogReader, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord};
use tokio::time::{Instant, sleep, timeout};

/// An export or an import fails if the store makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(200);
/// Kafka needs several clients to open a partition group.
const OPENS_MAX: usize = 8;

#[derive(Clone)]
pub struct Store {
    pub partitioning: Partitioning,
    pub logs: Arc<dyn Logs>,
    pub log: Arc<dyn Log>,
    pub state: Arc<dyn State>,
    pub retained: RetainedStorage,
}

impl Store {
    /// Fences and loads all partition groups, in order.
    pub(crate) async fn open_groups(&self) -> Result<Vec<OpenedGroup>> {
        let open = async |group| {
            let open = || self.state.open(group, self.partitioning.partitions_of(group).collect());
            let mut opened = retry(open, |error| matches!(error, OpenError::Unavailable { .. })).await?;
            self.remove_foreign(&mut opened.entries);
            Ok(opened)
        };
        stream::iter(self.partitioning.groups()).map(open).buffered(OPENS_MAX).try_collect().await
    }

    pub(crate) fn remove_foreign(&self, entries: &mut Vec<StateEntry>) {
        if self.log.capabilities().foreign_records {
            entries.retain(|entry| !StateKey::is_foreign(&entry.key));
        }
    }

    pub(crate) async fn stream_log(&self, stream: &MadeStream) -> Result<Arc<dyn Log>> {
        let name = StreamName::parse(&stream.id())?;
        Ok(in_time(Arc::clone(&self.logs).open_stream(name, stream.definition.partitions)).await??)
    }
}

pub(crate) async fn in_time<T>(work: impl Future<Output = T>) -> Result<T> {
    timeout(STALL_TIMEOUT, work)
        .await
        .ok()
        .with_context(|| format!("the store did not respond within {} s", STALL_TIMEOUT.as_secs()))
}

async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    call: impl Fn() -> F,
    is_temporary: fn(&E) -> bool,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match call().await {
            Err(error) if is_temporary(&error) && started.elapsed() < STALL_TIMEOUT / 2 => {}
            result => return result,
        }
        sleep(RETRY).await;
    }
}

pub(crate) async fn bounds(log: &dyn Log, partition: Partition) -> Result<Range<Offset>> {
    let bounds =
        in_time(retry(|| log.bounds(partition), |error| matches!(error, ReadError::Unavailable { .. })))
            .await??;
    Ok(bounds.start..bounds.end)
}

pub(crate) async fn commit(writer: &mut dyn StateWriter, changes: Commit) -> Result<()> {
    let commit = async {
        loop {
            match writer.commit(changes.clone()).await {
                CommitOutcome::Committed => return Ok(()),
                CommitOutcome::Fenced => bail!(
                    "a broker or another command has opened the store; stop it, and repeat this command"
                ),
                CommitOutcome::Unknown => sleep(RETRY).await,
            }
        }
    };
    in_time(commit).await?
}

/// Reads one partition forward, and skips the unreadable records of other programs.
pub(crate) struct LogScan<'a> {
    log: &'a dyn Log,
    partition: Partition,
    /// Has the records instead of `log`, including the moved ones.
    all: Option<Arc<PartitionLog>>,
    reader: Option<Box<dyn LogReader>>,
    /// The offset after the records that were fetched.
    position: Offset,
    fetched: VecDeque<StoredRecord>,
    /// The average size of the last records.
    record_bytes: u64,
    progress: &'a Progress,
}

impl<'a> LogScan<'a> {
    pub(crate) fn new(log: &'a dyn Log, partition: Partition, from: Offset, progress: &'a Progress) -> Self {
        Self {
            log,
            partition,
            all: None,
            reader: None,
            position: from,
            fetched: VecDeque::new(),
            record_bytes: u64::MAX,
            progress,
        }
    }

    pub(crate) fn through(self, all: Arc<PartitionLog>) -> Self {
        Self { all: Some(all), ..self }
    }

    /// The next records below `end`, or `None` when there are no more.
    pub(crate) async fn next(&mut self, end: Offset) -> Result<Option<Vec<StoredRecord>>> {
        if self.fetched.is_empty() && self.position < end {
            in_time(self.fetch(end)).await??;
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        while (bytes as u64) < self.progress.slice_bytes()
            && let Some(record) = self.fetched.pop_front_if(|record| record.offset < end)
        {
            bytes += record.bytes.len();
            records.push(record);
        }
        if records.is_empty() {
            return Ok(None);
        }
        self.record_bytes = (bytes / records.len()).max(1) as u64;
        self.progress.add(bytes).await;
        Ok(Some(records))
    }

    async fn fetch(&mut self, end: Offset) -> Result<()> {
        let started = Instant::now();
        while self.fetched.is_empty() && self.position < end {
            let reader = self.reader.get_or_insert_with(|| match &self.all {
                Some(all) => all.reader(self.position),
                None => self.log.reader(self.partition, self.position),
            });
            // The embedded log reads with the CPUs of the broker, so an online backup requests one slice.
            let count = (self.progress.slice_bytes() / self.record_bytes).max(1);
            let event = if count < READ_RECORDS_MAX as u64 && !self.log.capabilities().multi_writer {
                reader.next_of(&(self.position..end.min(self.position + count)).collect::<Vec<_>>()).await
            } else {
                reader.next().await
            };
            match event {
                Ok(ReadEvent::Records(records)) => {
                    self.position = records.last().map_or(self.position, |last| last.offset + 1);
                    self.fetched = records.into();
                }
                Ok(ReadEvent::End(at)) => self.position = self.position.max(at),
                Err(ReadError::Damaged { offset, .. }) if self.log.capabilities().foreign_records => {
                    (self.position, self.reader) = (offset + 1, None);
                }
                Err(ReadError::Unavailable { .. }) if started.elapsed() < STALL_TIMEOUT / 2 => {
                    sleep(RETRY).await
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
