//! Merges the pipelined SUBSCRIBE packets of a persistent session, so that they share one commit.

use crate::connection::Connection;
use crate::mailbox::WriteBatch;
use std::collections::VecDeque;
use tidemill_core::packet::{Packet, SubAck, Subscribe};
use tidemill_core::tenant::unprefixed;

const ENTRIES_MAX: usize = 256;
const FILTER_BYTES_MAX: usize = 1_024;

/// Streams and shared subscriptions have results for the whole packet, so they are not merged.
fn is_plain(subscribe: &Subscribe) -> bool {
    subscribe
        .entries
        .iter()
        .all(|entry| !unprefixed(&entry.filter).starts_with('$') && entry.filter.len() <= FILTER_BYTES_MAX)
}

impl Connection {
    /// Moves the entries of the next packets into `first`, while that changes no result.
    pub(super) fn merge_subscribes(&mut self, first: &mut Subscribe, waiting: &mut VecDeque<Packet>) {
        while let Some(Packet::Subscribe(next)) = waiting.front_mut()
            && self.registered.is_persistent()
            && next.identifier == first.identifier
            && first.entries.len() + next.entries.len() <= ENTRIES_MAX
            && is_plain(first)
            && is_plain(next)
            && next.entries.iter().all(|new| first.entries.iter().all(|entry| entry.filter != new.filter))
        {
            self.rare.to_mut().merged.push((next.packet_id, next.entries.len()));
            first.entries.append(&mut next.entries);
            waiting.pop_front();
        }
    }

    /// Sends an UNSUBACK, or one SUBACK for each merged packet.
    pub(super) fn send_answer(&mut self, answer: &Packet, batch: &mut WriteBatch) {
        let (Packet::SubAck(all), false) = (answer, self.rare.merged.is_empty()) else {
            return self.mailbox.send(answer, batch);
        };
        let merged = std::mem::take(&mut self.rare.to_mut().merged);
        let first = (all.packet_id, all.reasons.len() - merged.iter().map(|(_, count)| count).sum::<usize>());
        let mut rest = all.reasons.iter().copied();
        for (packet_id, count) in [first].into_iter().chain(merged) {
            let reasons = rest.by_ref().take(count).collect();
            self.mailbox.send(&Packet::SubAck(SubAck { packet_id, reasons, reason_string: None }), batch);
        }
    }
}
