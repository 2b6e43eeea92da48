//! Limits the records per second of a route. Each broker gets the share of the Kafka partitions that it reads.

use futures::FutureExt;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tidemill_core::session::pace::Pace;
use tokio::time::{Sleep, sleep};

#[derive(Default)]
pub(super) struct Rate {
    /// The time that one record uses. 0 if there is no limit.
    cost_ns: u64,
    pace: Pace,
    wait: Option<Pin<Box<Sleep>>>,
}

impl Rate {
    pub(super) fn configure(
        &mut self,
        per_second: Option<u32>,
        own_partitions: usize,
        all_partitions: usize,
    ) {
        self.cost_ns = Pace::cost_ns(all_partitions, per_second) / own_partitions.max(1) as u64;
    }

    /// Whether the limit is reached. If so, `context` is woken for the next record.
    pub(super) fn is_reached(&mut self, context: &mut Context<'_>) -> bool {
        self.wait.take_if(|wait| wait.poll_unpin(context).is_ready());
        self.wait.is_some()
    }

    /// Counts a published record. Returns whether the next one must wait.
    pub(super) fn count(&mut self, now_us: u64) -> bool {
        if self.cost_ns > 0 {
            self.pace.charge(self.cost_ns, now_us);
            self.wait =
                self.pace.pass(0, now_us).map(|wait_us| Box::pin(sleep(Duration::from_micros(wait_us))));
        }
        self.wait.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Poll;

    #[tokio::test(start_paused = true)]
    async fn a_broker_publishes_its_share_of_the_rate() {
        let (mut rate, started) = (Rate::default(), tokio::time::Instant::now());
        rate.configure(Some(100), 2, 8);

        for _ in 0..260 {
            std::future::poll_fn(
                |context| if rate.is_reached(context) { Poll::Pending } else { Poll::Ready(()) },
            )
            .await;
            rate.count(started.elapsed().as_micros().try_into().unwrap());
        }

        assert_eq!(started.elapsed().as_secs(), 9, "25 per second, after a burst of 25");
    }
}
