//! The messages of a publisher until they are acknowledged.

use crate::link::OUTPUT_BYTES_MAX;
use crate::messages::{Messages, Stamp};
use crate::wire::{Publish, RawPacket, kind, put_ack, put_publish};
use anyhow::{Result, bail};
use bytes::{Buf, BufMut, BytesMut};
use std::collections::VecDeque;

/// Fewer than there are packet IDs.
pub(crate) const PENDING_MAX: u64 = 60_000;

/// Each counter is the sequence number of the first message that has not reached the stage.
#[derive(Default)]
pub(crate) struct Publisher {
    /// PUBACK or PUBCOMP has arrived. At QoS 0, the message is written.
    pub(crate) completed: u64,
    /// PUBREC has arrived.
    released: u64,
    /// Written to the current connection.
    written: u64,
    /// Written to an earlier connection.
    written_before: u64,
    /// The creation times of the messages from `completed` on.
    pending: VecDeque<u64>,
}

impl Publisher {
    pub(crate) fn created(&self) -> u64 {
        self.completed + self.pending.len() as u64
    }

    pub(crate) fn create(&mut self, now_micros: u64) {
        self.pending.push_back(now_micros);
    }

    /// The creation time of the oldest message in flight.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.pending.front().copied()
    }

    /// Repeats all pending exchanges on a new connection.
    pub(crate) fn rewind(&mut self) {
        self.written_before = self.written_before.max(self.written);
        self.written = self.completed;
    }

    pub(crate) fn write(&mut self, messages: &Messages, output: &mut BytesMut) {
        let Messages { ref topics, qos, payload_bytes, source, fill, .. } = *messages;
        while self.written < self.created() && output.len() < OUTPUT_BYTES_MAX {
            let (sequence, packet_id) = (self.written, packet_id(self.written));
            self.written += 1;
            if sequence < self.released {
                put_ack(output, 0x62, packet_id);
                continue;
            }
            let dup = sequence < self.written_before;
            let topic = &topics[sequence as usize % topics.len()];
            put_publish(output, Publish { topic, qos, retain: false, dup, packet_id }, false, payload_bytes);
            let (start, created) = (output.len(), self.pending[(sequence - self.completed) as usize]);
            output.put_bytes(b'x', payload_bytes);
            fill(Stamp { source, sequence, created }, &mut output[start..]);
            if qos == 0 {
                self.complete();
            }
        }
    }

    /// Returns the creation time of the message that the packet completes.
    pub(crate) fn handle(&mut self, mut packet: RawPacket, output: &mut BytesMut) -> Result<Option<u64>> {
        let id = packet.body.try_get_u16().ok();
        let is_for = |sequence| sequence < self.written && id == Some(packet_id(sequence));
        match packet.kind() {
            kind::PINGRESP => {}
            kind::PUBACK | kind::PUBCOMP if is_for(self.completed) => return Ok(self.complete()),
            kind::PUBREC if is_for(self.released) => {
                put_ack(output, 0x62, packet_id(self.released));
                self.released += 1;
            }
            other => {
                bail!("a publisher received a packet of type {other} that is unexpected or out of order")
            }
        }
        Ok(None)
    }

    fn complete(&mut self) -> Option<u64> {
        self.completed += 1;
        self.pending.pop_front()
    }
}

fn packet_id(sequence: u64) -> u16 {
    (sequence % 65_535) as u16 + 1
}
