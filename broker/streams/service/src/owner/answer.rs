//! Answers the requests to a partition, in the task of whoever asks.

use super::archiver;
use super::fetch::FetchError;
use super::loss::END_LOST;
use super::monitor::Count;
use super::served::ServedPartition;
use bytestring::ByteString;
use futures::future::join_all;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::DeadLetterError;
use tidemill_core::partition::Offset;
use tidemill_core::stream::call::{Appended, Offer, OwnerStatus, Page, Query, Refusal, Reply, Request};
use tidemill_core::stream::entry::{Place, Run};
use tidemill_core::stream::partition::{PageEffects, PageError};
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::rules::build_dead_letter;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Position, Start};
use tidemill_core::stream::wake::WakeKey;
use tidemill_core::tenant::Tenant;
use tidemill_metrics::{Cause, IncidentKind};
use tokio::time::{Instant, timeout, timeout_at};

const ANSWER_WAIT: Duration = Duration::from_secs(15);
const WATCH_WAIT: Duration = Duration::from_secs(10);
/// Nothing is marked later than this, so that the commit has time before the asker gives up.
const TAKE_WAIT: Duration = Duration::from_secs(10);
/// Nor while a commit has taken longer than this.
const COMMIT_AGE_MAX: Duration = Duration::from_secs(3);
/// How long an answer waits for what would only make it better: the newest messages, further runs, dead letters.
const PATIENCE: Duration = Duration::from_secs(2);
/// What one answer fetches.
const FETCHES_MAX: usize = 128;
const FETCHED_BYTES_MAX: usize = 32 << 20;

/// Runs that one answer has fetched: the cache may have dropped them already.
#[derive(Default)]
pub(super) struct Fetched {
    runs: Vec<(Place, Arc<Run>)>,
    bytes: usize,
    fetches: usize,
}

impl ServedPartition {
    pub(super) async fn answer(&self, request: &Request) -> Result<Reply, Refusal> {
        self.in_time(self.handle(request)).await
    }

    /// Limits the time of `work`, and discards its result if this broker is no longer the owner.
    pub(super) async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let answered = self.ended.run_until_cancelled(timeout(ANSWER_WAIT, Box::pin(work))).await;
        let answered = answered.filter(|_| self.owner.parts.validity.is_valid()).ok_or(Refusal::NotOwner)?;
        answered.unwrap_or_else(|_| Err(self.unavailable("the stream log or the state store timed out")))
    }

    async fn handle(&self, request: &Request) -> Result<Reply, Refusal> {
        match request {
            Request::Read(query) => return self.read(query).await.map(Reply::Page),
            Request::Timestamps(records) => return self.timestamps(records).await.map(Reply::Timestamps),
            Request::AcceptLoss => return Box::pin(self.accept_loss()).await.map(Reply::Changed),
            Request::ConfirmRestore => return Ok(Reply::Changed(archiver::confirm_restore(self).await?)),
            Request::History(query) => return Box::pin(self.history(query)).await.map(Reply::History),
            Request::Consumers { from, limit } => {
                drop(timeout(PATIENCE, self.catch_up()).await);
                let consumers = self.with(|partition| partition.consumers_from(from).take(*limit).collect());
                return Ok(Reply::Consumers(consumers));
            }
            Request::Reset { consumer, start } => {
                let position = self.locate(*start).await?;
                self.with(|partition| partition.reset_consumer(consumer, position.offset))?;
                self.wake_for(WakeKey::consumer(consumer));
                self.commit().await;
            }
            Request::Purge => {
                self.catch_up().await?;
                self.with(|partition| partition.purge());
                self.wake();
                self.commit().await;
            }
            Request::Status => {
                drop(timeout(PATIENCE, self.catch_up()).await);
                let trouble = self.owner.monitor.trouble(&self.address);
                return Ok(Reply::Status(OwnerStatus {
                    trouble,
                    ..self.with(|partition| partition.status())
                }));
            }
            Request::Settle { consumer, verdicts } => {
                if self.with(|partition| verdicts.iter().any(|(id, _)| id.offset >= partition.folded())) {
                    self.catch_up().await?;
                }
                let ignored = self.settle(consumer, verdicts);
                self.commit().await;
                return Ok(Reply::Ignored(ignored));
            }
            Request::WatchKeys { version } => {
                self.changed(*version).await;
                let wakes = self.wakes.lock();
                if let Some(keys) = wakes.after(*version) {
                    return Ok(Reply::Woken { version: wakes.version(), keys });
                }
            }
            Request::Reclaim { consumer } => {
                self.with(|partition| partition.reclaim(consumer));
                self.wake_for(WakeKey::consumer(consumer));
            }
            Request::Forget { consumer } => {
                if self.with(|partition| partition.forget(consumer)) {
                    self.commit().await;
                }
            }
        }
        Ok(Reply::Done)
    }

    async fn changed(&self, version: u64) {
        drop(timeout(WATCH_WAIT, self.version.subscribe().wait_for(|now| *now != version)).await);
    }

    async fn read(&self, query: &Query) -> Result<Page, Refusal> {
        self.count(Count::Reads);
        let taken = timeout(TAKE_WAIT, self.take(query)).await;
        let (page, effects) =
            taken.map_err(|_| self.unavailable("the stream log or the archive timed out"))??;
        if page.has_more && !page.offers.is_empty() {
            self.fetcher.reading_at.send_replace(page.position.offset);
        }
        if let Some(taker) = &query.taker {
            join_all(effects.dead.iter().map(|dead| self.dead_letter(&taker.consumer, dead, &page))).await;
        }
        // A reader or a new consumer can request a start that retention has deleted.
        if page.missed_until_ms.is_some() && page.is_start_ignored {
            self.owner.monitor.broker.report_incident(IncidentKind::STREAM_MESSAGES_MISSED, Some(&self.name));
        }
        if effects.must_commit {
            self.commit().await;
        }
        if page.offers.is_empty() && !page.has_more && self.with(|partition| partition.is_end_lost()) {
            return Err(Refusal::Unavailable(self.with_remedy(END_LOST)));
        }
        Ok(page)
    }

    /// Drafts the answer until it lacks nothing, or is good enough. Nothing is marked before this returns.
    pub(super) async fn take(&self, query: &Query) -> Result<(Page, PageEffects), Refusal> {
        self.with(|partition| partition.handle_skip(query));
        let needs_end = self.with(|partition| partition.needs_end(query));
        if needs_end {
            self.catch_up().await?;
        }
        let (mut fetched, mut is_final, mut is_stale) =
            (Fetched::default(), false, query.is_fresh && !needs_end);
        let patient_until = Instant::now() + PATIENCE;
        loop {
            if query.taker.is_some() && self.commit_age() > COMMIT_AGE_MAX {
                return Err(Refusal::Unavailable("cannot store the stream state; retry later".into()));
            }
            let version = *self.version.borrow();
            let next =
                self.with(|partition| match partition.draft(query, &|place| fetched.get(self, place)) {
                    Ok(draft) => match draft.lacks.map(Place::At) {
                        Some(place) if !is_final && draft.page.offers.is_empty() => Next::Needs(place),
                        Some(place) if !is_final => Next::Wants(place),
                        None if is_stale && !draft.page.has_more => Next::CatchUp,
                        Some(_) | None => {
                            let (mut page, effects) = partition.accept(draft);
                            partition.prepare_wait(query, &mut page);
                            Next::Answer(Ok((page, effects)))
                        }
                    },
                    Err(PageError::Run(place)) => Next::Needs(place),
                    Err(PageError::Refused(refusal)) => Next::Answer(Err(refusal)),
                });
            match next {
                Next::Answer(answer) => {
                    return answer.map(|(page, effects)| (Page { version, ..page }, effects));
                }
                Next::Needs(place) => fetched.add(self, place).await?,
                Next::Wants(place) => {
                    is_final = timeout_at(patient_until, fetched.add(self, place)).await != Ok(Ok(()))
                }
                Next::CatchUp => {
                    is_stale = false;
                    drop(timeout(PATIENCE, self.catch_up()).await);
                }
            }
            is_final |= fetched.bytes >= FETCHED_BYTES_MAX
                || fetched.fetches >= FETCHES_MAX
                || Instant::now() >= patient_until;
        }
    }

    /// Completes when everything is folded that was acknowledged before.
    pub(super) async fn catch_up(&self) -> Result<(), Refusal> {
        let bounds = self.bounds().await.map_err(|error| Refusal::Unavailable(error.to_string()))?;
        self.folded_to(bounds.end).await;
        Ok(())
    }

    async fn folded_to(&self, end: Offset) {
        let mut version = self.version.subscribe();
        while self.with(|partition| partition.folded() < end && !partition.is_end_lost())
            && version.changed().await.is_ok()
        {}
    }

    fn settle(&self, consumer: &ByteString, verdicts: &[(Receipt, Verdict)]) -> Vec<Receipt> {
        let (ignored, was_blocked) =
            self.with(|partition| (partition.settle(consumer, verdicts), partition.poll_blocked(consumer)));
        if was_blocked
            || verdicts.iter().any(|(_, verdict)| matches!(verdict, Verdict::Retry { .. } | Verdict::Release))
        {
            self.wake_for(WakeKey::consumer(consumer));
        }
        ignored
    }

    /// The message ends when its dead letter is durable. Otherwise a later receive meets it again.
    async fn dead_letter(&self, consumer: &ByteString, Offer { entry, attempt }: &Offer, page: &Page) {
        let letter = Tenant::derive(self.tenant.as_ref(), &entry.message, |message| {
            let mut entry = entry.clone();
            entry.message = Arc::new(message.clone());
            let prefix = self.tenant.as_ref().map(|tenant| tenant.client_id("")).unwrap_or_default();
            build_dead_letter(
                &self.name,
                &consumer.replacen(&prefix, "", 1),
                &entry,
                *attempt,
                page.delivered_ms,
            )
        });
        let count = match letter {
            Some(letter) => {
                match timeout(PATIENCE, self.owner.parts.dead_letters.publish(Arc::new(letter))).await {
                    Ok(Ok(())) => Count::DeadLetters,
                    Ok(Err(DeadLetterError::Refused { .. })) => Count::Dropped,
                    Ok(Err(DeadLetterError::Unavailable)) | Err(_) => return,
                }
            }
            None => Count::Dropped,
        };
        self.owner.monitor.broker.count_loss(
            &format!("$stream/{}", self.name),
            Cause::STREAM_MAX_ATTEMPTS,
            1,
        );
        self.count(count);
        tracing::warn!(stream = self.name, %consumer, timestamp = %entry.timestamp, "message reached maxAttempts");
        let id = Receipt {
            partition: self.address.partition,
            offset: entry.offset,
            attempt: *attempt,
            identity: page.position.identity,
        };
        self.settle(consumer, &[(id, Verdict::Ack)]);
    }

    async fn timestamps(&self, records: &[Appended]) -> Result<Vec<Timestamp>, Refusal> {
        let shift = self.with(|partition| partition.shift());
        let shifted = |record: &Appended| Appended { offset: record.offset.saturating_add(shift), ..*record };
        let records: Vec<_> = records.iter().map(shifted).collect();
        self.folded_to(records.iter().map(|record| record.offset.saturating_add(1)).max().unwrap_or(0)).await;
        let mut fetched = Fetched::default();
        while fetched.fetches < FETCHES_MAX {
            match self.with(|partition| {
                // Consecutive records are usually in the same run, and each lookup locks the shared cache.
                let last = RefCell::new(None::<Arc<Run>>);
                let runs = |place: Place| {
                    let mut last = last.borrow_mut();
                    let has_place = |run: &Run| matches!(place, Place::At(at) if run.offsets.contains(&at));
                    if !last.as_deref().is_some_and(has_place) {
                        *last = fetched.get(self, place);
                    }
                    last.clone()
                };
                records.iter().map(|record| partition.timestamp_of(record, &runs)).collect()
            }) {
                Ok(timestamps) => return Ok(timestamps),
                Err(PageError::Run(place)) => fetched.add(self, place).await?,
                Err(PageError::Refused(refusal)) => return Err(refusal),
            }
        }
        Err(Refusal::Unavailable("retention has already deleted the messages".into()))
    }

    fn unavailable(&self, otherwise: &str) -> Refusal {
        Refusal::Unavailable(self.owner.monitor.trouble(&self.address).unwrap_or_else(|| otherwise.into()))
    }
}

/// What follows a draft.
enum Next {
    Answer(Result<(Page, PageEffects), Refusal>),
    /// Without this run the answer is empty.
    Needs(Place),
    /// Without this run it is short.
    Wants(Place),
    CatchUp,
}

impl Fetched {
    pub(super) fn get(&self, served: &ServedPartition, place: Place) -> Option<Arc<Run>> {
        let offset = if let Place::At(offset) = place { Some(offset) } else { None };
        let own = self
            .runs
            .iter()
            .find(|(asked, run)| offset.map_or(*asked == place, |offset| run.offsets.contains(&offset)));
        own.map(|(_, run)| Arc::clone(run)).or_else(|| served.owner.cache.get(served.number, offset?))
    }

    pub(super) async fn add(&mut self, served: &ServedPartition, place: Place) -> Result<(), Refusal> {
        self.fetches += 1;
        match served.fetcher.fetch(served, place).await {
            Ok(run) => {
                self.bytes += run.as_deref().map_or(0, Run::held_bytes);
                self.runs.extend(run.map(|run| (place, run)));
                Ok(())
            }
            Err(FetchError::Unavailable(reason)) => Err(Refusal::Unavailable(reason)),
            Err(FetchError::Damaged { reason, behind, .. }) => {
                // For a former owner it is the work of its successor.
                served.commit().await;
                served.fetcher.note_damage(served, &reason);
                let position = Position {
                    identity: served.with(|partition| partition.identity()),
                    offset: behind,
                    ms: 0,
                };
                let from = if let Place::At(offset) = place { offset } else { behind };
                Err(Refusal::Damaged { reason, behind: Start::Behind { from, position } })
            }
        }
    }
}
