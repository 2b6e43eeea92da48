//! Sets the time of this broker by the clocks of all members, which they tell in their answers to pings.

use super::wire::link::Pong;
use futures::future::BoxFuture;
use std::time::Duration;
use tidemill_cluster_api::ClusterView;
use tidemill_core::member::MemberId;
use tidemill_core::time::BootTime;
use tidemill_core::time::agreement::{ClockAgreement, Reading};
use tidemill_runtime::clock;
use tidemill_runtime::clock::boot_time_nanos;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a starting broker waits for the clocks of members that it has no link to.
const KNOWN_WAIT: Duration = Duration::from_secs(3);

/// The clocks of the peers. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Clocks(watch::Sender<ClockAgreement>);

impl Clocks {
    pub(super) fn handle_pong(&self, peer: &MemberId, pong: &Pong) {
        let own = read_own();
        let reading = Reading { unix_ms: pong.unix_ms, asked: BootTime(pong.sent_at_nanos), ..own };
        self.0.send_modify(|agreement| {
            agreement.handle_reading(peer, reading);
            clock::set_origin_ms(agreement.agree(own));
        });
    }

    /// Compares the clocks again. Returns how many milliseconds that of this machine is ahead of the cluster's time; below 0
    /// if it is behind.
    #[must_use]
    pub fn compare(&self, view: &ClusterView) -> i64 {
        let own = read_own();
        let mut agreed = None;
        self.0.send_modify(|agreement| {
            agreement.handle_members(|peer| view.members.contains_key(peer), own.answered);
            agreed = agreement.agree(own);
            clock::set_origin_ms(agreed);
        });
        agreed.map_or(0, |agreed| own.origin_ms().saturating_sub(agreed))
    }

    /// Completes when the clocks of all members of `view` are known, or after 3 s.
    pub fn known(&self, view: &ClusterView) -> BoxFuture<'static, ()> {
        let peers: Vec<_> = view.members.keys().filter(|member| **member != view.own.id).cloned().collect();
        let mut agreement = self.0.subscribe();
        Box::pin(async move {
            let known = agreement.wait_for(|agreement| peers.iter().all(|peer| agreement.knows(peer)));
            drop(timeout(KNOWN_WAIT, known).await);
        })
    }
}

fn read_own() -> Reading {
    let asked = BootTime(boot_time_nanos());
    Reading { unix_ms: clock::system_ms(), asked, answered: BootTime(boot_time_nanos()) }
}
