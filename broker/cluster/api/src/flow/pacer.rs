//! Applies the decisions of one subscriber's [`Allowance`].

use super::{FlowControl, Pause};
use bytestring::ByteString;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_core::flow::{Allowance, Decision, Level};
use tidemill_core::topic::TopicFilter;
use tokio::time::Instant;

/// The encoded size of the filters of one pause. Further filters are not paused.
const FILTER_BYTES_MAX: usize = 512 << 10;
const NAME_BYTES_MAX: usize = 256;

/// Paces the publishers of one subscriber. Dropping it ends its pause.
#[derive(Debug)]
pub struct Pacer {
    flow: Arc<FlowControl>,
    id: u64,
    subscriber: ByteString,
    allowance: Allowance,
    started: Instant,
    is_pausing: bool,
}

impl Pacer {
    #[must_use]
    pub fn new(flow: &Arc<FlowControl>, subscriber: &str, allowance: Allowance) -> Self {
        Self {
            flow: Arc::clone(flow),
            id: flow.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            subscriber: subscriber[..subscriber.floor_char_boundary(NAME_BYTES_MAX)].into(),
            allowance,
            started: Instant::now(),
            is_pausing: false,
        }
    }

    /// Call it after the backlog has changed. Returns false if the subscriber has caught up and needs no pacer.
    pub fn observe<'a>(&mut self, level: Level, filters: impl IntoIterator<Item = &'a TopicFilter>) -> bool {
        let now_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        match self.allowance.observe(level, self.flow.delay_ms.load(Ordering::Relaxed).into(), now_ms) {
            Decision::Unchanged => {}
            Decision::Pause(ms) => {
                let mut bytes = 0;
                let fits = |filter: &&TopicFilter| {
                    bytes += filter.as_str().len() + 4;
                    bytes <= FILTER_BYTES_MAX
                };
                let filters = filters.into_iter().take_while(fits).cloned().collect();
                let (time, subscriber) = (Duration::from_millis(ms), self.subscriber.clone());
                self.flow.apply(None, Pause { id: self.id, time, subscriber, filters });
                self.is_pausing = true;
            }
            Decision::Resume | Decision::Exhausted => self.resume(),
            Decision::Renewed => return false,
        }
        true
    }

    fn resume(&mut self) {
        if std::mem::take(&mut self.is_pausing) {
            self.flow.apply(None, Pause { id: self.id, ..Pause::default() });
        }
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.resume();
    }
}
