//! Sends the pending appends of all logs in one call, and repeats that call until the store confirms it.

use crate::adapter::{Append, CallError, LogKey, LogPartition, PAGE_ENTRIES};
use crate::entry::{self, ENTRY_BYTES};
use crate::fetcher::Fetcher;
use crate::hints::Hints;
use crate::lane::{Lane, backoff};
use crate::log_state::{LogState, MISSING};
use crate::reserve;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::partition::Offset;
use tidemill_store::AppendError;
use tidemill_store::intake::{BatchLimit, PendingAppend};
use tokio::sync::{Notify, watch};

const CALL_LIMIT: BatchLimit = BatchLimit { records: 8_192, bytes: 1 << 20 };

/// The appends of one call.
type Batch = BTreeMap<LogPartition, (Arc<LogState>, Vec<PendingAppend>)>;

#[derive(Default)]
pub(crate) struct Appender {
    /// The logs that may have pending appends. They take turns, so that one log cannot starve another.
    scheduled: Mutex<VecDeque<Arc<LogState>>>,
    work: Notify,
    /// The last request to fail all pending appends, with its reason and the open logs.
    abandon: watch::Sender<(String, Vec<Arc<LogState>>)>,
    pub(crate) hints: Hints,
    /// Why the current call is being repeated.
    pub(crate) error: Mutex<Option<String>>,
}

impl Appender {
    pub(crate) fn schedule(&self, log: &Arc<LogState>) {
        if !log.is_scheduled.swap(true, Ordering::AcqRel) {
            self.scheduled.lock().push_back(Arc::clone(log));
            self.work.notify_one();
        }
    }

    pub(crate) fn abandon(&self, reason: &str, logs: Vec<Arc<LogState>>) {
        self.abandon.send_replace((reason.to_owned(), logs));
    }

    /// Runs until the session stops.
    pub(crate) async fn run(&self, mut lane: Lane, fetcher: &Fetcher) {
        let (stop, mut abandon) = (lane.session.stop.clone(), self.abandon.subscribe());
        let mut for_reserve = None;
        while !stop.is_cancelled() || for_reserve.is_some() {
            let uses_reserve = for_reserve.is_some();
            let batch = for_reserve.take().unwrap_or_else(|| self.take_batch());
            let error = tokio::select! {
                () = self.work.notified(), if batch.is_empty() => continue,
                firsts = self.send(&mut lane, &batch, uses_reserve), if !batch.is_empty() => {
                    match firsts {
                        Some(firsts) => self.complete(batch, firsts, fetcher),
                        None => for_reserve = Some(self.select_for_reserve(batch)),
                    }
                    continue;
                }
                () = stop.cancelled() => AppendError::Closed,
                _ = abandon.changed() => {
                    let (reason, logs) = abandon.borrow_and_update().clone();
                    restart_producers(reason, &logs)
                }
            };
            *self.error.lock() = None;
            batch.into_values().for_each(|(log, appends)| log.complete(appends, &Err(error.clone())));
        }
    }

    fn take_batch(&self) -> Batch {
        let (mut batch, mut left) = (Batch::new(), CALL_LIMIT);
        let turns = self.scheduled.lock().len();
        for _ in 0..turns {
            let has_room = left.records > 0 && left.bytes > 0;
            let Some(log) = self.scheduled.lock().pop_front_if(|_| has_room) else { break };
            log.is_scheduled.swap(false, Ordering::AcqRel);
            // A stream is scheduled again when its key is known.
            let Some(&key) = log.key.get() else { continue };
            let records = if log.is_retained() { left.records.min(PAGE_ENTRIES) } else { left.records };
            let appends = log.take(BatchLimit { records, ..left });
            left.records -= appends.len();
            left.bytes = left.bytes.saturating_sub(appends.iter().map(|append| append.bytes.len()).sum());
            if appends.len() == records || left.bytes == 0 {
                self.schedule(&log);
            }
            add(&mut batch, key, &log, appends);
        }
        batch
    }

    fn has_waiting_for_reserve(&self) -> bool {
        let logs = self.scheduled.lock().clone();
        logs.iter().any(|log| log.intake.waiting().iter().any(|bytes| reserve::may_use(log, bytes)))
    }

    /// Fails the other pending appends, because no record may overtake an earlier one. Their publishers retry.
    fn select_for_reserve(&self, mut batch: Batch) -> Batch {
        if batch
            .values()
            .all(|(log, appends)| appends.iter().all(|append| reserve::may_use(log, &append.bytes)))
        {
            return batch;
        }
        let mut logs = self.scheduled.lock().clone();
        logs.extend(batch.values().map(|(log, _)| Arc::clone(log)));
        for (key, log) in
            logs.iter().filter_map(|log| Some((*log.key.get()?, log))).collect::<BTreeMap<_, _>>()
        {
            add(&mut batch, key, log, log.intake.restart_producer());
        }
        let error = Err(AppendError::ProducerFailed { reason: "the store is full".to_owned() });
        let mut sizes = BTreeMap::<_, usize>::new();
        batch.retain(|at, (log, appends)| {
            let size = sizes.entry(at.log).or_default();
            let is_excluded = |append: &mut PendingAppend| {
                let is_selected = *size < CALL_LIMIT.bytes && reserve::may_use(log, &append.bytes);
                *size += if is_selected { append.bytes.len() } else { 0 };
                !is_selected
            };
            log.complete(appends.extract_if(.., is_excluded).collect(), &error);
            !appends.is_empty()
        });
        batch
    }

    /// Returns the first offset in each partition of `batch`. `None` if the store is full and an append may use its reserve.
    fn send<'a>(
        &'a self,
        lane: &'a mut Lane,
        batch: &Batch,
        uses_reserve: bool,
    ) -> impl Future<Output = Option<Vec<Option<Offset>>>> + use<'a> {
        let appends = batch.iter().map(|(at, (log, pending))| {
            let records: Vec<_> = pending.iter().map(|append| &*append.bytes).collect();
            Append {
                at: *at,
                entries: entry::pack(&records, if log.is_retained() { 0 } else { ENTRY_BYTES }),
            }
        });
        let appends: Vec<_> = appends.collect();
        let records: usize = batch.values().map(|(_, pending)| pending.len()).sum();
        let logs: Vec<_> = batch.values().map(|(log, _)| Arc::clone(log)).collect();
        async move {
            lane.session.health.metrics.append_records.observe(records as f64);
            lane.advance();
            let mut delays = backoff();
            loop {
                let result = if uses_reserve {
                    lane.attempt("append", &appends, |to, call, appends| to.append_to_reserve(call, appends))
                        .await
                } else {
                    lane.attempt("append", &appends, |to, call, appends| to.append(call, appends)).await
                };
                *self.error.lock() = result.as_ref().err().map(ToString::to_string);
                match result {
                    Ok(firsts) => {
                        lane.confirm();
                        let bytes: usize = appends
                            .iter()
                            .flat_map(|append| &append.entries)
                            .map(|entry| entry.bytes.len())
                            .sum();
                        lane.session.health.add_used(bytes);
                        return Some(firsts);
                    }
                    Err(CallError::Full(_))
                        if !uses_reserve
                            && lane.session.adapter.has_reserve()
                            && (logs
                                .iter()
                                .zip(&appends)
                                .any(|(log, append)| reserve::is_needed_by(log, append))
                                || self.has_waiting_for_reserve()) =>
                    {
                        return None;
                    }
                    Err(_) => {}
                }
                delays.wait().await;
            }
        }
    }

    fn complete(&self, batch: Batch, firsts: Vec<Option<Offset>>, fetcher: &Fetcher) {
        assert_eq!(batch.len(), firsts.len(), "an adapter responds for each partition");
        self.hints.add(batch.keys().copied());
        for ((at, (log, appends)), first) in batch.into_iter().zip(firsts) {
            if let Some(first) = first {
                log.confirm(at.partition, first + appends.len() as Offset);
            }
            let (partition, bytes) = (at.partition.0, appends[0].bytes.len());
            let missing = || AppendError::Refused { partition, bytes, reason: MISSING.to_owned() };
            log.complete(appends, &first.ok_or_else(missing));
        }
        fetcher.wake();
    }
}

fn add(batch: &mut Batch, key: LogKey, log: &Arc<LogState>, appends: Vec<PendingAppend>) {
    for append in appends {
        let at = LogPartition { log: key, partition: append.partition };
        batch.entry(at).or_insert_with(|| (Arc::clone(log), Vec::new())).1.push(append);
    }
}

/// Fails the queued appends of `logs`, and returns the error for the current call.
fn restart_producers(reason: String, logs: &[Arc<LogState>]) -> AppendError {
    let error = AppendError::ProducerFailed { reason };
    for log in logs.iter().filter(|log| !log.intake.congestion.is_empty()) {
        log.complete(log.intake.restart_producer(), &Err(error.clone()));
    }
    error
}
