//! Checks and counts the messages that any number of subscribers or Kafka consumers receive.

use crate::latencies::Latencies;
use crate::messages::{Stamp, now_micros};
use crate::sequences::{Position, Sequences};
use anyhow::{Error, Result, ensure};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Longer than the reconnect delay of a bridge, and than a failover.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What a reader may receive from one source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Each message once and in order.
    Strict,
    AllowsDuplicates,
    /// Duplicates, and any order.
    Any,
}

pub struct Inbox {
    order: Order,
    payload_bytes: usize,
    stride: u64,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// By reader and source.
    sequences: HashMap<(u32, u32), Sequences>,
    /// Without duplicates.
    received: u64,
    awaited: u64,
    latencies: Latencies,
    failure: Option<Error>,
}

impl Inbox {
    #[must_use]
    pub fn new(order: Order, payload_bytes: usize) -> Arc<Self> {
        Self::with_stride(order, payload_bytes, 1)
    }

    /// For the first of `stride` topics that the publishers use in turn.
    #[must_use]
    pub fn with_stride(order: Order, payload_bytes: usize, stride: u64) -> Arc<Self> {
        Arc::new(Self { order, payload_bytes, stride, state: Mutex::default(), changed: Notify::new() })
    }

    /// Subscribers that share the messages of a source have the same `reader`.
    ///
    /// # Errors
    ///
    /// When the message has another size or violates the order.
    pub fn record(&self, reader: u32, payload: &[u8]) -> Result<Stamp> {
        ensure!(payload.len() == self.payload_bytes, "a payload has {} bytes", payload.len());
        let stamp @ Stamp { source, sequence, created } = Stamp::read(payload)?;
        ensure!(
            sequence.is_multiple_of(self.stride),
            "message {sequence} of source {source} has another topic"
        );
        let state = &mut *self.state.lock();
        let sequences = state.sequences.entry((reader, source)).or_default();
        let expected = sequences.next * self.stride;
        if sequences.insert(sequence / self.stride) == Position::Repeated && self.order != Order::Strict {
            return Ok(stamp);
        }
        ensure!(
            sequence == expected || self.order == Order::Any,
            "message {sequence} of source {source} arrived instead of message {expected}"
        );
        state.latencies.add(now_micros().saturating_sub(created));
        state.received += 1;
        if state.received == state.awaited {
            self.changed.notify_one();
        }
        Ok(stamp)
    }

    /// Makes [`Self::wait_for`] fail.
    pub fn fail(&self, error: Error) {
        self.state.lock().failure.get_or_insert(error);
        self.changed.notify_one();
    }

    /// Waits until at least `total` messages have arrived, and returns their number.
    ///
    /// # Errors
    ///
    /// When a reader has failed, or no message arrives for a minute.
    pub async fn wait_for(&self, total: u64) -> Result<u64> {
        loop {
            let received = {
                let mut state = self.state.lock();
                state.awaited = total;
                state.failure.take().map_or(Ok(state.received), Err)?
            };
            if received >= total {
                return Ok(received);
            }
            let is_notified = tokio::time::timeout(TIMEOUT, self.changed.notified()).await.is_ok();
            let has_progress = self.state.lock().received > received;
            ensure!(is_notified || has_progress, "only {received} of {total} messages arrived");
        }
    }

    /// The latencies since the last call.
    pub fn take_latencies(&self) -> Latencies {
        std::mem::take(&mut self.state.lock().latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn record(inbox: &Inbox, sequences: &[u64]) -> Result<()> {
        sequences.iter().try_for_each(|&sequence| {
            let mut payload = [0; 16];
            Stamp { source: 7, sequence, created: 0 }.write(&mut payload);
            inbox.record(0, &payload).map(drop)
        })
    }

    #[test]
    fn each_order_rejects_its_violations() {
        let accepted = |order| {
            [[0, 1, 2], [0, 1, 1], [0, 2, 1]]
                .map(|sequences| record(&Inbox::new(order, 16), &sequences).is_ok())
        };

        assert_eq!(accepted(Order::Strict), [true, false, false]);
        assert_eq!(accepted(Order::AllowsDuplicates), [true, true, false]);
        assert_eq!(accepted(Order::Any), [true, true, true]);
    }

    #[tokio::test]
    async fn a_duplicate_does_not_hide_a_missing_message() {
        let inbox = Inbox::new(Order::Any, 16);
        record(&inbox, &[1, 1]).unwrap();
        assert!(inbox.wait_for(2).now_or_never().is_none());

        record(&inbox, &[0]).unwrap();
        assert_eq!(inbox.wait_for(2).await.unwrap(), 2);
    }
}
