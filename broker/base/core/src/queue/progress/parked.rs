//! Parked messages. A message that stays unacknowledged for a long time is copied to the state store, so that the log
//! can be trimmed.

use super::Progress;
use crate::partition::Offset;
use std::collections::BTreeSet;

/// Handed out and not done, but not in the cursor.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Parked(pub(super) BTreeSet<Offset>);

impl Progress {
    fn parked_mut(&mut self) -> &mut BTreeSet<Offset> {
        &mut self.parked.get_or_insert_default().0
    }

    /// Whether `offset` is parked.
    #[must_use]
    pub fn is_parked(&self, offset: Offset) -> bool {
        self.parked.as_ref().is_some_and(|parked| parked.0.contains(&offset))
    }

    /// Number of parked messages.
    #[must_use]
    pub fn parked_count(&self) -> usize {
        self.parked.as_ref().map_or(0, |parked| parked.0.len())
    }

    /// What receivers have had since `before_ms` or longer, and what is not parked yet.
    pub fn overdue(&self, before_ms: u64) -> impl Iterator<Item = Offset> + '_ {
        let in_flight = self.receivers.in_flight().filter(move |(_, sent)| sent.at_ms <= before_ms);
        in_flight.map(|(offset, _)| offset).filter(|offset| self.cursor.is_open(*offset))
    }

    /// Takes `offset` out of the cursor if it is at a receiver. Returns whether it was.
    pub fn park(&mut self, offset: Offset) -> bool {
        let is_there = self.receivers.has(offset) && self.cursor.finish(offset);
        if is_there {
            self.parked_mut().insert(offset);
        }
        is_there
    }

    /// Adds a parked message as it was stored.
    pub fn restore_parked(&mut self, offset: Offset) {
        self.cursor.finish(offset);
        self.parked_mut().insert(offset);
    }

    /// The parked message that is to be handed out next, if there is room for it.
    #[must_use]
    pub fn next_parked(&self) -> Option<Offset> {
        let next = *self.redeliver.first()?;
        (self.is_parked(next) && self.receivers.has_room()).then_some(next)
    }
}
