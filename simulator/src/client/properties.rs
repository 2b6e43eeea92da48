//! PUBLISH and SUBSCRIBE packets with the properties of MQTT 5.0.

use crate::history::Properties;
use anyhow::{Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};
use tidemill_load::wire::{self, Arrival, Publish, RawPacket};

const MESSAGE_EXPIRY: u8 = 0x02;
const SUBSCRIPTION_IDENTIFIER: u8 = 0x0B;
const TOPIC_ALIAS: u8 = 0x23;
const USER_PROPERTY: u8 = 0x26;
const SUBSCRIBE: u8 = 0x82;

impl Properties {
    /// Writes a PUBLISH without its payload.
    pub(super) fn put_publish(&self, output: &mut BytesMut, publish: Publish<'_>, payload_bytes: usize) {
        let mut list = BytesMut::new();
        if let Some(alias) = self.alias {
            list.put_u8(TOPIC_ALIAS);
            list.put_u16(alias);
        }
        if let Some(seconds) = self.expiry_secs {
            list.put_u8(MESSAGE_EXPIRY);
            list.put_u32(seconds);
        }
        let list = with_length(&list);
        wire::put_publish(output, publish, false, list.len() + payload_bytes);
        output.put_slice(&list);
    }

    pub(super) fn parse_publish(packet: RawPacket) -> Result<(Arrival, Self)> {
        let (mut arrival, mut properties) = (Arrival::parse(packet, false)?, Self::default());
        let length = wire::take_length(&mut arrival.payload)?;
        let mut list = take(&mut arrival.payload, length)?;
        while let Ok(property) = list.try_get_u8() {
            match property {
                TOPIC_ALIAS => properties.alias = Some(list.try_get_u16()?),
                MESSAGE_EXPIRY => properties.expiry_secs = Some(list.try_get_u32()?),
                SUBSCRIPTION_IDENTIFIER => properties.identifiers.push(wire::take_length(&mut list)?),
                // The messages of a stream have user properties.
                USER_PROPERTY => {
                    for _ in ["name", "value"] {
                        let length = list.try_get_u16()?;
                        take(&mut list, length.into())?;
                    }
                }
                _ => bail!("a PUBLISH has the unexpected property {property:#x}"),
            }
        }
        Ok((arrival, properties))
    }
}

/// Writes a SUBSCRIBE with a Subscription Identifier.
pub(super) fn put_subscribe(
    output: &mut BytesMut,
    packet_id: u16,
    filter: &str,
    options: u8,
    identifier: usize,
) {
    let (mut list, mut body) = (BytesMut::new(), BytesMut::new());
    list.put_u8(SUBSCRIPTION_IDENTIFIER);
    wire::put_length(&mut list, identifier);
    body.put_u16(packet_id);
    body.put_slice(&with_length(&list));
    wire::put_text(&mut body, filter);
    body.put_u8(options);
    output.put_u8(SUBSCRIBE);
    output.put_slice(&with_length(&body));
}

fn with_length(bytes: &[u8]) -> BytesMut {
    let mut output = BytesMut::new();
    wire::put_length(&mut output, bytes.len());
    output.put_slice(bytes);
    output
}

fn take(bytes: &mut BytesMut, length: usize) -> Result<BytesMut> {
    ensure!(length <= bytes.len(), "a property is longer than its packet");
    Ok(bytes.split_to(length))
}
