//! Selects the receiver of a message.
//!
//! With a hash strategy, a key stays assigned to a receiver while messages with that key are in flight. Two receivers
//! therefore never process one key concurrently. If that receiver is full, the queue waits.

use super::receivers::{Key, Receiver, ReceiverSlot};
use crate::message::Message;
use crate::shared::{Members, PublishKeys};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Sharing {
    /// The receivers that take new messages.
    pub(super) members: Members<ReceiverSlot>,
    /// What the clients have in flight from elsewhere. Except with `leastInFlight`, it is 0 unless their window is full.
    pub(super) other_loads: BTreeMap<ReceiverSlot, usize>,

    served_count: u64,
    /// The keys in flight: at which receiver, and with how many messages.
    holders: BTreeMap<Key, (ReceiverSlot, usize)>,
    /// The next message waits for this receiver.
    blocked_by: Option<ReceiverSlot>,
}

impl Sharing {
    pub(super) fn key_of(&self, message: &Message) -> Option<Key> {
        let text = self.members.strategy.key_of(message)?;
        Some(Key::new(xxh3_64(text.as_bytes())).unwrap_or(Key::MIN))
    }

    pub(super) fn choose(&mut self, places: &[Option<Receiver>], key: Option<Key>) -> Option<ReceiverSlot> {
        let at = |slot: &ReceiverSlot| places.get(*slot)?.as_ref();
        let has_room = |slot: &ReceiverSlot| at(slot).is_some_and(Receiver::has_room);
        if let Some(key) = key {
            let holder = self.holders.get(&key).map(|(slot, _)| slot);
            let slot = *holder.or_else(|| self.members.at(self.members.highest(key.get())))?;
            self.blocked_by = (!has_room(&slot)).then_some(slot);
            return has_room(&slot).then_some(slot);
        }
        let load = |slot: &ReceiverSlot| {
            at(slot).map_or(0, |one| one.in_flight.len()) + self.other_loads.get(slot).unwrap_or(&0)
        };
        let keys =
            PublishKeys { publisher: "", topic: "", random: xxh3_64(&self.served_count.to_le_bytes()) };
        let mut candidates = self
            .members
            .choose(keys, load)
            .filter_map(|place| self.members.at(place).copied())
            .filter(has_room)
            .peekable();
        // If other subscriptions fill all windows, the message waits at a host. It would otherwise never get its turn.
        let first = *candidates.peek()?;
        let is_ready = |slot: &ReceiverSlot| at(slot).is_some_and(|one| load(slot) < usize::from(one.window));
        candidates.find(is_ready).or(Some(first))
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocked_by.is_some()
    }

    pub(super) fn handle_added(&mut self, slot: ReceiverSlot, receiver: &Receiver) {
        self.blocked_by = None;
        if receiver.window > 0 {
            self.members.insert(receiver.id.client_id.clone(), slot);
        }
    }

    pub(super) fn handle_served(&mut self, client_id: &str) {
        self.served_count += 1;
        if let Ok(place) = self.members.place_of(client_id) {
            self.members.handle_taken(place);
        }
    }

    pub(super) fn hold(&mut self, key: Key, slot: ReceiverSlot) {
        self.holders.entry(key).or_insert((slot, 0)).1 += 1;
    }

    pub(super) fn handle_finished(&mut self, key: Option<Key>, slot: ReceiverSlot) {
        self.blocked_by.take_if(|blocker| *blocker == slot);
        if let Some(key) = key
            && let Some((_, count)) = self.holders.get_mut(&key)
        {
            *count -= 1;
            if *count == 0 {
                self.holders.remove(&key);
            }
        }
    }

    pub(super) fn handle_removed(&mut self, slot: ReceiverSlot, client_id: &str) {
        self.blocked_by = None;
        self.other_loads.remove(&slot);
        self.members.remove(client_id);
        self.holders.retain(|_, (holder, _)| *holder != slot);
    }
}
