//! Detects a broker that has lost a link before it serves.
//!
//! The peer cannot know whether this broker is about to accept publishes, so its durable gates wait for this broker.
//! Only the end of this incarnation opens them safely. No gate waits for the next incarnation until it is linked.

use super::Exchange;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_core::member::Member;
use tokio::time::{Instant, sleep};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Longer than the default Lease duration of a small cluster, so a peer that has failed normally expires first.
const UNLINKED_MAX: Duration = Duration::from_secs(10);
/// With short Leases, the broker gives up this long before the timeout of a durable gate.
const GATE_MARGIN: Duration = Duration::from_secs(4);

impl Exchange {
    /// Completes with a serving peer whose link was up and has stayed down for 10 s, or less with short Leases.
    /// The caller must leave the cluster. Never completes after this broker has started to serve.
    pub async fn cut_off_while_joining(self) -> Member {
        let mut down_since = BTreeMap::<Member, Instant>::new();
        loop {
            let view = self.inner.view.borrow().clone();
            if view.members.get(&view.own.id).is_some_and(|own| own.serving && own.member == view.own) {
                return std::future::pending().await;
            }
            let unlinked = self.inner.state.lock().peers.serving_without_link(&view);
            let limit = (self.inner.durable_gate)(&view).saturating_sub(GATE_MARGIN).min(UNLINKED_MAX);
            down_since.retain(|peer, _| unlinked.contains(peer));
            for peer in unlinked {
                if down_since.entry(peer.clone()).or_insert_with(Instant::now).elapsed() >= limit {
                    return peer;
                }
            }
            sleep(CHECK_EVERY).await;
        }
    }
}
