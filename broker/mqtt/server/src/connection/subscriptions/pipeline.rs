//! The SUBSCRIBE and UNSUBSCRIBE packets that wait for an earlier one. Those of a persistent session are merged, so that
//! they share one commit.

use std::collections::VecDeque;
use tidemill_core::packet::{Packet, PacketId, SubAck, Subscribe};
use tidemill_core::tenant::unprefixed;

/// At this number of waiting packets, the connection is paused.
const WAITING_MAX: usize = 16;
const ENTRIES_MAX: usize = 256;
const FILTER_BYTES_MAX: usize = 1_024;

/// Streams and shared subscriptions have results for the whole packet, so they are not merged.
fn is_plain(subscribe: &Subscribe) -> bool {
    subscribe
        .entries
        .iter()
        .all(|entry| !unprefixed(&entry.filter).starts_with('$') && entry.filter.len() <= FILTER_BYTES_MAX)
}

#[derive(Default)]
pub(super) struct Pipeline {
    waiting: VecDeque<Packet>,
    /// The packet ID and the number of entries of each packet that was merged into the current one.
    merged: Vec<(PacketId, usize)>,
}

impl Pipeline {
    pub(super) fn push(&mut self, packet: Packet) {
        self.waiting.push_back(packet);
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }

    /// The next packet. With `merges`, it has the entries of the following ones, while that changes no result.
    pub(super) fn pop(&mut self, merges: bool) -> Option<Packet> {
        self.merged.clear();
        let mut packet = self.waiting.pop_front()?;
        while merges
            && let (Packet::Subscribe(first), Some(Packet::Subscribe(next))) =
                (&mut packet, self.waiting.front_mut())
            && next.identifier == first.identifier
            && first.entries.len() + next.entries.len() <= ENTRIES_MAX
            && is_plain(first)
            && is_plain(next)
            && next.entries.iter().all(|new| first.entries.iter().all(|entry| entry.filter != new.filter))
        {
            self.merged.push((next.packet_id, next.entries.len()));
            first.entries.append(&mut next.entries);
            self.waiting.pop_front();
        }
        Some(packet)
    }

    /// Sends the response to the current packet, as one SUBACK for each packet that was merged.
    pub(super) fn respond(&self, response: &Packet, mut send: impl FnMut(&Packet)) {
        let (Packet::SubAck(all), false) = (response, self.merged.is_empty()) else { return send(response) };
        let first =
            (all.packet_id, all.reasons.len() - self.merged.iter().map(|(_, count)| count).sum::<usize>());
        let mut rest = all.reasons.iter().copied();
        for &(packet_id, count) in [&first].into_iter().chain(&self.merged) {
            send(&Packet::SubAck(SubAck {
                packet_id,
                reasons: rest.by_ref().take(count).collect(),
                reason_string: None,
            }));
        }
    }
}
