//! The messages that have not arrived yet, and the latencies of the others.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Instant;
use tidemill_e2e::latencies::Latencies;
use tokio::sync::Notify;

#[derive(Clone, Copy)]
pub(super) enum Traffic {
    Telemetry,
    Command,
}

#[derive(Default)]
pub(super) struct Ledger {
    state: Mutex<State>,
    emptied: Notify,
}

#[derive(Default)]
struct State {
    last_id: u64,
    in_flight: HashMap<u64, (Traffic, Instant)>,
    micros: [Vec<u32>; 2],
    is_closed: bool,
}

impl Ledger {
    /// The ID of a new message. `None` after [`Self::close`].
    pub(super) fn begin(&self, traffic: Traffic) -> Option<u64> {
        let state = &mut *self.state.lock();
        (!state.is_closed).then(|| {
            state.last_id += 1;
            state.in_flight.insert(state.last_id, (traffic, Instant::now()));
            state.last_id
        })
    }

    /// Ignores a duplicate, because a reconnect can cause one.
    pub(super) fn arrive(&self, id: u64) {
        let mut state = self.state.lock();
        if let Some((traffic, sent)) = state.in_flight.remove(&id) {
            state.micros[traffic as usize].push(sent.elapsed().as_micros().try_into().unwrap_or(u32::MAX));
        }
        if state.in_flight.is_empty() {
            self.emptied.notify_one();
        }
    }

    /// The latencies since the last call, by [`Traffic`].
    pub(super) fn take_latencies(&self) -> [Latencies; 2] {
        std::mem::take(&mut self.state.lock().micros).map(Latencies::new)
    }

    pub(super) fn missing(&self) -> usize {
        self.state.lock().in_flight.len()
    }

    /// Stops the publishers, and waits until every message has arrived.
    pub(super) async fn close(&self) {
        self.state.lock().is_closed = true;
        while self.missing() > 0 {
            self.emptied.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_duplicate_does_not_hide_a_missing_message() {
        let ledger = Ledger::default();
        let [first, second] = [Traffic::Command; 2].map(|traffic| ledger.begin(traffic).unwrap());
        ledger.arrive(first);
        ledger.arrive(first);
        assert_eq!(ledger.close().now_or_never(), None);

        ledger.arrive(second);
        assert_eq!(ledger.close().now_or_never(), Some(()));
    }
}
