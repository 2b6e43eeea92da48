//! The task that sends this broker's routes over one link: a snapshot, and then the changes in order.

use super::own::Change;
use super::slices::{SLICE_ROUTES, Slices};
use super::snapshot::Snapshot;
use super::{Inner, frames};
use crate::peer::end::LinkEnd;
use crate::peer::lane::{OnCongestion, QUEUE_BYTES_MAX};
use crate::peer::link::Link;
use crate::wire::{Body, encode};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// While a change is unacknowledged, later changes are collected for at most this time and sent together.
const BATCH_WAIT: Duration = Duration::from_millis(5);
/// The next frame of a large change waits while the backlog of the control lane exceeds this size. Other control frames
/// are therefore not queued behind all routes.
const BACKLOG_BYTES: usize = 256 * 1024;
const BACKLOG_POLL: Duration = Duration::from_millis(2);
/// After this number of polls the frame is sent anyway, so that other traffic cannot starve the routes.
const BACKLOG_POLLS_MAX: usize = 25;

/// The changes that have not been sent over a link yet.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: Mutex<Queue>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    changes: Vec<Arc<Change>>,
    bytes: usize,
    wants_snapshot: bool,
    /// The highest sequence that the peer has acknowledged on this link.
    acknowledged: u64,
}

impl Outbox {
    /// Queues a change. A full outbox closes the link, and the next link begins with a snapshot.
    pub(super) fn push(&self, change: &Arc<Change>, link: &Link) {
        let mut queue = self.queue.lock();
        if queue.bytes > QUEUE_BYTES_MAX {
            return link.break_off(LinkEnd::Overflow);
        }
        queue.bytes += change.queued_bytes;
        queue.changes.push(Arc::clone(change));
        if queue.changes.len() == 1 {
            self.wake.notify_one();
        }
    }

    pub(super) fn request_snapshot(&self) {
        self.queue.lock().wants_snapshot = true;
        self.wake.notify_one();
    }

    pub(super) fn acknowledge(&self, sequence: u64) {
        let mut queue = self.queue.lock();
        queue.acknowledged = queue.acknowledged.max(sequence);
        if !queue.changes.is_empty() {
            self.wake.notify_one();
        }
    }

    fn take(&self) -> Vec<Arc<Change>> {
        let mut queue = self.queue.lock();
        queue.bytes = 0;
        std::mem::take(&mut queue.changes)
    }

    async fn until(&self, is_met: impl Fn(&Queue) -> bool) {
        while !is_met(&self.queue.lock()) {
            self.wake.notified().await;
        }
    }
}

pub(super) struct Sender {
    pub(super) link: Arc<Link>,
    pub(super) outbox: Arc<Outbox>,
    /// The sequence that the peer acknowledged on earlier links. `None` on its first link.
    pub(super) acknowledged_before: Option<u64>,
}

impl Sender {
    /// Runs until the link is down.
    pub(super) async fn run(self, inner: Arc<Inner>) {
        tokio::select! {
            () = self.link.ended() => {}
            () = self.send_all(&inner) => {}
        }
    }

    async fn send_all(&self, inner: &Inner) {
        let slices = &mut Slices::default();
        let mut sent = self.send_snapshot(inner, self.acknowledged_before, slices).await;
        loop {
            let deadline = Instant::now() + BATCH_WAIT;
            self.outbox.until(|queue| queue.wants_snapshot || !queue.changes.is_empty()).await;
            if Instant::now() < deadline {
                // At the deadline, the changes are sent without the acknowledgement.
                let _ = timeout_at(deadline, self.outbox.until(|queue| queue.acknowledged >= sent)).await;
            }
            if std::mem::take(&mut self.outbox.queue.lock().wants_snapshot) {
                sent = self.send_snapshot(inner, None, slices).await;
            }
            for change in self.outbox.take() {
                for frame in frames::of_change(&change, self.link.data_sent()) {
                    self.send(frame.last, Body::RouteDelta(encode(&frame)), OnCongestion::Waits).await;
                }
                sent = change.sequence;
                // The fixed cost of a frame equals that of a few routes.
                slices.count(4 + change.delta.route_count()).await;
            }
        }
    }

    /// Returns the sequence of the snapshot.
    async fn send_snapshot(&self, inner: &Inner, acknowledged: Option<u64>, slices: &mut Slices) -> u64 {
        let (mut snapshot, contained) = {
            let state = inner.state.lock();
            (Snapshot::begin(&state.own), self.outbox.take())
        };
        drop(contained);
        let late = snapshot.copy(inner, acknowledged.unwrap_or(u64::MAX), slices).await;
        for change in self.outbox.take() {
            snapshot.replay(&change, slices).await;
        }
        // While the link was down, SUBACK did not wait for this peer.
        for slice in late.chunks(SLICE_ROUTES) {
            inner.broker().handle_late_routes(&self.link.peer().id, slice);
            slices.count(slice.len()).await;
        }
        let sequence = snapshot.sequence;
        for frame in frames::of_snapshot(snapshot, self.link.data_sent()) {
            self.send(frame.last, Body::RouteSnapshot(encode(&frame)), OnCongestion::Unbounded).await;
        }
        sequence
    }

    async fn send(&self, is_last: bool, body: Body, on_congestion: OnCongestion) {
        // An error has closed the link, which ends this task.
        let _ = self.link.send(body, on_congestion);
        if is_last {
            return;
        }
        tokio::task::yield_now().await;
        for _ in 0..BACKLOG_POLLS_MAX {
            if self.link.control_waiting_bytes() <= BACKLOG_BYTES {
                return;
            }
            sleep(BACKLOG_POLL).await;
        }
    }
}
