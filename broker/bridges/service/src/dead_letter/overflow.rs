//! Decides what happens to a dead letter that the bridge cannot keep.
//!
//! It is discarded, unless `whenKeptFull` is `wait` or its route has never worked. Its source then keeps the message.

use super::{DeadLetter, Reason};
use crate::host::Host;
use crate::kept::{DEAD, Origin, Resent};
use crate::set_aside::{Reply, describe};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tidemill_contract::bridges::WhenKeptFull;
use tidemill_core::packet::QoS;
use tidemill_runtime::random::random_u64;
use tidemill_store::AppendError;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A disconnected publisher needs some time to send its message again.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The dead letters of one bridge that must be kept and have no room.
#[derive(Default)]
pub(crate) struct Overflow {
    always_waits: AtomicBool,
    /// The number of plans that the bridge has had.
    plans: AtomicU64,
    /// Only the oldest waiting dead letter checks the room.
    turn: tokio::sync::Mutex<()>,
    last_blocked: Mutex<Option<(Instant, String)>>,
}

/// The result of [`DeadLetter::decide`].
pub(super) enum Outcome {
    Keep,
    /// An administrator has asked to keep it above the limit.
    SetAside(Reply),
    Discard,
    /// The source must pass the message to the routes again.
    Retry,
}

impl Overflow {
    /// The messages of all waiting dead letters are retried, because the new plan can have a correction.
    pub(crate) fn configure(&self, policy: WhenKeptFull) {
        self.always_waits.store(policy == WhenKeptFull::Wait, Ordering::Relaxed);
        self.plans.fetch_add(1, Ordering::Relaxed);
        *self.last_blocked.lock() = None;
    }

    pub(crate) fn plan_number(&self) -> u64 {
        self.plans.load(Ordering::Relaxed)
    }

    /// Set while a dead letter blocks its source.
    pub(crate) fn error(&self) -> Option<String> {
        let (_, cause) = self.last_blocked.lock().clone().filter(|(time, _)| time.elapsed() < REPORT_TIME)?;
        Some(cause)
    }
}

impl DeadLetter {
    fn has_room(&self, host: &Host) -> bool {
        let bridge = &self.pending.bridge;
        match self.reason {
            // The sender has checked the room.
            Reason::Denied => true,
            _ if self.resent(host).is_some_and(|resent| bridge.resend_room(host, resent) > 0) => true,
            _ if self.has_untried_route(host) => bridge.trial_room(host) > 0,
            Reason::Unmappable | Reason::UnmappableBy(_) | Reason::Rejected => {
                bridge.kept_room(host, DEAD) > 0
            }
        }
    }

    /// Whether the message must not be acknowledged unless it is kept.
    fn must_be_kept(&self, host: &Host) -> bool {
        let pending = &self.pending;
        let can_be_retried = pending.is_awaited()
            && match pending.origin {
                Origin::Record(_) => true,
                Origin::Local(_) | Origin::Remote | Origin::Mapped => pending.message.qos != QoS::AtMostOnce,
                Origin::Invalid => false,
            };
        can_be_retried
            && (pending.bridge.overflow.always_waits.load(Ordering::Relaxed) || self.has_untried_route(host))
    }

    /// `None` unless the message can be from a resend.
    fn resent(&self, host: &Host) -> Option<Resent> {
        let resent = Resent::load(&host.router, &self.pending.bridge.monitor.name)?;
        (self.pending.message.publish_time_ms <= resent.until_ms).then_some(resent)
    }

    fn has_untried_route(&self, host: &Host) -> bool {
        matches!(&self.reason, Reason::UnmappableBy(success) if success.is_awaited(host))
    }

    /// Waits until there is room, or until the dead letter need not be kept. A publisher never waits.
    ///
    /// After a `refusal` of the store, room does not help. The message is then retried with the next plan.
    pub(super) async fn decide(&self, host: &Host, refusal: Option<&AppendError>) -> Outcome {
        let check = || {
            if refusal.is_none() && self.has_room(host) {
                Some(Outcome::Keep)
            } else {
                (!self.must_be_kept(host)).then_some(Outcome::Discard)
            }
        };
        if let Some(outcome) = check() {
            return outcome;
        }
        if !self.pending.is_awaited_by_task() {
            if !self.pending.is_cancelled() {
                self.report_block(host, refusal);
            }
            return Outcome::Retry;
        }
        let overflow = &self.pending.bridge.overflow;
        let _turn = overflow.turn.lock().await;
        // The sender of a buffer lists its own blocking message.
        let is_inbound = !matches!(self.pending.origin, Origin::Local(_));
        let mut request = (is_inbound && refusal.is_none()).then(|| {
            let id = u128::from(random_u64()) << 64 | u128::from(random_u64());
            self.pending.bridge.blockers.add(describe(id, "in".to_owned(), &self.pending.message))
        });
        let outcome = loop {
            if self.is_outdated() || self.pending.is_cancelled() {
                break Outcome::Retry;
            }
            if let Some(outcome) = check() {
                break outcome;
            }
            self.report_block(host, refusal);
            tokio::select! {
                Some(reply) = OptionFuture::from(request.as_mut()) => {
                    break reply.map_or(Outcome::Retry, Outcome::SetAside);
                }
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        };
        *overflow.last_blocked.lock() = None;
        outcome
    }

    /// Whether the bridge has a later plan. An inbound task can still use its old routes after the plan number has changed.
    fn is_outdated(&self) -> bool {
        self.plan_number != self.pending.bridge.overflow.plan_number()
            || matches!(&self.reason, Reason::UnmappableBy(success) if success.is_replaced())
    }

    fn report_block(&self, host: &Host, refusal: Option<&AppendError>) {
        let problem = match (refusal, self.has_untried_route(host)) {
            (Some(refusal), true) => &format!(
                "the store rejects a dead letter ({refusal}) of a route that has never worked; correct the route"
            ),
            (Some(refusal), false) => &format!(
                "the store rejects a dead letter ({refusal}); correct the route, or set whenKeptFull to discard"
            ),
            (None, true) => {
                "a route has failed for every message, and its dead letters exceed keptBytes; correct the route"
            }
            (None, false) => {
                "a dead letter cannot be kept, and whenKeptFull is wait; raise keptBytes, or resend or discard dead letters"
            }
        };
        let cause = format!("{problem}: {}", self.pending.origin.describe(self.detail.clone()));
        *self.pending.bridge.overflow.last_blocked.lock() = Some((Instant::now(), cause));
    }
}
