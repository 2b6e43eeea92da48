//! What callers and clients tell the pump thread.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidemill_store::{AppendDone, AppendError};

/// Whether appends are taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Open,
    /// No; what was taken may still be committed.
    Closing,
    /// No, and nobody waits for what was taken.
    Abandoned,
    /// The handle is gone.
    Ended,
}

/// Why the producer is replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cause {
    /// It stores nothing any more.
    Failed { reason: String },
    /// Its settings have changed.
    Renewed,
    /// Kafka rejected the content of a batch. The next producer starts without a delay.
    InvalidRecord,
}

pub(super) struct Signals {
    is_open: AtomicBool,
    /// The next append must wake the pump.
    awaits_append: AtomicBool,
    state: Mutex<State>,
    wake: Condvar,
}

struct State {
    phase: Phase,
    cause: Option<Cause>,
    /// The newest producer that failed or was replaced.
    retired: u32,
    /// The newest producer that was replaced.
    replaced: u32,
    answers: Vec<(AppendDone, AppendError)>,
    given_up: Option<String>,
    is_woken: bool,
}

/// What the pump does next.
pub(super) struct Work {
    pub(super) phase: Phase,
    pub(super) cause: Option<Cause>,
    pub(super) answers: Vec<(AppendDone, AppendError)>,
    /// Why all that waits is given up, if it is.
    pub(super) given_up: Option<String>,
}

impl Signals {
    pub(super) fn new() -> Self {
        let state = State {
            phase: Phase::Open,
            cause: None,
            retired: 0,
            replaced: 0,
            answers: Vec::new(),
            given_up: None,
            is_woken: false,
        };
        Self {
            is_open: AtomicBool::new(true),
            awaits_append: AtomicBool::new(true),
            state: Mutex::new(state),
            wake: Condvar::new(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(super) fn advance(&self, phase: Phase) {
        self.is_open.store(false, Ordering::Release);
        let mut state = self.state.lock();
        state.phase = state.phase.max(phase);
        self.wake.notify_one();
    }

    /// Lets the pump call `done`, because callers must not be answered from within `append`.
    pub(super) fn answer(&self, done: AppendDone, error: AppendError) {
        self.state.lock().answers.push((done, error));
        self.wake.notify_one();
    }

    /// Producer `number` failed. Only the first failure counts, and none after it was replaced.
    pub(super) fn fail(&self, number: u32, reason: &str) {
        self.replace(number, Cause::Failed { reason: reason.to_owned() });
    }

    /// Requests a successor of producer `number`.
    pub(super) fn replace(&self, number: u32, cause: Cause) {
        let mut state = self.state.lock();
        // The failures that an invalid record causes can be reported before the record.
        if state.retired < number || (state.replaced < number && cause == Cause::InvalidRecord) {
            state.retired = number;
            state.cause = Some(cause);
            self.wake.notify_one();
        }
    }

    /// The next [`Self::note_append`] wakes the pump.
    pub(super) fn await_append(&self) {
        self.awaits_append.store(true, Ordering::SeqCst);
    }

    pub(super) fn note_append(&self) {
        if self.awaits_append.load(Ordering::SeqCst) && self.awaits_append.swap(false, Ordering::SeqCst) {
            self.wake_pump();
        }
    }

    /// Ends the present or the next wait of the pump.
    pub(super) fn wake_pump(&self) {
        self.state.lock().is_woken = true;
        self.wake.notify_one();
    }

    pub(super) fn renew(&self) {
        let mut state = self.state.lock();
        state.cause.get_or_insert(Cause::Renewed);
        self.wake.notify_one();
    }

    /// Lets the pump give up all appends that wait.
    pub(super) fn fail_pending(&self, reason: &str) {
        self.state.lock().given_up = Some(reason.to_owned());
        self.wake.notify_one();
    }

    /// What producer `number` reports from now on is no failure.
    pub(super) fn retire(&self, number: u32) {
        let mut state = self.state.lock();
        state.retired = state.retired.max(number);
        state.replaced = number;
        state.cause.take_if(|cause| *cause == Cause::InvalidRecord);
    }

    pub(super) fn is_retired(&self, number: u32) -> bool {
        self.state.lock().retired >= number
    }

    /// Waits for work, at most for `limit`. `seen` is the phase that the pump has already dealt with.
    pub(super) fn next_work(&self, seen: Phase, limit: Duration) -> Work {
        let mut state = self.state.lock();
        let is_idle = state.answers.is_empty() && state.cause.is_none() && state.given_up.is_none();
        if is_idle && !state.is_woken && state.phase == seen {
            self.wake.wait_for(&mut state, limit);
        }
        state.is_woken = false;
        Work {
            phase: state.phase,
            cause: state.cause.take(),
            answers: std::mem::take(&mut state.answers),
            given_up: state.given_up.take(),
        }
    }
}
