//! Handles the packets from the broker.

use super::{Client, Link, WILL_PREFIX};
use crate::history::{Content, Delivery, Ending, Properties};
use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BytesMut};
use tidemill_load::wire::{self, Arrival, RawPacket, kind};
use tidemill_simulated_system::now;
use tokio::time::Instant;

const PUBREL: u8 = 0x62;
const FIRST_ERROR: u8 = 0x80;

impl Client {
    pub(super) fn handle_packets(&mut self) {
        while let Some(link) = &mut self.link
            && let Some(packet) = link.input.next_packet()
        {
            link.last_received = Instant::now();
            let id = link.id;
            if let Err(error) = self.handle(packet) {
                self.recorder.history().protocol_errors.push((id, error.to_string()));
            }
        }
    }

    fn link(&mut self) -> &mut Link {
        self.link.as_mut().expect("a packet has a connection")
    }

    fn handle(&mut self, packet: RawPacket) -> Result<()> {
        let kind = packet.kind();
        ensure!(self.is_accepted() != (kind == kind::CONNACK), "CONNACK is not exactly the first packet");
        if kind == kind::PUBLISH {
            if !self.is_v5() {
                return self.handle_publish(&Arrival::parse(packet, false)?, None);
            }
            let (mut arrival, properties) = Properties::parse_publish(packet)?;
            if let Some(alias) = properties.alias {
                let aliases = self.link().aliases.as_mut().context("CONNECT did not allow topic aliases")?;
                aliases.resolve(alias, &mut arrival.topic)?;
            }
            return self.handle_publish(&arrival, Some(properties));
        }
        let mut body = packet.body;
        match kind {
            kind::CONNACK => self.handle_connack(body.try_get_u8()? == 1, body.try_get_u8()?),
            kind::PUBACK | kind::PUBREC | kind::PUBCOMP => self.handle_acknowledgment(kind, body)?,
            kind::PUBREL => {
                let packet_id = body.try_get_u16()?;
                self.unreleased.remove(&packet_id);
                wire::put_ack(&mut self.link().output, kind::PUBCOMP << 4, packet_id);
            }
            kind::SUBACK | kind::UNSUBACK => {
                let change = self
                    .link()
                    .changes
                    .remove(&body.try_get_u16()?)
                    .context("a response without a request")?;
                self.recorder.history().changes[change].response = Some((now(), body.last().copied()));
            }
            kind::DISCONNECT => self.end(Ending::ByBroker(body.first().copied())),
            kind::PINGRESP => {
                let link = self.link();
                let (id, sent) = (link.id, link.pings.pop_front().context("a PINGRESP without a request")?);
                self.recorder.history().connections[id].last_alive = sent;
            }
            _ => bail!("a packet of type {kind}"),
        }
        Ok(())
    }

    fn handle_connack(&mut self, has_session: bool, code: u8) {
        if code != 0 {
            return self.end(Ending::ByBroker(Some(code)));
        }
        let link = self.link();
        link.is_accepted = true;
        let id = link.id;
        self.recorder.history().connections[id].accepted = Some((now(), has_session));
        // MQTT 3.1 has no Session Present flag.
        if !has_session && (self.settings.level > 3 || !self.settings.is_persistent) {
            self.unreleased.clear();
        }
        for outgoing in self.outgoing.clone() {
            if outgoing.has_pubrec {
                wire::put_ack(&mut self.link().output, PUBREL, outgoing.packet_id);
            } else if self.recorder.history().messages[outgoing.message].connection != id {
                self.put_publish(outgoing, true);
            }
        }
    }

    fn handle_acknowledgment(&mut self, kind: u8, mut body: BytesMut) -> Result<()> {
        let packet_id = body.try_get_u16()?;
        let is_success = body.first().is_none_or(|code| *code < FIRST_ERROR);
        let index = self.outgoing.iter().position(|outgoing| outgoing.packet_id == packet_id);
        let index =
            index.with_context(|| format!("an acknowledgment of the unused packet ID {packet_id}"))?;
        if kind != kind::PUBCOMP {
            ensure!(is_success, "a publish is rejected with {:#x}", body[0]);
            self.recorder.history().messages[self.outgoing[index].message].acknowledged.get_or_insert(now());
        }
        if kind == kind::PUBREC {
            self.outgoing[index].has_pubrec = true;
            wire::put_ack(&mut self.link().output, PUBREL, packet_id);
        } else {
            self.outgoing.remove(index);
        }
        Ok(())
    }

    fn handle_publish(&mut self, arrival: &Arrival, properties: Option<Properties>) -> Result<()> {
        let &Arrival { qos, retain, packet_id, .. } = arrival;
        if qos > 0 {
            let kind = if qos == 1 { kind::PUBACK } else { kind::PUBREC };
            let time = Instant::now() + self.settings.ack_delay;
            self.link().acknowledgments.push_back((time, kind, packet_id));
        }
        let content = if let Some(connection) = arrival.topic.strip_prefix(WILL_PREFIX) {
            Content::Will(connection.parse()?)
        } else {
            let id: usize = std::str::from_utf8(&arrival.payload)?.trim().parse()?;
            let topic = self.recorder.history().messages.get(id).map(|message| message.topic);
            ensure!(topic == Some(&arrival.topic), "message {id} has the topic {}", arrival.topic);
            Content::Message(id)
        };
        // A CONNECT without CONNACK can have started a new session, which uses the packet ID for another message.
        if qos == 2
            && let Some(previous) = self.unreleased.insert(packet_id, content)
            && (previous == content || !self.settings.ends_sessions)
        {
            return Ok(());
        }
        let connection = self.link().id;
        let delivery = Delivery { connection, content, qos, retain, properties, time: now() };
        self.recorder.history().deliveries.push(delivery);
        Ok(())
    }
}
