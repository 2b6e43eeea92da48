//! The steps of the model and their probabilities.

use super::*;

/// What happens to one queue, with a reader behind the head that is stepped by hand.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// A record is appended and offered at the head: distance from the one before, and what it is.
    Append(u64, Appended),
    /// One step of the reader: at most this many records.
    Read(usize),
    /// One step of a reader that follows the index: at most this many records.
    ReadByIndex(usize),
    /// The block that is being made ends.
    EndBlock,
    /// The stored blocks are lost; what they spoke for is read one by one.
    LoseBlocks,
    /// A new connection of a client, with this window.
    Attach(usize, u16),
    /// A connection is told again: it has every n-th message that was handed to it, the others were lost on the way.
    AttachAgain(usize, u16, usize),
    Detach(usize),
    /// The n-th oldest message that a client has is acknowledged.
    Ack(usize, usize),
    /// The same of a connection that is gone.
    AckLate(usize),
    /// Somebody deletes this many of the oldest records from the log.
    Delete(usize),
    /// The log loses this many of the newest records, and somebody accepts that.
    Lose(usize),
    /// The newest record is in the log once more.
    Repeat,
    /// The owner restarts from what was stored last.
    Store,
    Restart,
}

/// A record of the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Appended {
    /// Whether the queue wants it.
    pub(super) wanted: bool,
    /// It is the same as an earlier one.
    pub(super) is_repeated: bool,
    pub(super) payload_bytes: usize,
}

impl Appended {
    pub(super) fn message(self) -> Arc<Message> {
        message_of(if self.wanted { "a" } else { "other" }, self.payload_bytes)
    }
}

fn appended() -> impl Strategy<Value = Appended> {
    let payload_bytes = prop_oneof![
        3 => Just(0),
        3 => 0..IN_FLIGHT_BYTES / 2,
        1 => IN_FLIGHT_BYTES - 4..IN_FLIGHT_BYTES + 4,
        1 => IN_FLIGHT_BYTES..2 * IN_FLIGHT_BYTES,
    ];
    (any::<bool>(), payload_bytes).prop_map(|(wanted, payload_bytes)| Appended {
        wanted,
        is_repeated: false,
        payload_bytes,
    })
}

fn client() -> impl Strategy<Value = usize> {
    0..CLIENTS.len()
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1_u64..4, appended()).prop_map(|(distance, appended)| Step::Append(distance, appended)),
        3 => (1_usize..6).prop_map(Step::Read),
        5 => (1_usize..6).prop_map(Step::ReadByIndex),
        2 => Just(Step::EndBlock),
        1 => Just(Step::LoseBlocks),
        3 => (client(), 1_u16..6).prop_map(|(client, window)| Step::Attach(client, window)),
        1 => (client(), 1_u16..6, 1_usize..4)
            .prop_map(|(client, window, nth)| Step::AttachAgain(client, window, nth)),
        1 => client().prop_map(Step::Detach),
        8 => (client(), 0_usize..4).prop_map(|(client, nth)| Step::Ack(client, nth)),
        2 => (0_usize..4).prop_map(Step::AckLate),
        1 => (1_usize..4).prop_map(Step::Delete),
        1 => (1_usize..8).prop_map(Step::Lose),
        1 => Just(Step::Repeat),
        2 => Just(Step::Store),
        1 => Just(Step::Restart),
    ]
}
