//! One sweep per connection thread: keep alives, logins, whether this broker may still act, and expired retained messages.

use super::{Services, stall};
use crate::mailbox::{CloseReason, Mailbox, monotonic_us};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Validity;
use tidemill_core::packet::ReasonCode;
use tidemill_runtime::clock::{calendar_ms, unix_ms};
use tidemill_runtime::tick::{next_tick, sleep_aligned};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// An expired keep alive is noticed at most about this much later.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The same in ticks. Validity is checked at each one.
const SWEEP_TICKS: u64 = 4;

/// Larger than any block that the allocator takes from a shared page.
const LARGE_BLOCK_BYTES: usize = 4 << 20;

thread_local! {
    static WATCHED: RefCell<Vec<Arc<Mailbox>>> = const { RefCell::new(Vec::new()) };
}

/// Adds a mailbox to the sweep of this thread. The first sweep after it is closed removes it.
pub(super) fn watch(mailbox: &Arc<Mailbox>) {
    WATCHED.with_borrow_mut(|watched| watched.push(Arc::clone(mailbox)));
}

/// The allocator returns memory to the system only when a large block is freed. Without this, the memory of a burst or
/// of many clients would stay until the next burst. The block is never touched, so it costs no memory.
fn give_memory_back() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BLOCK_BYTES)));
}

/// Tells the connection threads when to sweep, and sweeps what they share. With a timer of its own, each thread would
/// check it whenever it goes idle.
pub(super) async fn time_sweeps(services: &Services, rounds: &watch::Sender<()>) {
    time_rounds(&services.validity, || {
        services.router.sweep_retained(unix_ms());
        services.router.flow().sweep();
        rounds.send_replace(());
    })
    .await;
}

async fn time_rounds(validity: &Validity, begin_round: impl Fn()) {
    for tick in 1_u64.. {
        // A broker whose validity cannot end does not need to check it.
        let (now, is_for_good) = (Instant::now(), validity.is_for_good());
        let pause = if is_for_good { sleep_aligned(SWEEP_EVERY) } else { sleep_until(next_tick(now)) };
        pause.await;
        if is_for_good || !validity.is_valid() || tick % SWEEP_TICKS == 0 {
            begin_round();
        }
    }
}

/// Sweeps the connections of this thread in each round, until it is dropped. Start it once on each connection thread.
pub(super) async fn sweep_thread(services: Arc<Services>, mut rounds: watch::Receiver<()>) {
    while rounds.changed().await.is_ok() {
        give_memory_back();
        let is_valid = services.validity.is_valid();
        let (now_us, unix_ms) = (monotonic_us(), calendar_ms());
        stall::note_running(now_us);
        WATCHED.with_borrow_mut(|watched| {
            watched.retain(|mailbox| {
                if !is_valid {
                    mailbox.close(CloseReason::Broker(ReasonCode::SERVER_SHUTTING_DOWN));
                }
                mailbox.sweep(now_us / 1_000, unix_ms)
            });
            if watched.len() * 4 < watched.capacity() {
                watched.shrink_to_fit();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::timeout;

    async fn rounds_within(validity: &Validity, time: Duration) -> u32 {
        let rounds = Cell::new(0);
        let timed = time_rounds(validity, || rounds.set(rounds.get() + 1));
        assert!(timeout(time, timed).await.is_err());
        rounds.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_begins_every_second_and_soon_after_the_end_of_validity() {
        let period = Duration::from_millis(10_400);
        let validity = Validity::always();
        assert_eq!(rounds_within(&validity, period).await, 10);

        validity.set(u64::MAX - 1);
        assert_eq!(rounds_within(&validity, period).await, 10);

        validity.set(0);
        assert_eq!(rounds_within(&validity, Duration::from_millis(300)).await, 1);
    }
}
