//! Acknowledges the packets that a subscriber receives.

use crate::wire::{Arrival, RawPacket, kind, put_ack};
use anyhow::{Result, bail};
use bytes::{Buf, BytesMut};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Subscriber {
    /// The packet IDs of the QoS 2 messages that wait for PUBREL.
    pub(crate) unreleased: BTreeSet<u16>,
}

impl Subscriber {
    /// Returns the message that an application would see.
    pub(crate) fn handle(&mut self, mut packet: RawPacket, output: &mut BytesMut) -> Result<Option<Arrival>> {
        match packet.kind() {
            kind::PUBLISH => {}
            kind::PINGRESP => return Ok(None),
            kind::PUBREL => {
                let packet_id = packet.body.try_get_u16()?;
                self.unreleased.remove(&packet_id);
                put_ack(output, 0x70, packet_id);
                return Ok(None);
            }
            other => bail!("a subscriber received an unexpected packet of type {other}"),
        }
        let arrival @ Arrival { qos, packet_id, .. } = Arrival::parse(packet, false)?;
        if qos > 0 {
            put_ack(output, if qos == 1 { 0x40 } else { 0x50 }, packet_id);
        }
        let is_new = qos < 2 || self.unreleased.insert(packet_id);
        Ok(is_new.then_some(arrival))
    }
}
