//! Connects the backlog of a mailbox to flow control and to the memory budget.

use super::buffer::OutBuffer;
use super::limits::MESSAGE_OVERHEAD_BYTES;
use super::{CloseReason, Inner, Mailbox, wake};
use parking_lot::MutexGuard;
use std::cell::Cell;
use std::sync::Arc;
use tidemill_cluster_api::flow::{FlowControl, Pacer};
use tidemill_core::flow::{Allowance, Level};
use tidemill_core::packet::{QoS, ReasonCode};
use tidemill_core::topic::TopicFilter;
use tidemill_diagnostics::events::Event;
use tidemill_metrics::{DropReason, IncidentKind};
use tidemill_runtime::clock::unix_ms;

/// A thread checks the memory usage after it has added this much to backlogs.
const CHECK_AFTER_BYTES: usize = 512 << 10;

const SHED: &str = "the broker was near limits.memoryBytes, and this client had the largest mailbox";

thread_local! {
    static UNCHECKED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The parts of the broker that a mailbox with a backlog needs. No mailbox is locked during a call.
pub trait BacklogControl: Send + Sync {
    fn flow(&self) -> &Arc<FlowControl>;
    /// The filters for which a client gets QoS 1 or QoS 2 messages from memory.
    fn filters(&self, client_id: &str) -> Vec<TopicFilter>;
    /// Frees the largest mailboxes if the broker is short of memory.
    fn check_memory(&self, limits: &super::LiveMailboxLimits);
}

/// The flow control state that most connections never need.
#[derive(Debug, Default)]
pub(super) struct Flow {
    pacer: Option<(Pacer, Vec<TopicFilter>)>,
    /// The time and the cause of the latest delay of this client's publishes.
    throttled: Option<(u64, String)>,
    is_shed: bool,
}

impl Mailbox {
    fn level(&self, inner: &Inner) -> Level {
        let limits = &self.context.limits;
        Level { backlog: limits.get().backlog(inner), limits: limits.for_pacing() }
    }

    /// Call it after a delivery from memory, if the client has not taken all earlier ones.
    #[inline(never)]
    pub(super) fn handle_growth(&self, mut inner: MutexGuard<'_, Inner>, qos: QoS, bytes: usize) {
        let Some(control) = &self.context.control else { return };
        let has_pacer = |inner: &Inner| inner.flow.as_ref().is_some_and(|flow| flow.pacer.is_some());
        if qos != QoS::AtMostOnce && !has_pacer(&inner) && self.level(&inner).is_high() {
            let client_id = inner.client_id.clone();
            let (flow, filters) =
                MutexGuard::unlocked(&mut inner, || (control.flow(), control.filters(&client_id)));
            let pacer = Pacer::new(flow, &client_id, Allowance::new(self.level(&inner)));
            inner.flow.get_or_insert_default().pacer.get_or_insert((pacer, filters));
        }
        self.pace(&mut inner);
        drop(inner);
        let unchecked = UNCHECKED_BYTES.take() + bytes + MESSAGE_OVERHEAD_BYTES;
        if unchecked < CHECK_AFTER_BYTES {
            UNCHECKED_BYTES.set(unchecked);
        } else {
            control.check_memory(&self.context.limits);
        }
    }

    /// Updates the pause after the backlog has changed or the connection has closed.
    #[inline]
    pub(super) fn pace(&self, inner: &mut Inner) {
        if inner.flow.is_some() {
            self.update_pacer(inner);
        }
    }

    #[cold]
    fn update_pacer(&self, inner: &mut Inner) {
        let (level, is_open) = (self.level(inner), inner.takes_deliveries());
        if let Some(flow) = &mut inner.flow {
            flow.pacer.take_if(|(pacer, filters)| !(is_open && pacer.observe(level, &*filters)));
        }
    }

    /// Call it after the subscriptions have changed.
    pub(crate) fn update_paced_filters(&self) {
        let has_pacer = self.inner.lock().flow.as_ref().is_some_and(|flow| flow.pacer.is_some());
        let Some(control) = self.context.control.as_ref().filter(|_| has_pacer) else { return };
        let current = control.filters(&self.client_id());
        if let Some((_, filters)) = self.inner.lock().flow.as_mut().and_then(|flow| flow.pacer.as_mut()) {
            *filters = current;
        }
    }

    /// The memory that [`Self::shed`] frees, if no other mailbox has the same messages.
    pub(crate) fn held_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        let has_backlog = inner.takes_messages() && (inner.is_blocked || inner.outbound.pending_count() > 0);
        if has_backlog { self.context.limits.get().backlog(&inner).bytes } else { 0 }
    }

    /// Closes the connection to free its memory. A full socket gets no more data.
    pub(crate) fn shed(&self) {
        self.context.metrics.report_incident(IncidentKind::MEMORY_LIMIT, None);
        let mut inner = self.inner.lock();
        if inner.is_blocked {
            // The end of the connection counts the unacknowledged messages.
            let unsent = inner.buffer.unsent_messages().saturating_sub(inner.outbound.in_use_count());
            let (metrics, cause) = (&self.context.metrics, DropReason::MailboxFull);
            if unsent > 0 {
                metrics.count_drops(cause, unsent);
                let event = Event::Dropped { topic: None, cause: cause.label(), reason: SHED };
                metrics.diagnostics().record_events(&inner.client_id, unix_ms(), unsent as u64, event);
            }
            (inner.flush, inner.buffer) = (None, OutBuffer::default());
        }
        inner.flow.get_or_insert_default().is_shed = inner.closing.is_none();
        inner.closing.get_or_insert(CloseReason::Broker(ReasonCode::QUOTA_EXCEEDED));
        wake(inner);
    }

    pub(crate) fn shed_reason(&self) -> Option<&'static str> {
        self.inner.lock().flow.as_ref().is_some_and(|flow| flow.is_shed).then_some(SHED)
    }

    pub(crate) fn set_throttled(&self, time_ms: u64, cause: String) {
        self.inner.lock().flow.get_or_insert_default().throttled = Some((time_ms, cause));
    }

    /// The cause of the latest delay of this client's publishes, if that was within the last minute.
    #[must_use]
    pub fn throttled_by(&self, now_ms: u64) -> Option<String> {
        let (time_ms, cause) = self.inner.lock().flow.as_ref()?.throttled.clone()?;
        (now_ms < time_ms + 60_000).then_some(cause)
    }
}
