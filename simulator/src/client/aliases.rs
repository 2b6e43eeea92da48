//! The topic aliases of one connection, in both directions.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};
use std::collections::BTreeMap;
use tidemill_load::wire::{self, Arrival, Publish, RawPacket};

/// There are more topics than this, so both sides reassign aliases.
pub(super) const ALIASES_MAX: u16 = 2;
const TOPIC_ALIAS: u8 = 0x23;
const USER_PROPERTY: u8 = 0x26;

#[derive(Default)]
pub(super) struct Aliases {
    incoming: BTreeMap<u16, String>,
    outgoing: BTreeMap<u16, String>,
}

impl Aliases {
    /// Writes a PUBLISH of MQTT 5.0 without its payload.
    pub(super) fn put_publish(&mut self, output: &mut BytesMut, publish: Publish<'_>, payload_bytes: usize) {
        let alias = 1 + publish.topic.bytes().map(u16::from).sum::<u16>() % ALIASES_MAX;
        let is_known =
            self.outgoing.insert(alias, publish.topic.to_owned()).is_some_and(|old| old == publish.topic);
        let topic = if is_known { "" } else { publish.topic };
        wire::put_publish(output, Publish { topic, ..publish }, false, 4 + payload_bytes);
        output.put_slice(&[3, TOPIC_ALIAS]);
        output.put_u16(alias);
    }

    /// Parses a PUBLISH of MQTT 5.0.
    pub(super) fn parse_publish(&mut self, packet: RawPacket) -> Result<Arrival> {
        let mut arrival = Arrival::parse(packet, false)?;
        let length = wire::take_length(&mut arrival.payload)?;
        let Some(alias) = find_alias(take(&mut arrival.payload, length)?)? else { return Ok(arrival) };
        ensure!((1..=ALIASES_MAX).contains(&alias), "topic alias {alias} is out of range");
        if arrival.topic.is_empty() {
            arrival.topic = self.incoming.get(&alias).context("a topic alias is undefined")?.clone();
        } else {
            self.incoming.insert(alias, arrival.topic.clone());
        }
        Ok(arrival)
    }
}

fn take(bytes: &mut BytesMut, length: usize) -> Result<BytesMut> {
    ensure!(length <= bytes.len(), "a property is longer than its packet");
    Ok(bytes.split_to(length))
}

/// The messages of a stream also have user properties.
fn find_alias(mut properties: BytesMut) -> Result<Option<u16>> {
    while let Ok(property) = properties.try_get_u8() {
        match property {
            TOPIC_ALIAS => return Ok(Some(properties.try_get_u16()?)),
            USER_PROPERTY => {
                for _ in ["name", "value"] {
                    let length = properties.try_get_u16()?;
                    take(&mut properties, length.into())?;
                }
            }
            _ => bail!("a PUBLISH has the unexpected property {property:#x}"),
        }
    }
    Ok(None)
}
