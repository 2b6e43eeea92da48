//! The lifecycle state of a broker. Every part that reacts to a start or a shutdown reads it here.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The phases in their order. A broker never returns to an earlier phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The listeners do not accept clients yet.
    #[default]
    Starting,
    Serving,
    /// Readiness fails and the broker hands its partition groups over. It still accepts clients.
    Unready,
    /// The listeners are closed. The broker closes its connections at a limited rate.
    Draining,
    /// The broker rejects CONNECT, closes all remaining connections and leaves the cluster.
    Closing,
    /// The broker has left the cluster. It closes its peer links and its store.
    Stopping,
}

/// The phase of one broker. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Lifecycle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    phase: Mutex<Phase>,
    /// One token for each phase after `Starting`.
    reached: [CancellationToken; 5],
}

impl Lifecycle {
    #[must_use]
    pub fn phase(&self) -> Phase {
        *self.0.phase.lock()
    }

    /// Moves to `phase`, unless the broker is in a later one.
    pub fn advance(&self, phase: Phase) {
        let mut current = self.0.phase.lock();
        *current = phase.max(*current);
        drop(current);
        self.0.reached.iter().take(phase as usize).for_each(CancellationToken::cancel);
    }

    /// A token that is cancelled when the broker is in `phase` or in a later one. Cancelling it does not change the
    /// phase.
    #[must_use]
    pub fn reached(&self, phase: Phase) -> CancellationToken {
        let Some(index) = (phase as usize).checked_sub(1) else {
            let token = CancellationToken::new();
            token.cancel();
            return token;
        };
        self.0.reached[index].child_token()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reached(lifecycle: &Lifecycle) -> [bool; 4] {
        [Phase::Starting, Phase::Serving, Phase::Draining, Phase::Stopping]
            .map(|phase| lifecycle.reached(phase).is_cancelled())
    }

    #[test]
    fn a_phase_includes_the_earlier_ones_and_is_never_left_backwards() {
        let lifecycle = Lifecycle::default();
        let serving = lifecycle.reached(Phase::Serving);
        assert_eq!(reached(&lifecycle), [true, false, false, false]);

        lifecycle.advance(Phase::Draining);
        lifecycle.advance(Phase::Serving);

        assert!(serving.is_cancelled());
        assert_eq!((lifecycle.phase(), reached(&lifecycle)), (Phase::Draining, [true, true, true, false]));
    }

    #[test]
    fn cancelling_a_token_does_not_stop_other_parts() {
        let lifecycle = Lifecycle::default();

        lifecycle.reached(Phase::Stopping).cancel();

        assert_eq!(reached(&lifecycle), [true, false, false, false]);
    }
}
