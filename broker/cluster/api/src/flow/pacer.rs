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
/// A subscriber that disconnects without any time left gets none for this long.
const EXHAUSTED_FOR: Duration = Duration::from_secs(60);
const EXHAUSTED_MAX: usize = 1_024;

/// Paces the publishers of one subscriber. Dropping it ends its pause.
#[derive(Debug)]
pub struct Pacer {
    flow: Arc<FlowControl>,
    id: u64,
    subscriber: ByteString,
    allowance: Allowance,
    started: Instant,
    is_pausing: bool,
    is_exhausted: bool,
}

impl Pacer {
    #[must_use]
    pub fn new(flow: &Arc<FlowControl>, subscriber: &str, mut allowance: Allowance) -> Self {
        let subscriber = ByteString::from(&subscriber[..subscriber.floor_char_boundary(NAME_BYTES_MAX)]);
        let is_exhausted = flow
            .exhausted
            .lock()
            .iter()
            .any(|(name, since)| *name == subscriber && since.elapsed() < EXHAUSTED_FOR);
        if is_exhausted {
            allowance.exhaust();
        }

        Self {
            flow: Arc::clone(flow),
            id: flow.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            subscriber,
            allowance,
            started: Instant::now(),
            is_pausing: false,
            is_exhausted: false,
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
                (self.is_pausing, self.is_exhausted) = (true, false);
            }
            Decision::Resume => self.resume(),
            Decision::Exhausted => {
                self.is_exhausted = true;
                self.resume();
            }
            Decision::Renewed => {
                self.is_exhausted = false;
                return false;
            }
        }
        true
    }

    /// Whether the subscriber had delay time left at the last observation.
    #[must_use]
    pub fn has_time_left(&self) -> bool {
        self.allowance.has_time_left(self.flow.delay_ms.load(Ordering::Relaxed).into())
    }

    /// Ends the pacer of a subscriber that has not disconnected. Its next pacer on this broker has the whole time.
    pub fn hand_over(mut self) {
        self.is_exhausted = false;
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
        if self.is_exhausted {
            let mut exhausted = self.flow.exhausted.lock();
            exhausted.truncate(EXHAUSTED_MAX - 1);
            exhausted.push_front((self.subscriber.clone(), Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::queue::backlog::Tally;

    #[tokio::test(start_paused = true)]
    async fn a_reconnect_does_not_renew_the_time_and_a_lower_setting_ends_a_pause() {
        let (flow, full) = (Arc::<FlowControl>::default(), Tally { messages: 10, bytes: 10 });
        let level = Level { backlog: full, limits: full };
        flow.set_delay_ms(1_000);
        let connect = || {
            let mut pacer = Pacer::new(&flow, "c", Allowance::new(level));
            pacer.observe(level, []);
            pacer
        };
        let mut first = connect();
        tokio::time::advance(Duration::from_secs(1)).await;
        first.observe(level, []);
        drop(first);

        assert!(!connect().is_pausing);
        tokio::time::advance(EXHAUSTED_FOR).await;
        let _later = connect();
        assert!(flow.is_active());
        flow.set_delay_ms(0);
        assert!(!flow.is_active());
    }
}
