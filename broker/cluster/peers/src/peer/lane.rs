//! The sending half of one lane: a bounded queue and the peer's credit.

use crate::wire::Frame;
use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Bytes that may be on their way without the peer having processed them. A batch is sent while less than this is
/// outstanding, so one batch may exceed it.
pub const CREDIT_WINDOW_BYTES: u64 = 4 << 20;
/// The receiver grants credit after processing this much.
pub const CREDIT_STEP_BYTES: u64 = CREDIT_WINDOW_BYTES / 4;
/// While more bytes than this wait, frames that may be shed are dropped.
pub const SHED_ABOVE_BYTES: usize = 8 << 20;
/// When more bytes than this wait, the lane is full and its link is broken.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;
/// While more bytes than this wait, deliveries are deferred.
const DEFER_ABOVE_BYTES: usize = 2 << 20;
/// A batch, which is handed to the socket in one go, ends with the frame that reaches this size.
const BATCH_BYTES: usize = 128 * 1024;

/// What happens to a frame when the lane is congested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCongestion {
    /// Sent before all others and without credit: heartbeats and credit. Small and few.
    Urgent,
    /// Waits its turn.
    Waits,
    /// Is dropped when more than [`SHED_ABOVE_BYTES`] wait: QoS 0.
    Shed,
    /// Waits its turn and may pass [`QUEUE_BYTES_MAX`]: snapshots, bounded by the broker's own tables.
    Unbounded,
}

/// Why a frame was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The frame was [`OnCongestion::Shed`].
    #[error("the send queue is congested")]
    Shed,
    /// More than [`QUEUE_BYTES_MAX`] wait: the peer does not read what it is sent.
    #[error("the send queue is full")]
    Full,
    /// The peer does not accept frames of this size; nothing was sent and the link continues.
    #[error("the frame of {bytes} bytes exceeds the peer's limit of {bytes_max} bytes")]
    TooLarge { bytes: usize, bytes_max: usize },
}

/// Creates a frame when it is its turn. Until then it shares its messages, so it does not count against the limits.
pub(super) struct Deferred(pub(super) Box<dyn FnOnce() -> Option<Frame> + Send>);

impl std::fmt::Debug for Deferred {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Deferred")
    }
}

#[derive(Debug, Default)]
struct State {
    urgent: Vec<u8>,
    /// Batches of whole frames. New frames are written into the last one.
    waiting: VecDeque<Vec<u8>>,
    /// The memory of a batch that was sent.
    spare: Vec<u8>,
    waiting_bytes: usize,
    deferred: VecDeque<Deferred>,
    /// The bytes that deferred frames may add although the lane is congested.
    deferred_share: isize,
    /// Frames numbered so far.
    sequence: u64,
    sent_bytes: u64,
    /// What the peer says it has processed; never above `sent_bytes`.
    processed_bytes: u64,
}

impl State {
    fn check_room(&self, on_congestion: OnCongestion) -> Result<(), PushError> {
        match on_congestion {
            OnCongestion::Shed if self.waiting_bytes > SHED_ABOVE_BYTES => Err(PushError::Shed),
            OnCongestion::Shed | OnCongestion::Waits if self.waiting_bytes > QUEUE_BYTES_MAX => {
                Err(PushError::Full)
            }
            OnCongestion::Urgent | OnCongestion::Waits | OnCongestion::Shed | OnCongestion::Unbounded => {
                Ok(())
            }
        }
    }

    fn add(&mut self, on_congestion: OnCongestion, write: impl FnOnce(u64, &mut Vec<u8>)) {
        self.sequence += 1;
        if on_congestion == OnCongestion::Urgent {
            return write(self.sequence, &mut self.urgent);
        }
        let open = self.waiting.pop_back_if(|batch| batch.len() < BATCH_BYTES);
        let mut batch = open.unwrap_or_else(|| std::mem::take(&mut self.spare));
        let before = batch.len();
        write(self.sequence, &mut batch);
        self.waiting_bytes += batch.len() - before;
        self.waiting.push_back(batch);
    }

    /// Queues deferred frames up to [`DEFER_ABOVE_BYTES`]. If other frames keep the lane above that, they get their share.
    fn queue_deferred(&mut self) {
        while (self.waiting_bytes <= DEFER_ABOVE_BYTES || self.deferred_share > 0)
            && let Some(Deferred(create)) = self.deferred.pop_front()
        {
            let (before, Some(mut frame)) = (self.waiting_bytes, create()) else { continue };
            self.add(OnCongestion::Waits, |sequence, batch| {
                frame.data_sequence = sequence;
                frame.write(batch);
            });
            if before > DEFER_ABOVE_BYTES {
                self.deferred_share -= (self.waiting_bytes - before).cast_signed();
            }
        }
    }
}

/// The queue of one lane.
#[derive(Debug, Default)]
pub struct SendLane {
    state: Mutex<State>,
    /// Of the task that writes the lane. Whoever queues a frame wakes it, or writes.
    pub(super) task: AtomicWaker,
}

impl SendLane {
    /// Queues a frame. `write` gets the frame's number on the lane (from 1) and runs under the lane's lock, so that
    /// numbers are in the order of sending.
    ///
    /// # Errors
    ///
    /// [`PushError::Shed`]: count it. [`PushError::Full`]: break the link. No number was used.
    pub fn push(
        &self,
        on_congestion: OnCongestion,
        write: impl FnOnce(u64, &mut Vec<u8>),
    ) -> Result<(), PushError> {
        let mut state = self.state.lock();
        state.check_room(on_congestion)?;
        state.add(on_congestion, write);
        // A full batch gains nothing by waiting for its thread to finish.
        if state.waiting_bytes >= BATCH_BYTES {
            self.task.wake();
        }
        Ok(())
    }

    /// Queues frames that must follow each other; only urgent ones come in between.
    ///
    /// # Errors
    ///
    /// As [`Self::push`]: all are taken, or none.
    pub fn push_together(&self, on_congestion: OnCongestion, frames: Vec<Bytes>) -> Result<(), PushError> {
        let mut state = self.state.lock();
        state.check_room(on_congestion)?;
        for frame in frames {
            state.add(on_congestion, |_, batch| batch.extend_from_slice(&frame));
        }
        Ok(())
    }

    /// Whether the next delivery must go to [`Self::defer`].
    pub(super) fn defers(&self) -> bool {
        let state = self.state.lock();
        state.waiting_bytes > DEFER_ABOVE_BYTES || !state.deferred.is_empty()
    }

    /// Adds a frame after the other deferred ones. Later frames that are not deferred can overtake it.
    pub(super) fn defer(&self, frame: Deferred) {
        self.state.lock().deferred.push_back(frame);
        self.task.wake();
    }

    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.state.lock().waiting_bytes
    }

    /// Number of the last frame queued.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.state.lock().sequence
    }

    /// Sets what the peer says it has processed. False if that is more than was sent.
    #[must_use]
    pub fn grant(&self, processed_bytes: u64) -> bool {
        let mut state = self.state.lock();
        if processed_bytes > state.sent_bytes {
            return false;
        }
        state.processed_bytes = state.processed_bytes.max(processed_bytes);
        drop(state);
        self.task.wake();
        true
    }

    /// What may be sent next. The memory of the batch that was `sent` is used again.
    pub(super) fn take_batch(&self, mut sent: Vec<u8>) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        if (state.spare.capacity()..=2 * BATCH_BYTES).contains(&sent.capacity()) {
            sent.clear();
            state.spare = sent;
        }
        let mut batch = std::mem::take(&mut state.urgent);
        if batch.is_empty() && state.sent_bytes - state.processed_bytes < CREDIT_WINDOW_BYTES {
            state.queue_deferred();
            batch = state.waiting.pop_front()?;
            state.waiting_bytes -= batch.len();
            if state.waiting_bytes > DEFER_ABOVE_BYTES && !state.deferred.is_empty() {
                state.deferred_share += (batch.len() / 2).cast_signed();
            }
        }
        state.sent_bytes += batch.len() as u64;
        (!batch.is_empty()).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Body;
    use crate::wire::deliver::Forward;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn frame(bytes: usize) -> impl FnOnce(u64, &mut Vec<u8>) {
        move |_, batch| batch.resize(batch.len() + bytes, 0)
    }

    #[test]
    fn frames_beyond_the_credit_wait_until_the_peer_has_processed_and_urgent_ones_do_not() {
        let lane = SendLane::default();
        for _ in 0..5 {
            lane.push(OnCongestion::Waits, frame(1 << 20)).unwrap();
        }
        let mut sent = 0;
        while let Some(batch) = lane.take_batch(Vec::new()) {
            sent += batch.len();
        }
        assert_eq!(sent as u64, CREDIT_WINDOW_BYTES);

        lane.push(OnCongestion::Urgent, frame(10)).unwrap();
        assert_eq!(lane.take_batch(Vec::new()).map(|batch| batch.len()), Some(10));
        assert_eq!(lane.take_batch(Vec::new()), None);

        assert!(lane.grant(2 << 20));
        assert_eq!(lane.take_batch(Vec::new()).map(|batch| batch.len()), Some(1 << 20));
        assert!(!lane.grant(100 << 20), "nobody processes what was not sent");
    }

    #[test]
    fn deferred_frames_get_a_share_of_a_lane_that_other_frames_keep_congested() {
        let (lane, created) = (SendLane::default(), Arc::new(AtomicUsize::new(0)));
        for _ in 0..16 {
            lane.push(OnCongestion::Waits, frame(1 << 20)).unwrap();
        }
        for _ in 0..100 {
            let created = Arc::clone(&created);
            lane.defer(Deferred(Box::new(move || {
                created.fetch_add(1, Ordering::SeqCst);
                let forward = Forward { groups: Vec::new(), sequence: 0, record: vec![0; 1 << 20].into() };
                Some(Frame { sender_epoch: 0, data_sequence: 0, body: Some(Body::Forward(forward)) })
            })));
        }

        let mut sent = 0;
        for _ in 0..60 {
            sent += lane.take_batch(Vec::new()).unwrap().len() as u64;
            assert!(lane.grant(sent));
            if lane.waiting_bytes() < 16 << 20 {
                lane.push(OnCongestion::Waits, frame(1 << 20)).unwrap();
            }
            assert!(lane.waiting_bytes() < 19 << 20);
        }

        assert_eq!(created.load(Ordering::SeqCst), 30);
    }

    #[test]
    fn a_congested_lane_sheds_qos_0_first_and_is_full_only_later() {
        let lane = SendLane::default();
        while lane.push(OnCongestion::Shed, frame(1 << 20)).is_ok() {}
        assert_eq!(lane.push(OnCongestion::Shed, frame(1)), Err(PushError::Shed));
        while lane.push(OnCongestion::Waits, frame(1 << 20)).is_ok() {}

        assert_eq!(lane.push(OnCongestion::Waits, frame(1)), Err(PushError::Full));
        assert_eq!(lane.push(OnCongestion::Unbounded, frame(1)), Ok(()));
        assert_eq!(lane.push(OnCongestion::Urgent, frame(1)), Ok(()));
    }
}
