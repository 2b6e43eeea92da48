//! The reconnecting client. It keeps its session state, and moves to the next broker when it loses its connection.

#[cfg(test)]
mod tests;

use super::auditor::{Arrived, Violation};
use super::plan::{Behaviour, Breaks, Event, Kind, Pace, Profile};
use super::receiver::{Received, Receiver};
use super::report::Disconnect;
use super::sender::{Again, Message, Outcome, Sender};
use super::stream::{self, Stream};
use super::world::{Phase, Stage, World};
use crate::connection::Connection;
use crate::wire::{Arrival, Connect, PINGREQ, RawPacket, kind, put_subscribe};
use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

/// Longer than a broker waits for the owner of a session.
const CONNECT_LIMIT: Duration = Duration::from_secs(12);
/// The Session Expiry Interval of one hour.
const SESSION_EXPIRY: [u8; 5] = [0x11, 0, 0, 0x0E, 0x10];
const RECEIVE_MAXIMUM: u8 = 0x21;
const PINGS_PER_SILENCE: u32 = 5;

pub(super) struct Client {
    world: Arc<World>,
    /// Its position in the plan.
    index: usize,
    profile: Profile,
    /// The broker of the current connection or attempt.
    broker: usize,
    /// A CONNACK has arrived, so the broker must have the persistent session from then on.
    has_session: bool,
    offline_since: Option<Instant>,
    last_packet: Instant,
    /// Received on this connection.
    packets: u32,
    sender: Sender,
    /// Messages on all streams, which the publisher uses in turn.
    published: u64,
    /// The round, and the messages that were published before it.
    round: (u32, u64),
    next_publish: Instant,
    /// The last message was rejected, and must be sent again.
    is_rejected: bool,
    receiver: Receiver,
    /// Positions in the profile of the subscriptions that were requested on this connection.
    asked: BTreeSet<usize>,
    granted: BTreeSet<usize>,
}

impl Client {
    pub(super) fn new(world: Arc<World>, index: usize) -> Self {
        let profile = world.plan.clients[index].clone();
        Self {
            broker: profile.home % world.endpoints.len(),
            world,
            index,
            profile,
            has_session: false,
            offline_since: None,
            last_packet: Instant::now(),
            packets: 0,
            sender: Sender::default(),
            published: 0,
            round: (0, 0),
            next_publish: Instant::now(),
            is_rejected: false,
            receiver: Receiver::default(),
            asked: BTreeSet::new(),
            granted: BTreeSet::new(),
        }
    }

    /// Runs until its task is aborted.
    pub(super) async fn run(mut self) {
        // Thousands of clients must not connect at the same time.
        sleep(Duration::from_millis(self.index as u64)).await;
        let (mut phase, mut silent) = (self.world.phase.subscribe(), None);
        loop {
            drop(phase.wait_for(|now| self.behaviour(*now) != Behaviour::Offline).await);
            let next_attempt = Instant::now() + self.world.plan.retry_interval;
            let ended = match timeout(CONNECT_LIMIT, self.connect()).await.context("no CONNACK").flatten() {
                Ok(connection) => {
                    let ended = self.serve(connection).await;
                    silent = self.is_silent().then_some(self.broker);
                    self.end_connection(ended.as_ref().err());
                    ended
                }
                Err(error) => {
                    self.world.journal.lock().failed_connects += 1;
                    Err(error)
                }
            };
            if let Err(error) = ended {
                self.world.journal.lock().errors.insert(self.profile.id.clone(), format!("{error:#}"));
                sleep_until(next_attempt).await;
            }
            if self.has_session || !self.world.plan.measures_outages {
                let (brokers, avoided) = (self.world.endpoints.len(), [silent, phase.borrow().frozen]);
                let mut others = (1..=brokers).map(|step| (self.broker + step) % brokers);
                self.broker = others.find(|next| !avoided.contains(&Some(*next))).unwrap_or(self.broker);
            }
        }
    }

    async fn connect(&mut self) -> Result<Connection> {
        let Profile { level, is_persistent, receive_maximum, ref id, .. } = self.profile;
        let mut properties = if is_persistent { SESSION_EXPIRY.to_vec() } else { Vec::new() };
        if let Some(maximum) = receive_maximum {
            properties.put_u8(RECEIVE_MAXIMUM);
            properties.put_u16(maximum);
        }
        let hello = Connect { properties: &properties, ..Connect::new(level, id, self.starts_clean()) };
        let (mut connection, is_present) =
            Connection::open_as(&self.world.endpoints[self.broker], hello).await?;
        self.begin_connection(is_present, &mut connection.output);
        Ok(connection)
    }

    fn starts_clean(&self) -> bool {
        !self.profile.is_persistent || (self.world.plan.measures_outages && !self.has_session)
    }

    /// Handles the CONNACK, and sends the unacknowledged messages again.
    fn begin_connection(&mut self, is_present: bool, output: &mut BytesMut) {
        let (client, is_clean) = (self.profile.id.clone(), self.starts_clean());
        if is_clean && is_present {
            self.world.record_violation(Violation::SessionFromNowhere { client });
        } else if !is_clean && self.has_session && !is_present {
            self.world.record_violation(Violation::SessionLost { client });
        }
        (self.has_session, self.packets, self.last_packet) = (true, 0, Instant::now());
        self.asked.clear();
        self.receiver.begin(is_present);
        self.sender.resume(if is_present { Again::Yes } else { Again::No }, self.is_v5(), output);
        let mut journal = self.world.journal.lock();
        journal.offline.extend(self.offline_since.take().map(|since| since.elapsed()));
        journal.clients[self.index].has_started |= self.profile.subscriptions.is_empty();
        self.world.count(Event::Connected);
    }

    /// `error` is `None` if the client has closed the connection as planned.
    fn end_connection(&mut self, error: Option<&anyhow::Error>) {
        let (mut journal, kind) = (self.world.journal.lock(), self.profile.kind());
        journal.withheld += self.receiver.take_withheld();
        // A clean session may miss messages only if its connection is closed.
        if matches!(kind, Kind::CleanQos1 | Kind::CleanQos0) {
            journal.auditor.record_session_ended(self.profile.number);
            self.granted.clear();
        }
        if let Some(error) = error {
            let (home, broker) = (self.profile.home, self.broker);
            journal.disconnects.push(Disconnect { home, broker, kind, cause: format!("{error:#}") });
            self.offline_since = Some(Instant::now());
        }
    }

    /// Returns without an error when the plan breaks the connection.
    async fn serve(&mut self, mut connection: Connection) -> Result<()> {
        let (mut phase, silence_max) = (self.world.phase.subscribe(), self.world.plan.silence_max);
        let mut pings = interval(silence_max.unwrap_or(CONNECT_LIMIT) / PINGS_PER_SILENCE);
        let begun = phase.borrow().round;
        loop {
            // The first packets may have arrived together with the CONNACK.
            while let Some(packet) = connection.input.next_packet() {
                self.handle_packet(packet, &mut connection.output)?;
            }
            let now = *phase.borrow_and_update();
            if self.must_leave(now, begun) {
                return Ok(());
            }
            self.put_subscribes(now.round, &mut connection.output);
            let is_pausing = self.put_messages(now, &mut connection.output);
            self.receiver.put_acks(self.behaviour(now), self.profile.receive_maximum, &mut connection.output);
            connection.flush().await?;
            tokio::select! {
                biased;
                read = connection.read_some() => read?,
                changed = phase.changed() => changed?,
                _ = pings.tick(), if silence_max.is_some() => {
                    ensure!(!self.is_silent(), "no packet for {:.0?}", self.last_packet.elapsed());
                    connection.output.put_slice(&PINGREQ);
                }
                () = sleep_until(self.next_publish), if is_pausing => {}
            }
        }
    }

    /// `begun` is the round in which the connection was opened.
    fn must_leave(&self, now: Phase, begun: u32) -> bool {
        let is_broken = match self.world.plan.breaks {
            Breaks::Never => false,
            Breaks::EachRound => now.round != begun,
            Breaks::AwayFromHome { every } => {
                now.round.is_multiple_of(every)
                    && self.broker != self.profile.home % self.world.endpoints.len()
            }
        };
        let behaviour = self.behaviour(now);
        let is_flaky = matches!(behaviour, Behaviour::Flaky(packets) if self.packets >= packets);
        is_broken || is_flaky || behaviour == Behaviour::Offline || now.frozen == Some(self.broker)
    }

    fn behaviour(&self, now: Phase) -> Behaviour {
        match now.stage {
            Stage::Running => self.world.plan.behaviour(&self.profile, now.round),
            Stage::Starting | Stage::Draining => Behaviour::Prompt,
        }
    }

    fn is_silent(&self) -> bool {
        self.world.plan.silence_max.is_some_and(|limit| self.last_packet.elapsed() >= limit)
    }

    fn is_v5(&self) -> bool {
        self.profile.level == 5
    }

    /// Writes as many new messages as the window and the pace allow. Returns whether the next one waits for its time.
    fn put_messages(&mut self, now: Phase, output: &mut BytesMut) -> bool {
        let (plan, streams) = (&self.world.plan, &self.profile.streams);
        if streams.is_empty() {
            return false;
        }
        let pause = if let Pace::Every(pause) = plan.pace { pause } else { Duration::ZERO };
        if now.round != self.round.0 {
            self.round = (now.round, self.published);
            // The publishers take turns.
            self.next_publish = Instant::now() + pause * (self.profile.number % 10) / 10;
        }
        let goal = match plan.pace {
            Pace::Rounds(_) => self.round.1 + plan.quota(self.profile.number, now.round),
            Pace::Every(_) if now.stage == Stage::Running => u64::MAX,
            Pace::Every(_) => self.published + u64::from(self.is_rejected),
        };
        while self.published < goal && self.sender.len() < self.profile.window {
            if Instant::now() < self.next_publish {
                return true;
            }
            let count = streams.len() as u64;
            let (stream, sequence) = (streams[(self.published % count) as usize], self.published / count);
            (self.published, self.is_rejected) = (self.published + 1, false);
            self.next_publish = Instant::now() + pause;
            self.world.journal.lock().auditor.record_sent(stream, sequence);
            let message = Message { stream, sequence, filling_bytes: plan.filling_bytes(stream, sequence) };
            self.sender.publish(message, self.profile.level == 5, output);
        }
        if self.published >= goal && self.sender.len() == 0 {
            self.world.journal.lock().clients[self.index].finished_round = Some(now.round);
        }
        false
    }

    /// Requests the subscriptions that are due in `round`. The packet ID is the position in the profile, from 1.
    fn put_subscribes(&mut self, round: u32, output: &mut BytesMut) {
        for (position, wanted) in self.profile.subscriptions.iter().enumerate() {
            if wanted.round > round || self.granted.contains(&position) || !self.asked.insert(position) {
                continue;
            }
            let (subscriber, qos) = self.profile.audited_as(wanted.publisher);
            self.world.journal.lock().auditor.record_asked(subscriber, qos, wanted.publisher);
            put_subscribe(output, self.is_v5(), position as u16 + 1, &[(&wanted.filter(), self.profile.qos)]);
        }
    }

    fn handle_packet(&mut self, mut packet: RawPacket, output: &mut BytesMut) -> Result<()> {
        (self.packets, self.last_packet) = (self.packets + 1, Instant::now());
        match packet.kind() {
            kind::PINGRESP => {}
            kind::PUBLISH => self.handle_publish(&Arrival::parse(packet, self.is_v5())?),
            kind::PUBREL => self.receiver.handle_pubrel(packet.body.try_get_u16()?),
            kind::SUBACK => self.handle_suback(packet.body.try_get_u16()?, packet.body.last().copied())?,
            kind::DISCONNECT => bail!("DISCONNECT {:#x}", packet.body.first().unwrap_or(&0)),
            other => {
                let packet_id = packet.body.try_get_u16()?;
                self.handle_acknowledgement(
                    other,
                    packet_id,
                    packet.body.first().copied().unwrap_or(0),
                    output,
                );
            }
        }
        Ok(())
    }

    fn handle_acknowledgement(&mut self, kind: u8, packet_id: u16, reason: u8, output: &mut BytesMut) {
        let outcome = match kind {
            kind::PUBACK => self.sender.handle_puback(packet_id),
            kind::PUBREC => self.sender.handle_pubrec(packet_id, output),
            kind::PUBCOMP => self.sender.handle_pubcomp(packet_id),
            _ => Outcome::Unexpected,
        };
        // The reason 0x10 means that nobody is subscribed. In PUBCOMP, 0x92 means that the broker knows no such exchange.
        let is_rejected = reason >= 0x80 && kind != kind::PUBCOMP;
        match outcome {
            Outcome::Acknowledged(Message { stream, sequence, .. }) if !is_rejected => {
                let mut journal = self.world.journal.lock();
                journal.auditor.record_acknowledged(stream, sequence);
                journal.clients[self.index].record(stream, sequence);
                journal.acknowledged_by[self.broker] += 1;
                self.world.count(Event::Acknowledged);
            }
            Outcome::Known if !is_rejected => self.world.count(Event::Acknowledged),
            // Such a publisher has a window of one message.
            Outcome::Acknowledged(_) if self.world.plan.measures_outages => {
                (self.published, self.is_rejected) = (self.published - 1, true);
            }
            Outcome::Acknowledged(_) | Outcome::Known | Outcome::Unexpected => {
                let what = format!("packet of type {kind}, id {packet_id}, reason {reason:#x}: {outcome:?}");
                self.world.record_violation(Violation::WrongAcknowledgement {
                    client: self.profile.id.clone(),
                    what,
                });
            }
        }
    }

    fn handle_suback(&mut self, packet_id: u16, granted: Option<u8>) -> Result<()> {
        let position = usize::from(packet_id).wrapping_sub(1);
        ensure!(self.asked.contains(&position), "a SUBACK that was not asked for");
        let publisher = self.profile.subscriptions[position].publisher;
        let (subscriber, qos) = self.profile.audited_as(publisher);
        ensure!(granted == Some(qos), "SUBACK says {granted:?}");
        self.granted.insert(position);
        let mut journal = self.world.journal.lock();
        journal.auditor.record_subscribed(subscriber, publisher);
        journal.clients[self.index].has_started |= self.granted.len() == self.profile.subscriptions.len();
        self.world.count(Event::Subscribed);
        Ok(())
    }

    fn handle_publish(&mut self, arrival: &Arrival) {
        self.world.count(Event::Delivered);
        let (subscriber, packet_id) = (self.profile.number, arrival.packet_id);
        let read = Stream::parse(&arrival.topic)
            .and_then(|stream| Ok((stream, stream::sequence(&arrival.payload)?)));
        let (stream, sequence) = match read {
            Ok(read) => read,
            Err(error) => {
                let what = format!("{}: {error:#}", arrival.topic);
                return self.world.record_violation(Violation::Damaged { subscriber, what });
            }
        };
        let mut journal = self.world.journal.lock();
        journal.clients[self.index].record(stream, sequence);
        let auditor = &mut journal.auditor;
        match self.receiver.handle_publish(arrival, stream, sequence) {
            Received::New if arrival.retain => auditor.record_retained(subscriber, stream, sequence),
            Received::New => {
                let (subscriber, _) = self.profile.audited_as(stream.publisher);
                auditor.record_arrived(Arrived { subscriber, stream, sequence, qos: arrival.qos });
            }
            Received::Repeat => {}
            Received::RepeatWithoutDup => {
                auditor.record_violation(Violation::NotMarkedDup { subscriber, packet_id });
            }
            Received::PacketIdTaken => {
                auditor.record_violation(Violation::PacketIdTaken { subscriber, packet_id });
            }
        }
        let outstanding = self.receiver.outstanding();
        if let Some(maximum) = self.profile.receive_maximum.filter(|maximum| outstanding > (*maximum).into())
        {
            auditor.record_violation(Violation::BeyondReceiveMaximum { subscriber, outstanding, maximum });
        }
    }
}
