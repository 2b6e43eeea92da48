//! Assigns session numbers and connection epochs.

use crate::attach::{ConnectionEpoch, SessionNumber};
use crate::member::OwnerEpoch;

/// Counts sessions and connections under the owner's epoch, so that each name is higher than all that this or an
/// earlier owner has given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Numbering {
    /// The epoch that the group is served with.
    pub epoch: OwnerEpoch,
    /// Connections named so far.
    pub connections: u32,
    /// Sessions named so far.
    pub sessions: u32,
}

impl Numbering {
    pub(super) fn new(epoch: OwnerEpoch) -> Self {
        Self { epoch, connections: 0, sessions: 0 }
    }

    pub(super) fn next_connection(&mut self) -> ConnectionEpoch {
        self.connections += 1;
        ConnectionEpoch { owner: self.epoch, counter: self.connections }
    }

    pub(super) fn next_session(&mut self) -> SessionNumber {
        self.sessions += 1;
        SessionNumber::new(self.epoch, self.sessions)
    }
}
