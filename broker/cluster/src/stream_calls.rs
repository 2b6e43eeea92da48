//! Calls to peers about streams. Answers can be large, so they come on the data lane, in pieces that leave room for others.

use super::peer::lane::Crowding;
use super::peer::link::Link;
use super::wire::Body;
use super::wire::stream::Piece;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Calls that nobody has taken up. A further one is dropped, and its caller runs into its deadline.
const INCOMING_MAX: usize = 1 << 16;
const PIECE_BYTES: usize = 256 << 10;
/// The next piece waits while the lane has more than this, and looks again after the pause.
const QUEUED_BYTES_MAX: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub struct StreamCalls {
    last_number: AtomicU64,
    /// By the numbers of link and call. Bounded by the connections that make them.
    waiting: Mutex<BTreeMap<(u64, u64), Waiting>>,
    incoming: Mutex<Vec<Incoming>>,
    arrived: Notify,
}

#[derive(Debug)]
struct Waiting {
    so_far: Vec<u8>,
    caller: oneshot::Sender<Bytes>,
}

/// Forgets a call, however it ends.
struct Entered<'a>(&'a StreamCalls, (u64, u64));

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

/// The call of a peer.
#[derive(Debug)]
pub struct Incoming {
    pub link: Arc<Link>,
    pub content: Bytes,
    number: u64,
}

impl StreamCalls {
    /// `None` if the link is crowded or ends. The caller sets the deadline.
    pub async fn call(&self, link: &Link, content: Bytes) -> Option<Bytes> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed);
        let (caller, answer) = oneshot::channel();
        let entered = Entered(self, (link.number(), number));
        self.waiting.lock().insert(entered.1, Waiting { so_far: Vec::new(), caller });
        link.send(Body::StreamCall(Piece { number, content, more: false }), Crowding::Shed).ok()?;
        tokio::select! {
            biased;
            answer = answer => answer.ok(),
            () = link.ended() => None,
        }
    }

    /// The calls that have come, in order; perhaps none. Cancel-safe.
    pub async fn incoming(&self) -> Vec<Incoming> {
        self.arrived.notified().await;
        std::mem::take(&mut *self.incoming.lock())
    }

    pub(super) fn handle_call(&self, link: &Arc<Link>, Piece { number, content, .. }: Piece) {
        let mut incoming = self.incoming.lock();
        if incoming.len() < INCOMING_MAX {
            incoming.push(Incoming { link: Arc::clone(link), content, number });
        }
        self.arrived.notify_one();
    }

    pub(super) fn handle_answer(&self, link: &Link, piece: &Piece) {
        let (mut all, key) = (self.waiting.lock(), (link.number(), piece.number));
        let Some(mut waiting) = all.remove(&key) else { return };
        waiting.so_far.extend_from_slice(&piece.content);
        if piece.more {
            all.insert(key, waiting);
        } else {
            drop(waiting.caller.send(waiting.so_far.into()));
        }
    }
}

impl Incoming {
    /// Completes when all of the answer is queued, or the link has ended.
    pub async fn answer(self, mut rest: Bytes) {
        while !rest.is_empty() {
            let content = rest.split_to(rest.len().min(PIECE_BYTES));
            while self.link.data_waiting_bytes() > QUEUED_BYTES_MAX {
                if tokio::time::timeout(PAUSE, self.link.ended()).await.is_ok() {
                    return;
                }
            }
            let piece = Piece { number: self.number, content, more: !rest.is_empty() };
            if self.link.send(Body::StreamAnswer(piece), Crowding::Waits).is_err() {
                return;
            }
        }
    }
}
