//! The task that verifies, applies and acknowledges the routes of one member.
//!
//! The link's reader only queues route frames, so heartbeats and requests do not wait for them. The task outlives links
//! and incarnations. It finishes a change that it has begun to apply, and handles everything in the order of arrival.

use super::Inner;
use super::apply::Applied;
use super::mirror::{Mirror, Outcome, PENDING_ROUTES_MAX};
use super::own::Delta;
use super::slices::Slices;
use crate::peer::lane::OnCongestion;
use crate::peer::link::Link;
use crate::wire::routes::{RouteAck, RouteDelta, RouteSnapshot};
use crate::wire::{Body, WireError};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::member::MemberId;
use tidemill_core::routes::{LiveChanges, LiveRoute};
use tokio::sync::Notify;

/// Changes that are queued together share one acknowledgement, up to this number.
const CHANGES_PER_ACK_MAX: usize = 64;

#[derive(Debug)]
pub(super) enum Input {
    Snapshot(Arc<Link>, RouteSnapshot),
    Delta(Arc<Link>, RouteDelta),
    /// The member has left the cluster.
    Left,
}

impl Input {
    /// The routes in a frame, plus a few for the frame itself.
    fn weight(&self) -> usize {
        let (live, partitions) = match self {
            Self::Snapshot(_, part) => (part.live.len(), &part.partitions),
            Self::Delta(_, part) => (part.live_added.len() + part.live_removed.len(), &part.partitions),
            Self::Left => return 0,
        };
        4 + live
            + partitions.iter().map(|routes| 1 + routes.added.len() + routes.removed.len()).sum::<usize>()
    }
}

/// The frames of one member that have not been handled yet.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    queue: Mutex<Queue>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    inputs: VecDeque<Input>,
    weight: usize,
}

impl Inbox {
    /// # Errors
    ///
    /// [`WireError`] for a frame that exceeds [`PENDING_ROUTES_MAX`]; the link must be closed.
    pub(super) fn push(&self, input: Input) -> Result<(), WireError> {
        let mut queue = self.queue.lock();
        let weight = queue.weight + input.weight();
        if weight > PENDING_ROUTES_MAX {
            return Err(WireError::Value { field: "queued routes", value: weight as u64 });
        }
        queue.weight = weight;
        queue.inputs.push_back(input);
        self.wake.notify_one();
        Ok(())
    }

    fn pop(&self) -> Option<Input> {
        let mut queue = self.queue.lock();
        let input = queue.inputs.pop_front()?;
        queue.weight -= input.weight();
        Some(input)
    }
}

pub(super) struct Receiver {
    member: MemberId,
    inbox: Arc<Inbox>,
    /// The link that `mirror` and `unacknowledged` belong to.
    link: Option<Arc<Link>>,
    mirror: Mirror,
    live: Applied<LiveRoute>,
    /// The sequence of the last applied change, and the number of changes since the last acknowledgement.
    unacknowledged: Option<(u64, usize)>,
    slices: Slices,
}

impl Receiver {
    pub(super) fn new(member: MemberId, inbox: Arc<Inbox>) -> Self {
        Self {
            member,
            inbox,
            link: None,
            mirror: Mirror::default(),
            live: Applied::default(),
            unacknowledged: None,
            slices: Slices::default(),
        }
    }

    /// Runs until the member has left and its live routes are removed.
    pub(super) async fn run(mut self, inner: Arc<Inner>) {
        loop {
            let Some(input) = self.inbox.pop() else {
                self.acknowledge();
                self.inbox.wake.notified().await;
                continue;
            };
            let weight = input.weight();
            match input {
                Input::Snapshot(link, part) => {
                    self.handle_frame(&inner, &link, |mirror| mirror.handle_snapshot(part)).await;
                }
                Input::Delta(link, part) => {
                    self.handle_frame(&inner, &link, |mirror| mirror.handle_delta(part)).await;
                }
                Input::Left => {
                    self.set_link(None);
                    self.apply_live(&inner, &LiveChanges::default(), Extent::All).await;
                    let mut state = inner.state.lock();
                    // Inputs are queued under the lock of the state, so none can arrive between the check and the removal.
                    if self.inbox.queue.lock().inputs.is_empty() {
                        state.inboxes.remove(&self.member);
                        return;
                    }
                }
            }
            self.slices.count(weight).await;
        }
    }

    async fn handle_frame(
        &mut self,
        inner: &Inner,
        link: &Arc<Link>,
        handle: impl FnOnce(&mut Mirror) -> Result<Outcome, WireError>,
    ) {
        // Frames of a closed link are skipped. They were not acknowledged, and the next link begins with a snapshot.
        if link.is_ending() {
            return self.set_link(None);
        }
        if self.link.as_ref().is_none_or(|current| !Arc::ptr_eq(current, link)) {
            self.set_link(Some(Arc::clone(link)));
        }
        match handle(&mut self.mirror) {
            Err(error) => link.break_off(error.into()),
            // Earlier changes do not wait for a large one.
            Ok(Outcome::Nothing) => self.acknowledge(),
            Ok(Outcome::Diverged) => {
                inner.counts.divergences.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(member = %self.member, "route digest mismatch for a peer; requesting a snapshot");
                self.acknowledge();
                send_ack(link, None);
            }
            Ok(Outcome::Replaced(all)) => self.apply(inner, link, all, Extent::All).await,
            Ok(Outcome::Changed(delta)) => self.apply(inner, link, delta, Extent::Change).await,
        }
    }

    fn set_link(&mut self, link: Option<Arc<Link>>) {
        (self.link, self.mirror, self.unacknowledged) = (link, Mirror::default(), None);
    }

    async fn apply(&mut self, inner: &Inner, link: &Arc<Link>, delta: Delta, extent: Extent) {
        self.apply_live(inner, &delta.live, extent).await;
        // Freeing millions of routes also takes time.
        for route in delta.live.added {
            drop(route);
            self.slices.count(1).await;
        }
        let replaced = inner.durable.apply(&delta.partitions, inner.broker(), &mut self.slices).await;
        match extent {
            Extent::All => inner.handle_snapshot_applied(link, &replaced),
            Extent::Change => inner.mark_known(&replaced),
        }
        let changes = 1 + self.unacknowledged.map_or(0, |(_, changes)| changes);
        self.unacknowledged = self.mirror.sequence().map(|sequence| (sequence, changes));
        if extent == Extent::All || changes >= CHANGES_PER_ACK_MAX {
            self.acknowledge();
        }
    }

    async fn apply_live(&mut self, inner: &Inner, changes: &LiveChanges, extent: Extent) {
        let member = &self.member;
        let table = |added: &[LiveRoute], removed: &[LiveRoute]| {
            inner.broker().change_live_routes(member, added, removed);
        };
        match extent {
            Extent::All => self.live.replace(&changes.added, &table, &mut self.slices).await,
            Extent::Change => {
                self.live.change(&changes.added, &changes.removed, &table, &mut self.slices).await
            }
        }
    }

    fn acknowledge(&mut self) {
        if let (Some(link), Some((sequence, _))) = (&self.link, self.unacknowledged.take()) {
            send_ack(link, Some(sequence));
        }
    }
}

/// Whether routes replace or amend those of the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    All,
    Change,
}

/// Acknowledges the peer's routes up to `sequence`; `None` requests all of them.
fn send_ack(link: &Link, sequence: Option<u64>) {
    let ack = RouteAck {
        sequence: sequence.unwrap_or(0),
        data_sequence: link.data_sent(),
        wants_snapshot: sequence.is_none(),
    };
    let _ = link.send(Body::RouteAck(ack), OnCongestion::Waits);
}
