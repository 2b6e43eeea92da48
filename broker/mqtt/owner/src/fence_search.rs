//! Determines which destinations contain the records of abandoned publish attempts.
//!
//! The search appends a fence record to every partition and to the retained log, and reads up to it. The result is
//! therefore final. One search covers the pending attempts of all partition groups of this broker.

use super::parts::OwnerParts;
use futures::future::{OptionFuture, join, join_all};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidemill_core::fence::{ATTEMPTS_MAX, Fence, Fences};
use tidemill_core::partition::Partition;
use tidemill_core::record::Record;
use tidemill_core::session::in_flight::{Found, IncomingPublish};
use tidemill_runtime::backoff::Backoff;
use tidemill_store::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use tidemill_store::seek::offset_before;
use tidemill_store::{AppendError, Log, ReadError, ReadEvent, Sequence};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;
use tracing::{info, warn};

/// How far the log's clock may be behind that of the owners.
const CLOCK_SLACK_MS: u64 = 60_000;
/// The delay that collects requests for one search. The groups detect a dead broker at different times.
const BATCH_DELAY: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(1);

/// The locations of each attempt's records, by attempt ID.
pub(super) type AttemptLocations = BTreeMap<u128, Found>;

#[derive(Default)]
pub(super) struct FenceSearch {
    /// At most one entry for each connection that has ended, and for each will.
    waiting: Mutex<Vec<(Vec<IncomingPublish>, oneshot::Sender<AttemptLocations>)>>,
    asked: Notify,
}

struct Search<'a> {
    parts: &'a OwnerParts,
    wanted: BTreeSet<u128>,
    since_ms: u64,
}

/// A partition that is searched.
#[derive(Clone, Copy)]
enum Target<'a> {
    Partition(&'a dyn Log, Partition),
    Retained(&'a dyn CompactedLog),
}

impl FenceSearch {
    pub(super) fn ask(&self, attempts: Vec<IncomingPublish>) -> oneshot::Receiver<AttemptLocations> {
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().push((attempts, answer));
        self.asked.notify_one();
        answered
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self, parts: &OwnerParts) {
        loop {
            self.asked.notified().await;
            sleep(BATCH_DELAY).await;
            let asked = std::mem::take(&mut *self.waiting.lock());
            let attempts = asked.iter().flat_map(|(attempts, _)| attempts);
            let Some(since_ms) = attempts.clone().map(|attempt| attempt.since_ms).min() else { continue };
            let search =
                Search { parts, wanted: attempts.map(|attempt| attempt.attempt_id).collect(), since_ms };
            let findings = search.everywhere().await;
            info!(
                publishes = search.wanted.len(),
                found = findings.len(),
                "searched the message log for publishes with an unknown outcome"
            );
            for (attempts, answer) in asked {
                let ids = attempts.iter().map(|attempt| attempt.attempt_id);
                // The group may have moved.
                drop(
                    answer.send(ids.map(|id| (id, findings.get(&id).copied().unwrap_or_default())).collect()),
                );
            }
        }
    }
}

impl Search<'_> {
    async fn everywhere(&self) -> AttemptLocations {
        let partitions = self
            .parts
            .partitioning
            .partitions()
            .map(|partition| self.in_partition(Target::Partition(&*self.parts.log, partition)));
        let retained = self.parts.retained.as_deref().map(|log| self.in_partition(Target::Retained(log)));
        let (partitions, retained) = join(join_all(partitions), OptionFuture::from(retained)).await;
        let mut findings = AttemptLocations::new();
        for (number, ids) in partitions.into_iter().enumerate() {
            ids.into_iter().for_each(|id| findings.entry(id).or_default().partitions |= 1 << number);
        }
        retained.into_iter().flatten().for_each(|id| findings.entry(id).or_default().is_retained = true);
        findings
    }

    /// Tries for as long as the log is away: the publishes could not be repeated meanwhile anyway.
    async fn in_partition(&self, target: Target<'_>) -> Vec<u128> {
        let (log, partition): (&dyn Log, _) = match target {
            Target::Partition(log, partition) => (log, partition),
            Target::Retained(log) => (log, RETAINED_PARTITION),
        };
        let mut backoff = Backoff::up_to(RETRY);
        loop {
            while let Err(error) = self.fence(target).await {
                warn!(
                    partition = partition.0,
                    %error,
                    "cannot append a fence record; retried publishes are blocked"
                );
                backoff.wait().await;
            }
            loop {
                match read_to_fences(log, partition, &self.wanted, self.since_ms).await {
                    Ok(Some(found)) => return found,
                    // The fence is appended again, because the log can also have lost it.
                    Ok(None) => break,
                    Err(error) => warn!(
                        partition = partition.0,
                        %error,
                        "cannot search the message log; retried publishes are blocked"
                    ),
                }
                backoff.wait().await;
            }
            warn!(
                partition = partition.0,
                "the message log ends before the fence record; retried publishes are blocked"
            );
            backoff.wait().await;
        }
    }

    async fn fence(&self, target: Target<'_>) -> Result<(), AppendError> {
        // The newest first, so that no publish counts whose predecessor does not.
        let ids: Vec<u128> = self.wanted.iter().rev().copied().collect();
        for attempts in ids.chunks(ATTEMPTS_MAX) {
            let fence = Fence { attempts: attempts.to_vec(), brokers: Vec::new() };
            let now_ms = self.parts.context.now_ms();
            let build =
                &mut |place: Sequence| fence.to_record(place.origin(&self.parts.member), now_ms).encode();
            let (done, appended) = oneshot::channel();
            let done = Box::new(move |outcome| drop(done.send(outcome)));
            match target {
                Target::Partition(log, partition) => log.append(partition, build, done),
                Target::Retained(log) => log.append_keyed(CompactionKey::of_fences(), build, done),
            }
            appended.await.unwrap_or(Err(AppendError::Closed))?;
        }
        Ok(())
    }
}

/// The wanted attempts that stand before their first fence, which a former owner may have appended. `None` if the log ends
/// before a fence. A previous Kafka leader reports such an end.
async fn read_to_fences(
    log: &dyn Log,
    partition: Partition,
    wanted: &BTreeSet<u128>,
    since_ms: u64,
) -> Result<Option<Vec<u128>>, ReadError> {
    let bounds = log.bounds(partition).await?;
    let from = offset_before(log, partition, bounds, since_ms.saturating_sub(CLOCK_SLACK_MS)).await?;
    let (mut reader, mut fences) = (log.reader(partition, from), Fences::default());
    let (mut unfenced, mut found) = (wanted.clone(), Vec::new());
    while !unfenced.is_empty() {
        match reader.next().await {
            Ok(ReadEvent::Records(records)) => {
                for stored in records {
                    let Ok(record) = Record::decode(stored.bytes) else { continue };
                    if fences.follow(stored.offset, &record, 0) {
                        found.extend(record.unique_id.filter(|id| unfenced.contains(id)));
                    }
                    for attempt in Fence::of_record(&record).into_iter().flat_map(|fence| fence.attempts) {
                        unfenced.remove(&attempt);
                    }
                }
                tokio::task::yield_now().await;
            }
            Ok(ReadEvent::End(_)) => return Ok(None),
            // No queue gets what is there either.
            Err(ReadError::Damaged { offset, .. }) => reader = log.reader(partition, offset + 1),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(found))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_records::{PARTITION, append, origin, publish};
    use tidemill_core::partition::Partitioning;
    use tidemill_store::memory::{MemoryLog, Offsets};

    /// Attempt 1 is before the fence, and attempt 2 is after it.
    async fn fenced_log() -> MemoryLog {
        let log = MemoryLog::new(Partitioning::new(2, 1).unwrap(), Offsets::Contiguous);
        let fence = Fence { attempts: vec![1, 2], brokers: Vec::new() }.to_record(origin(), 0);
        for record in [publish(1), fence, publish(2)] {
            append(&log, &record).await;
        }
        log
    }

    async fn found(log: &MemoryLog) -> Option<Vec<u128>> {
        read_to_fences(log, PARTITION, &[1, 2].into(), 0).await.unwrap()
    }

    #[tokio::test]
    async fn the_end_that_a_previous_leader_reports_gives_no_result() {
        let log = fenced_log().await;
        for end in [0, 1] {
            let reach_leader = log.hide_from(PARTITION, end);
            assert_eq!(found(&log).await, None);
            reach_leader();
        }
        assert_eq!(found(&log).await, Some(vec![1]));
    }

    #[tokio::test]
    async fn a_damaged_fence_gives_no_result() {
        let log = fenced_log().await;
        log.damage(PARTITION, 1);

        assert_eq!(found(&log).await, None);
    }
}
