//! Numbered forwards to one peer.

use crate::peer::lane::PushError;
use crate::peer::link::Link;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tidemill_cluster_api::ForwardDone;
use tokio::sync::watch;

use crate::wire::WireError;

use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::member::Member;

/// Ticks of 250 ms without an answer after which the link is broken: 2 s. Counted, not timed: a pause of this process
/// must not count as silence of the peer.
const TICKS_MAX: u64 = 8;

/// While a peer has not taken so much, publishers of more for it are not read. Far below what breaks the link.
const CONGESTED_BYTES: usize = 16 << 20;

struct Unacknowledged {
    sequence: u64,
    bytes: usize,
    tick: u64,
    done: ForwardDone,
}

/// Forwards that did not reach the peer and must not count as done yet. The in-flight limits of their publishers bound them.
struct Deferred {
    since: Instant,
    done: Vec<ForwardDone>,
}

/// What this broker forwards to one incarnation of a peer.
#[derive(Default)]
pub(super) struct Outgoing {
    peer: Option<Member>,
    link: Option<Arc<Link>>,
    last_sent: u64,
    ticks: u64,
    is_unflushed: bool,
    unacknowledged: VecDeque<Unacknowledged>,
    unacknowledged_bytes: usize,
    /// Present from the end of a link until the peer is sure to notice a gap.
    deferred: Option<Deferred>,
    /// Present while the peer is congested. Dropping it ends the back-pressure.
    crowd: Option<watch::Sender<()>>,
    /// Counts all peers that are.
    congested: Arc<AtomicUsize>,
}

impl Outgoing {
    pub(super) fn new(congested: Arc<AtomicUsize>) -> Self {
        Self { congested, ..Self::default() }
    }

    pub(super) fn back_pressure(&self) -> Option<BoxFuture<'static, ()>> {
        let mut crowd = self.crowd.as_ref()?.subscribe();
        Some(async move { drop(crowd.changed().await) }.boxed())
    }

    fn take_oldest(&mut self, count: usize) -> Vec<ForwardDone> {
        self.unacknowledged_bytes -=
            self.unacknowledged.iter().take(count).map(|waiting| waiting.bytes).sum::<usize>();
        if self.unacknowledged_bytes < CONGESTED_BYTES / 2 && self.crowd.take().is_some() {
            self.congested.fetch_sub(1, Ordering::Relaxed);
        }
        self.unacknowledged.drain(..count).map(|waiting| waiting.done).collect()
    }

    /// Begins with a new link; for another incarnation, the numbering restarts. Returns the forwards that nobody will
    /// answer any more.
    pub(super) fn start(&mut self, link: &Arc<Link>) -> Vec<ForwardDone> {
        let mut stale = Vec::new();
        if self.peer.as_ref() != Some(link.peer()) {
            stale = self.take_all();
            self.peer = Some(link.peer().clone());
            self.last_sent = 0;
        }
        self.link = Some(Arc::clone(link));
        stale
    }

    /// The link is down. What the peer has not taken is deferred.
    pub(super) fn stop(&mut self, link: &Arc<Link>) {
        if !self.is_over(link) {
            return;
        }
        self.link = None;
        let lost = self.take_oldest(self.unacknowledged.len());
        self.deferred.get_or_insert(Deferred { since: Instant::now(), done: Vec::new() }).done.extend(lost);
    }

    /// Returns the deferred forwards once the peer is sure to notice the gap: it runs a new link, this broker's Lease
    /// omits it, or the wait is over.
    pub(super) fn release_deferred(
        &mut self,
        forward_wait: impl FnOnce() -> Option<Duration>,
        now: Instant,
    ) -> Vec<ForwardDone> {
        let is_linked = self.link.as_ref().is_some_and(|link| link.is_confirmed());
        let is_due = |deferred: &mut Deferred| {
            is_linked || forward_wait().is_none_or(|wait| now >= deferred.since + wait)
        };
        self.deferred.take_if(is_due).map(|deferred| deferred.done).unwrap_or_default()
    }

    pub(super) fn take_all(&mut self) -> Vec<ForwardDone> {
        let mut all = self.deferred.take().map(|deferred| deferred.done).unwrap_or_default();
        all.extend(self.take_oldest(self.unacknowledged.len()));
        all
    }

    pub(super) fn last_sent(&self) -> u64 {
        self.last_sent
    }

    pub(super) fn link(&self) -> Option<&Arc<Link>> {
        self.link.as_ref()
    }

    /// The link, to queue something that [`Self::take_unflushed`] will tell of.
    pub(super) fn link_to_flush(&mut self) -> Option<&Arc<Link>> {
        self.is_unflushed = true;
        self.link()
    }

    pub(super) fn take_unflushed(&mut self) -> Option<Arc<Link>> {
        if std::mem::take(&mut self.is_unflushed) { self.link.clone() } else { None }
    }

    pub(super) fn is_to(&self, member: &Member) -> bool {
        self.peer.as_ref() == Some(member)
    }

    fn is_over(&self, link: &Arc<Link>) -> bool {
        self.link.as_ref().is_some_and(|current| Arc::ptr_eq(current, link))
    }

    /// Sends a numbered forward. Returns `done` when it is given up at once; its number is used up all the same. A full
    /// lane breaks the link, and the end of the link defers this forward with all others.
    pub(super) fn send(&mut self, record: &[u8], done: ForwardDone) -> Option<ForwardDone> {
        self.last_sent += 1;
        self.is_unflushed = true;
        let Some(link) = &self.link else {
            let Some(deferred) = &mut self.deferred else { return Some(done) };
            deferred.done.push(done);
            return None;
        };

        if let Err(PushError::TooLarge { .. }) = link.queue_forward(self.last_sent, record) {
            return Some(done);
        }
        self.unacknowledged.push_back(Unacknowledged {
            sequence: self.last_sent,
            bytes: record.len(),
            tick: self.ticks,
            done,
        });
        self.unacknowledged_bytes += record.len();
        if self.unacknowledged_bytes >= CONGESTED_BYTES && self.crowd.is_none() {
            self.crowd = Some(watch::Sender::default());
            self.congested.fetch_add(1, Ordering::Relaxed);
        }
        None
    }

    /// Removes and returns what the peer has acknowledged.
    pub(super) fn take_up_to(&mut self, link: &Arc<Link>, up_to: u64) -> Result<Vec<ForwardDone>, WireError> {
        if !self.is_over(link) {
            return Ok(Vec::new());
        }
        if up_to > self.last_sent {
            return Err(WireError::Value { field: "up_to", value: up_to });
        }
        let count = self.unacknowledged.partition_point(|waiting| waiting.sequence <= up_to);
        Ok(self.take_oldest(count))
    }

    /// Counts a tick; returns whether the oldest forward has waited too long.
    pub(super) fn tick(&mut self, link: &Arc<Link>) -> bool {
        if !self.is_over(link) {
            return false;
        }
        self.ticks += 1;
        self.unacknowledged.front().is_some_and(|oldest| self.ticks - oldest.tick > TICKS_MAX)
    }
}
