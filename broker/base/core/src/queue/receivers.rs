//! The receivers of one queue, and their in-flight messages.

use super::IN_FLIGHT_BYTES;
use super::sharing::Sharing;
use crate::attach::ReceiverId;
use crate::message::Message;
use crate::partition::Offset;
use crate::shared::strategy::Strategy;
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// Names a receiver within its queue while it is there. Another one may get the same slot later.
pub type ReceiverSlot = usize;

/// Hash of the topic or the publisher of a message.
pub type Key = NonZeroU64;

/// A message that was handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// Size of the message; 0 if this owner did not hand it out itself, and so does not know it.
    pub bytes: usize,
    /// When it was handed out, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// What a hash strategy orders it by, if this owner has handed it out.
    pub key: Option<Key>,
}

/// Invariants: `in_flight` is within the window, except for what the client had when its connection went on with a new
/// owner. `in_flight_bytes` is the sum of `in_flight`, and below [`IN_FLIGHT_BYTES`] without its last message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Receiver {
    pub(super) id: ReceiverId,
    pub(super) window: u16,
    pub(super) in_flight: BTreeMap<Offset, Sent>,
    in_flight_bytes: usize,
}

impl Receiver {
    pub(super) fn has_room(&self) -> bool {
        self.in_flight_bytes < IN_FLIGHT_BYTES && self.in_flight.len() < usize::from(self.window)
    }

    fn finish(&mut self, offset: Offset) -> Option<Sent> {
        let sent = self.in_flight.remove(&offset);
        self.in_flight_bytes -= sent.map_or(0, |sent| sent.bytes);
        sent
    }
}

/// The receivers of one queue: one for a session, any number for a group. A client has at most one connection, and so
/// is at most one of them. An offset is in flight at one of them at most.
///
/// Looking for room takes a time that grows with the number of receivers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receivers {
    /// By slot. The last place is never free, so a queue without receivers has no memory for them. A boxed slice is
    /// smaller than a `Vec`, and most queues are of disconnected sessions.
    places: Box<[Option<Receiver>]>,
    /// Present once there is a strategy, or more than one receiver.
    sharing: Option<Box<Sharing>>,
}

impl Receivers {
    /// Whether nobody receives.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    fn iter(&self) -> impl Iterator<Item = &Receiver> {
        self.places.iter().flatten()
    }

    fn get(&self, slot: ReceiverSlot) -> Option<&Receiver> {
        self.places.get(slot)?.as_ref()
    }

    fn get_mut(&mut self, slot: ReceiverSlot) -> Option<&mut Receiver> {
        self.places.get_mut(slot)?.as_mut()
    }

    /// The connection of the receiver in `slot`.
    #[must_use]
    pub fn id(&self, slot: ReceiverSlot) -> Option<&ReceiverId> {
        Some(&self.get(slot)?.id)
    }

    /// The slot of a client, whichever of its connections receives.
    #[must_use]
    pub fn slot_of(&self, client_id: &str) -> Option<ReceiverSlot> {
        self.places.iter().position(|place| place.as_ref().is_some_and(|one| one.id.client_id == client_id))
    }

    /// The slot of a connection.
    #[must_use]
    pub fn slot(&self, id: &ReceiverId) -> Option<ReceiverSlot> {
        self.places.iter().position(|place| place.as_ref().is_some_and(|one| one.id == *id))
    }

    pub(super) fn share(&mut self, strategy: Strategy) {
        self.sharing_mut().members.strategy = strategy;
    }

    fn sharing_mut(&mut self) -> &mut Sharing {
        self.sharing.get_or_insert_with(|| {
            let mut sharing = Box::<Sharing>::default();
            // There was one at most.
            self.places.iter().flatten().for_each(|only| sharing.handle_added(0, only));
            sharing
        })
    }

    pub(super) fn note_other_load(&mut self, id: &ReceiverId, messages: u16) {
        if let (Some(slot), Some(sharing)) = (self.slot(id), &mut self.sharing) {
            sharing.other_loads.insert(slot, messages.into());
        }
    }

    pub(super) fn has_keys(&self) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sharing.members.strategy.has_keys())
    }

    /// Notes key and size of a message that a receiver has. False if none has it.
    pub(super) fn learn(&mut self, offset: Offset, sent: Sent) -> bool {
        let has = |one: &Receiver| one.in_flight.contains_key(&offset);
        let Some(slot) = self.places.iter().position(|place| place.as_ref().is_some_and(has)) else {
            return false;
        };
        self.finish(offset, Some(slot));
        self.note_in_flight(slot, offset, sent);
        true
    }

    /// The key of a message, if the strategy has keys.
    pub(super) fn key_of(&self, message: &Message) -> Option<Key> {
        self.sharing.as_ref()?.key_of(message)
    }

    /// The receiver that gets the next message, which has `key`; `None` if it has to wait.
    pub(super) fn choose(&mut self, key: Option<Key>) -> Option<ReceiverSlot> {
        match &mut self.sharing {
            Some(sharing) => sharing.choose(&self.places, key),
            None => self.get(0).is_some_and(Receiver::has_room).then_some(0),
        }
    }

    /// Whether `message` can be handed out next.
    pub(super) fn takes(&mut self, message: &Message) -> bool {
        self.choose(self.key_of(message)).is_some()
    }

    /// Whether any receiver has room, in messages and in bytes, and the next message does not wait for a certain one.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.sharing.as_ref().is_some_and(|sharing| sharing.is_blocked())
            && self.iter().any(Receiver::has_room)
    }

    /// Adds a receiver that has nothing yet. Its client must not be among them.
    pub(super) fn add(&mut self, id: ReceiverId, window: u16) -> ReceiverSlot {
        debug_assert_eq!(self.slot_of(&id.client_id), None, "a client receives on one connection");

        let receiver = Receiver { id, window, in_flight: BTreeMap::new(), in_flight_bytes: 0 };
        let free = self.places.iter().position(Option::is_none);
        if self.sharing.is_some() || !self.is_empty() {
            let slot = free.unwrap_or(self.places.len());
            self.sharing_mut().handle_added(slot, &receiver);
        }
        if let Some(free) = free {
            self.places[free] = Some(receiver);
            return free;
        }
        let mut places = std::mem::take(&mut self.places).into_vec();
        places.reserve_exact(1);
        places.push(Some(receiver));
        self.places = places.into_boxed_slice();
        self.places.len() - 1
    }

    /// Takes a receiver out; returns what it had.
    pub(super) fn remove(&mut self, slot: ReceiverSlot) -> BTreeMap<Offset, Sent> {
        let mut places = std::mem::take(&mut self.places).into_vec();
        let removed = places.get_mut(slot).and_then(Option::take);
        while places.pop_if(|last| last.is_none()).is_some() {}
        self.places = places.into_boxed_slice();
        if let (Some(sharing), Some(removed)) = (&mut self.sharing, &removed) {
            sharing.handle_removed(slot, &removed.id.client_id);
        }
        removed.map(|receiver| receiver.in_flight).unwrap_or_default()
    }

    /// Hands `offset` to a receiver with room.
    pub(super) fn hand_out(&mut self, slot: ReceiverSlot, offset: Offset, sent: Sent) {
        debug_assert!(
            self.get(slot).is_some_and(Receiver::has_room),
            "the caller has asked for one with room"
        );
        debug_assert!(!self.has(offset), "an offset is handed out to one receiver at a time");
        if let Some(sharing) = &mut self.sharing
            && let Some(Some(receiver)) = self.places.get(slot)
        {
            sharing.handle_served(&receiver.id.client_id);
        }
        self.note_in_flight(slot, offset, sent);
    }

    /// A receiver has `offset` already, whether or not that is within its window.
    pub(super) fn note_in_flight(&mut self, slot: ReceiverSlot, offset: Offset, sent: Sent) {
        let Some(receiver) = self.get_mut(slot) else { return };
        receiver.in_flight_bytes += sent.bytes;
        receiver.in_flight.insert(offset, sent);
        if let (Some(sharing), Some(key)) = (&mut self.sharing, sent.key) {
            sharing.hold(key, slot);
        }
    }

    pub(super) fn is_at(&self, slot: ReceiverSlot, offset: Offset) -> bool {
        self.get(slot).is_some_and(|receiver| receiver.in_flight.contains_key(&offset))
    }

    /// Whether a receiver has `offset`.
    #[must_use]
    pub fn has(&self, offset: Offset) -> bool {
        self.iter().any(|receiver| receiver.in_flight.contains_key(&offset))
    }

    /// The receiver in `slot`, or one that is gone, is done with `offset`. Returns false, and changes nothing, if
    /// another receiver has it.
    pub(super) fn finish(&mut self, offset: Offset, slot: Option<ReceiverSlot>) -> bool {
        let receiver = slot.and_then(|slot| self.get_mut(slot));
        let (Some(slot), Some(sent)) = (slot, receiver.and_then(|receiver| receiver.finish(offset))) else {
            return !self.has(offset);
        };
        if let Some(sharing) = &mut self.sharing {
            sharing.handle_finished(sent.key, slot);
        }
        true
    }

    /// What all receivers have and are not done with.
    pub fn in_flight(&self) -> impl Iterator<Item = (Offset, Sent)> + '_ {
        self.iter().flat_map(|receiver| &receiver.in_flight).map(|(offset, sent)| (*offset, *sent))
    }

    /// Number of messages that the receivers have and are not done with.
    #[must_use]
    pub fn in_flight_count(&self) -> usize {
        self.iter().map(|receiver| receiver.in_flight.len()).sum()
    }
}
