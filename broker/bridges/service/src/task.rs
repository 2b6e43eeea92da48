//! The status of a part of a bridge that an owner runs.

use parking_lot::Mutex;
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::{BridgeState, BridgeTask};
use tidemill_runtime::clock::unix_ms;

const DELAY_VALIDITY: Duration = Duration::from_secs(1);

/// The bridge lists a task until it is dropped.
pub(crate) struct TaskStatus {
    name: String,
    state: Mutex<(BridgeState, Option<String>)>,
    backlog: Mutex<Backlog>,
    delay: Mutex<Option<(Instant, String)>>,
    waiting_error: Mutex<Option<String>>,
}

/// The messages that wait for a task.
#[derive(Clone, Default)]
pub(crate) struct Backlog {
    pub(crate) messages: u64,
    /// The Unix time of the oldest message.
    pub(crate) oldest_ms: Option<u64>,
    /// Why the backlog makes no progress. The state is then `failing`.
    pub(crate) stall: Option<String>,
    pub(crate) is_held: bool,
}

impl TaskStatus {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            state: Mutex::new((BridgeState::Connecting, None)),
            backlog: Mutex::default(),
            delay: Mutex::default(),
            waiting_error: Mutex::default(),
        }
    }

    pub(crate) fn set_state(&self, state: BridgeState) {
        *self.state.lock() = (state, None);
    }

    pub(crate) fn fail(&self, reason: String) {
        *self.state.lock() = (BridgeState::Failing, Some(reason));
    }

    /// Adds `cause` to the stall of the backlog for the next second.
    pub(crate) fn note_delay(&self, cause: String) {
        *self.delay.lock() = Some((Instant::now(), cause));
    }

    /// Sets why messages wait outside the buffer.
    pub(crate) fn set_waiting_error(&self, error: Option<String>) {
        *self.waiting_error.lock() = error;
    }

    pub(crate) fn set_backlog(&self, backlog: Backlog) {
        *self.backlog.lock() = backlog;
    }

    pub(crate) fn document(&self) -> BridgeTask {
        let ((state, error), backlog) = (self.state.lock().clone(), self.backlog.lock().clone());
        let delay = self.delay.lock().clone().filter(|(time, _)| time.elapsed() < DELAY_VALIDITY);
        let cause = delay.map(|(_, cause)| format!(": {cause}")).unwrap_or_default();
        let error =
            error.or(backlog.stall.map(|stall| stall + &cause)).or_else(|| self.waiting_error.lock().clone());
        let state =
            if backlog.is_held && state == BridgeState::Running { BridgeState::Paused } else { state };
        BridgeTask {
            name: self.name.clone(),
            state: if error.is_some() { BridgeState::Failing } else { state },
            backlog: backlog.messages,
            backlog_age_ms: backlog.oldest_ms.map_or(0, |oldest| unix_ms().saturating_sub(oldest)),
            error,
        }
    }
}
