//! Checks and acknowledges the packets that a subscriber receives.

use crate::pair::Plan;
use crate::wire::{Arrival, RawPacket, kind, put_ack};
use anyhow::{Result, bail, ensure};
use bytes::{Buf, BytesMut};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Subscriber {
    /// The packet IDs of the QoS 2 messages that wait for PUBREL.
    pub(crate) unreleased: BTreeSet<u16>,
}

impl Subscriber {
    /// Returns the sequence number and the creation time of a message that an application would see.
    pub(crate) fn handle(
        &mut self,
        plan: &Plan,
        mut packet: RawPacket,
        output: &mut BytesMut,
    ) -> Result<Option<(u64, u64)>> {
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
        let Arrival { topic, qos, packet_id, mut payload, .. } = Arrival::parse(packet, false)?;
        ensure!(
            topic == plan.topic && qos == plan.qos && payload.len() == plan.payload_bytes,
            "the subscriber of {:?} received a message with another topic, QoS or size",
            plan.topic
        );
        if qos > 0 {
            put_ack(output, if qos == 1 { 0x40 } else { 0x50 }, packet_id);
        }
        let is_new = qos < 2 || self.unreleased.insert(packet_id);
        Ok(is_new.then(|| (payload.get_u64(), payload.get_u64())))
    }
}
