//! The pump thread: replaces producers, answers appends that are refused, and closes the log.

use super::leader_check::LeaderCheck;
use super::signals::{Cause, Phase};
use super::stalls::{ReplacementBackoff, Stall, StallDetector, StallTimeouts};
use super::{Client, Shared};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_kafka::ProducerEnd;
use tidemill_store::AppendError;
use tokio::sync::watch::Sender;

/// How long a closing log waits for what was taken.
const CLOSE_MAX: Duration = Duration::from_secs(10);
/// Pause between two looks at what is on its way.
const REPORTS_PAUSE: Duration = Duration::from_millis(5);
/// The pause while no append waits. An append ends it.
const IDLE_PAUSE: Duration = Duration::from_secs(30);
/// How long a producer may flush before new credentials replace it. Unconfirmed records are appended again.
const RENEWAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The same limit for a failed or stalled producer, whose other partitions can still make progress.
const FAILURE_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);
/// Pauses between producers that fail. What Kafka refuses for now, for want of a permission, say, is tried so often.
const FAILURE_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// Pauses between producers that stall. If the next one does not go on either, it is not the client's fault.
const STALL_PAUSES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(300)];
/// Most former producers whose threads have not ended. Beyond, the next one has to wait.
const FORMER_MAX: usize = 4;
/// How long a size that Kafka refused is refused without asking it.
const SIZE_MEMORY: Duration = Duration::from_secs(300);

pub(super) struct Pump {
    shared: Arc<Shared>,
    client: Arc<Client>,
    former: Vec<ProducerEnd>,
    /// Why the producer has to be replaced as soon as the backoff allows it.
    cause: Option<Cause>,
    failures: ReplacementBackoff,
    stalls: ReplacementBackoff,
    detector: StallDetector,
    leader_check: Option<LeaderCheck>,
    /// Between two looks at the partitions.
    tick: Duration,
    size_forgotten: Option<Instant>,
    close_ends: Option<Instant>,
    closed: Sender<bool>,
}

impl Pump {
    pub(super) fn new(
        shared: Arc<Shared>,
        client: Arc<Client>,
        timeouts: StallTimeouts,
        closed: Sender<bool>,
    ) -> Self {
        let detector = StallDetector::new(timeouts, shared.lanes.len());
        Self {
            shared,
            client,
            former: Vec::new(),
            cause: None,
            failures: ReplacementBackoff::new(FAILURE_PAUSES[0], FAILURE_PAUSES[1]),
            stalls: ReplacementBackoff::new(STALL_PAUSES[0], STALL_PAUSES[1]),
            detector,
            leader_check: None,
            tick: timeouts.stall / 5,
            size_forgotten: None,
            close_ends: None,
            closed,
        }
    }

    /// Runs until the handle is gone.
    pub(super) fn run(mut self, cause: Option<Cause>) {
        self.note_cause(cause, Instant::now());
        self.attach();
        let (mut phase, mut pause) = (Phase::Open, self.tick);
        while phase != Phase::Ended {
            pause = self.next_pause(phase, pause);
            let work = self.shared.signals.next_work(phase, pause);
            phase = work.phase;
            for (done, error) in work.answers {
                done(Err(error));
            }
            if *self.closed.borrow() {
                continue;
            }
            let now = Instant::now();
            if phase != Phase::Ended {
                if let Some(reason) = work.given_up {
                    self.fail_pending(now, &reason);
                }
                self.note_cause(work.cause, now);
                self.look(now);
                self.forget_size(now);
            }
            if phase != Phase::Open {
                let ends = *self.close_ends.get_or_insert(now + CLOSE_MAX);
                if phase >= Phase::Abandoned || self.shared.congestion.is_empty() || now >= ends {
                    self.close();
                }
            }
        }
    }

    /// A tick follows each idle pause, so appends wake the pump at most once per tick.
    fn next_pause(&self, phase: Phase, last: Duration) -> Duration {
        if phase != Phase::Open && !*self.closed.borrow() {
            return REPORTS_PAUSE;
        }
        let is_empty = || self.shared.congestion.is_empty();
        if last == IDLE_PAUSE
            || self.cause.is_some()
            || !is_empty()
            || !self.shared.diagnosis.lock().stalls.is_empty()
        {
            return self.tick;
        }
        self.shared.signals.await_append();
        if is_empty() { IDLE_PAUSE } else { self.tick }
    }

    fn note_cause(&mut self, cause: Option<Cause>, now: Instant) {
        if let Some(Cause::Failed { reason }) = &cause {
            tracing::error!(
                topic = self.shared.topic,
                producer = self.client.number,
                reason,
                "Kafka producer failed; a new producer will resend unacknowledged records"
            );
            self.shared.diagnosis.lock().failure = Some((now, reason.clone()));
        }
        self.cause = cause.or(self.cause.take());
    }

    /// Looks after partitions that stall, and replaces the producer if it has to be.
    fn look(&mut self, now: Instant) {
        self.detector.look(now, self.shared.lanes.iter().map(|lane| lane.lock().queue.oldest()));
        if let Some(leader_check) = self.leader_check.take_if(|leader_check| leader_check.is_answered()) {
            let asked = leader_check.asked.clone();
            self.detector.answered(now, &asked, &leader_check.writable());
        }
        let stalls = self.detector.stalls(now);
        self.shared.diagnosis.lock().note(&stalls);
        let flush_timeout = match &self.cause {
            Some(Cause::Renewed) => RENEWAL_FLUSH_TIMEOUT,
            Some(Cause::Failed { .. }) => FAILURE_FLUSH_TIMEOUT,
            Some(Cause::InvalidRecord) => return self.replace(now, FAILURE_FLUSH_TIMEOUT),
            // The native producer reconnects by itself. Replacing it could only duplicate records.
            None if self.shared.is_native => return,
            None => return self.check_stalls(now, &stalls),
        };
        if self.failures.is_due(now) {
            self.failures.replaced(now);
            self.replace(now, flush_timeout);
        }
    }

    fn check_stalls(&mut self, now: Instant, stalls: &[Stall]) {
        let leaderless = self.shared.diagnosis.lock().leaderless.clone();
        if let Some((partition, waited)) = self.detector.stuck(now, &leaderless)
            && self.stalls.is_due(now)
        {
            tracing::warn!(
                topic = self.shared.topic,
                partition = partition.0,
                waited_secs = waited.as_secs(),
                producer = self.client.number,
                "Kafka producer stalled although Kafka is accepting writes; recreating it"
            );
            self.shared.has_stalled.store(true, Ordering::Relaxed);
            self.stalls.replaced(now);
            self.replace(now, FAILURE_FLUSH_TIMEOUT);
        } else if self.leader_check.is_none() {
            let suspects = stalls.iter().filter(|stall| !stall.is_writable);
            let suspects: Vec<_> = suspects.map(|stall| stall.partition).collect();
            if !suspects.is_empty() {
                let (settings, topic) = (Arc::clone(&self.shared.settings), self.shared.topic.clone());
                self.leader_check = LeaderCheck::begin(settings, topic, suspects);
            }
        }
    }

    /// Lets the next producer append what the last one has not stored within `flush_timeout`.
    fn replace(&mut self, now: Instant, flush_timeout: Duration) {
        self.former.retain(|former| !former.has_ended());
        if self.former.len() >= FORMER_MAX {
            tracing::error!(
                former = self.former.len(),
                "cannot recreate the Kafka producer: previous producers have not shut down"
            );
            return;
        }
        let next = match Client::start(&self.shared, self.client.number + 1) {
            Ok(next) => next,
            Err(error) => {
                // The last one goes on if it can. It is tried again after the next pause.
                tracing::error!(%error, "cannot recreate the Kafka producer");
                return;
            }
        };
        self.shared.signals.retire(self.client.number);
        self.detach(flush_timeout);
        let last = std::mem::replace(&mut self.client, next);
        self.former.push(last.end.clone());
        // Before the next one gets anything: the last one still sends what it has.
        drop(last);
        self.shared.metrics.producers_replaced.inc();
        self.attach();
        self.cause = None;
        self.detector.restart(now);
        self.shared.diagnosis.lock().leaderless.clear();
    }

    /// Gives all partitions to the client.
    fn attach(&self) {
        for (partition, lane) in (0..).map(Partition).zip(&self.shared.lanes) {
            let mut lane = lane.lock();
            lane.client_number = self.client.number;
            lane.client = Some(Arc::clone(&self.client));
            self.shared.send_queued(partition, &mut lane);
        }
    }

    /// Takes all partitions away from the client, and what it does not store within `flush_timeout`.
    fn detach(&self, flush_timeout: Duration) {
        let lanes = &self.shared.lanes;
        lanes.iter().for_each(|lane| lane.lock().client = None);
        let ends = Instant::now() + flush_timeout;
        while Instant::now() < ends && lanes.iter().any(|lane| lane.lock().queue.is_with_client()) {
            std::thread::sleep(REPORTS_PAUSE);
        }
        for lane in lanes {
            let mut lane = lane.lock();
            lane.client_number = 0;
            lane.queue.take_back();
        }
    }

    /// After a while a size that was refused is tried again: somebody may have changed the topic.
    fn forget_size(&mut self, now: Instant) {
        let configured = self.shared.settings.record_bytes_max;
        if self.shared.record_bytes_max.load(Ordering::Relaxed) == configured {
            return;
        }
        if now >= *self.size_forgotten.get_or_insert(now + SIZE_MEMORY) {
            self.size_forgotten = None;
            self.shared.record_bytes_max.store(configured, Ordering::Relaxed);
        }
    }

    /// Gives up what waits, and goes on with another producer. What has left this broker may still be stored.
    fn fail_pending(&mut self, now: Instant, reason: &str) {
        let waiting: Vec<_> = self.shared.lanes.iter().flat_map(|lane| lane.lock().take_pending()).collect();
        tracing::warn!(
            topic = self.shared.topic,
            reason,
            appends = waiting.len(),
            "abandoning pending appends"
        );
        self.replace(now, Duration::ZERO);
        for append in waiting {
            self.shared.answer(append, Err(AppendError::ProducerFailed { reason: reason.to_owned() }));
        }
    }

    /// Gives up what is not confirmed.
    fn close(&self) {
        self.shared.signals.retire(self.client.number);
        self.detach(Duration::ZERO);
        self.shared.refuse_waiting(&AppendError::Closed);
        self.closed.send_replace(true);
    }
}
