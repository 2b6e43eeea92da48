//! Runs one connection from its CONNACK until it is closed.

use super::error::{Failure, Response};
use super::incoming::Incoming;
use super::keep_alive::KeepAlive;
use super::login::{Accepted, Limits};
use super::replay::Replay;
use super::requests::Requests;
use super::socket::Socket;
use super::window::{MESSAGE_IDS, Sequence};
use super::{Client, overlap, store};
use std::num::NonZeroU16;
use std::pin::pin;
use std::time::{Duration, Instant};
use tidemill_codec::{DecodeError, ServerPacket};
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::bridges::BridgeMqtt;
use tidemill_core::packet::{Ack, AckKind, PacketId, ReasonCode};
use tokio::time::{MissedTickBehavior, interval};

const TICK: Duration = Duration::from_millis(200);
/// A remote broker that reads its acknowledgements cannot cause more, because it has only 65,535 packet identifiers.
const UNWRITTEN_ACKS_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Messages wait for the responses to the requests. A denied request could otherwise count against a message.
    Starting,
    Running,
    /// The messages in flight are being finished.
    Finishing,
    /// The state topic is being set to 0.
    Closing,
}

pub(super) struct Connection<'c, 'a> {
    client: &'c mut Client<'a>,
    socket: Socket,
    limits: Limits,
    requests: Requests,
    keep_alive: KeepAlive,
    incoming: Incoming<'a>,
    has_bridge_bit: bool,
    /// The end of the outbound backlog, if the request for the retained messages waits for it. Old remote values would
    /// otherwise replace the newer local ones.
    backlog_end: Option<Sequence>,
    phase: Phase,
    acks: Vec<Ack>,
    /// The acknowledgements that were added since the output buffer became full.
    unwritten_acks: usize,
}

impl<'c, 'a> Connection<'c, 'a> {
    pub(super) fn new(client: &'c mut Client<'a>, accepted: Accepted) -> Self {
        let Accepted { socket, connack, has_bridge_bit, keep_alive, limits } = accepted;
        let (session, settings, now) = (client.session, client.settings, Instant::now());
        let receive_maximum = connack.properties.receive_maximum.map_or(u16::MAX, NonZeroU16::get);
        let in_flight = settings.in_flight.unwrap_or(BridgeMqtt::IN_FLIGHT).min(receive_maximum);
        client.outgoing.window.is_v5 = limits.encoder.version().is_v5();
        client.outgoing.window.connected(in_flight, connack.session_present);

        client.second_request.connected();
        let must_wait = connack.session_present && overlap(&session.plan.mapping).is_some();
        let backlog_end =
            must_wait.then(|| client.outgoing.window.sequences().start + session.partition.unsent().messages);
        let incoming = Incoming::new(session);
        let mut connection = Self {
            client,
            socket,
            limits,
            has_bridge_bit,
            backlog_end,
            requests: Requests::default(),
            keep_alive: KeepAlive::new(keep_alive, now),
            incoming,
            phase: Phase::Starting,
            acks: Vec::new(),
            unwritten_acks: 0,
        };
        connection.subscribe(connack.session_present, now);
        connection.publish_state("1", now);
        connection
    }

    /// An interrupted SUBSCRIBE is repeated at once, so retained messages can also arrive before they are requested.
    fn subscribe(&mut self, has_session: bool, now: Instant) {
        let Client { session, state, .. } = &mut *self.client;
        self.requests.requests_retained = has_session && self.backlog_end.is_none();
        self.requests.update_subscriptions(&session.plan.mapping.from_mqtt, state, self.has_bridge_bit, now);
        self.incoming.replay = Some(Replay::new(has_session));
        store(session, state);
    }

    fn follow_retained(&mut self, now: Instant) {
        let Client { session, outgoing, .. } = &*self.client;
        let is_sent = |end: &mut Sequence| {
            *end <= outgoing.window.sequences().start || session.partition.unsent().messages == 0
        };
        if self.requests.is_idle() && self.backlog_end.take_if(is_sent).is_some() {
            self.subscribe(true, now);
        }
        self.incoming.replay.take_if(|replay| replay.has_ended(now) && self.requests.is_idle());
        let is_replaying = self.incoming.replay.is_some() || self.backlog_end.is_some();
        let Client { session, state, second_request, .. } = &mut *self.client;
        if self.requests.is_idle() && second_request.advance(is_replaying, self.incoming.is_drained()) {
            self.requests.request_retained(&session.plan.mapping.from_mqtt, state, now);
            self.incoming.replay = (!self.requests.is_idle()).then(|| Replay::new(true));
            store(session, state);
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.phase > Phase::Starting
    }

    /// Succeeds only after the session has begun to stop.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let session = self.client.session;
        let (mut stopping, mut is_stopping, mut ticks) = (pin!(session.stopping()), false, interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.step(Instant::now())?;
            if self.phase == Phase::Closing && self.requests.is_idle() {
                drop(tokio::time::timeout(self.keep_alive.timeout(), self.socket.disconnect()).await);
                return if is_stopping { Ok(()) } else { Err(Failure::Overflow) };
            }
            tokio::select! {
                () = &mut stopping, if !is_stopping => {
                    is_stopping = true;
                    self.phase = self.phase.max(Phase::Finishing);
                    self.incoming.close();
                }
                transferred = self.socket.transfer() => match transferred {
                    Ok(()) => {}
                    Err(Failure::Closed) => return Err(self.requests.unanswered().map_or(Failure::Closed, Failure::Unanswered)),
                    Err(failure) => return Err(failure),
                },
                () = self.client.outgoing.progress(self.phase == Phase::Running) => {}
                outcome = self.incoming.progress(&mut self.acks) => outcome?,
                _ = ticks.tick() => self.tick(Instant::now())?,
            }
        }
    }

    /// Handles the input and fills the output buffer.
    fn step(&mut self, now: Instant) -> Result<(), Failure> {
        if !self.client.session.host.validity.is_valid() {
            return Err(Failure::NotMember);
        }
        while let Some(packet) = self.socket.packet()? {
            self.handle(packet, now)?;
        }
        self.incoming.publish(&mut self.client.ingress);
        self.advance_phase(now);
        self.encode_control_packets()?;
        let Client { session, outgoing, state, .. } = &mut *self.client;
        if self.phase == Phase::Running {
            outgoing.send(&mut self.socket, self.limits, now);
        }
        outgoing.confirm();
        if outgoing.take_retained_end() {
            session.finish_retained();
            state.set_retained_sent(&session.plan.definition.out);
            store(session, state);
        }
        Ok(())
    }

    fn advance_phase(&mut self, now: Instant) {
        if self.phase == Phase::Starting && self.requests.allows_messages(now) {
            self.phase = Phase::Running;
            self.report();
        }
        if self.phase < Phase::Closing && self.incoming.has_ended() {
            self.phase = Phase::Finishing;
            if self.client.outgoing.is_idle() && self.requests.is_idle() {
                self.phase = Phase::Closing;
                self.publish_state("0", now);
            }
        }
    }

    fn encode_control_packets(&mut self) -> Result<(), Failure> {
        self.unwritten_acks = if self.socket.has_room() { 0 } else { self.unwritten_acks + self.acks.len() };
        if self.unwritten_acks > UNWRITTEN_ACKS_MAX {
            return Err(Failure::NotReading);
        }
        let (encoder, output) = (self.limits.encoder, &mut self.socket.output);
        self.acks.drain(..).try_for_each(|ack| encoder.encode_ack(&ack, output))?;
        Ok(self.requests.output.drain(..).try_for_each(|packet| encoder.encode(&packet, output))?)
    }

    fn handle(&mut self, packet: ServerPacket, now: Instant) -> Result<(), Failure> {
        match packet {
            ServerPacket::Publish(publish) => {
                self.client.second_request.received(publish.qos, publish.retain);
                self.incoming.receive(publish, None);
            }
            ServerPacket::InvalidPublish(head, error) => self.incoming.receive(head, Some(error)),
            ServerPacket::Ack(Ack { kind, packet_id, reason, reason_string }) => match kind {
                AckKind::PubAck if packet_id.get() <= MESSAGE_IDS => {
                    self.client.outgoing.acknowledge(packet_id, &Response(reason, reason_string), now);
                }
                AckKind::PubAck => self.answer_request(packet_id, Response(reason, reason_string)),
                // An earlier client of the session can have left QoS 2 exchanges incomplete.
                AckKind::PubRec => self.acks.push(Ack::new(AckKind::PubRel, packet_id, ReasonCode::SUCCESS)),
                AckKind::PubRel => self.acks.push(Ack::new(AckKind::PubComp, packet_id, ReasonCode::SUCCESS)),
                AckKind::PubComp => {}
            },
            ServerPacket::SubAck(ack) => {
                self.incoming.replay.iter_mut().for_each(|replay| replay.subscribed(now));
                let reason = ack.reasons.first().copied().unwrap_or(ReasonCode::SUCCESS);
                self.answer_request(ack.packet_id, Response(reason, ack.reason_string));
            }
            ServerPacket::PingResp => self.keep_alive.record_response(now),
            ServerPacket::Disconnect(packet) => {
                return Err(Failure::Disconnected(Response(packet.reason, packet.reason_string)));
            }
            ServerPacket::ConnAck(_) => return Err(DecodeError::Protocol("second CONNACK").into()),
        }
        Ok(())
    }

    fn answer_request(&mut self, id: PacketId, response: Response) {
        self.requests.acknowledge(id, response, &mut self.client.state);
        if self.requests.is_idle() {
            self.client.second_request.answered();
        }
        store(self.client.session, &self.client.state);
    }

    fn publish_state(&mut self, value: &'static str, now: Instant) {
        if let Some(topic) = &self.client.settings.state_topic {
            self.requests.publish_state(topic, value, self.limits, now);
        }
    }

    fn tick(&mut self, now: Instant) -> Result<(), Failure> {
        if self.socket.take_progress() {
            self.keep_alive.record_progress();
        }
        if self.keep_alive.is_overdue(now - self.client.outgoing.window.stalled_for(now), now) {
            return Err(Failure::Timeout("PUBACK"));
        }
        if self.requests.waiting_since().is_some_and(|since| self.keep_alive.is_overdue(since, now)) {
            return Err(Failure::Timeout("the acknowledgement of a subscription or of stateTopic"));
        }
        if self.phase == Phase::Running {
            self.report();
            self.follow_retained(now);
        }
        if self.keep_alive.tick(now)? {
            self.requests.ping(now);
        }
        Ok(())
    }

    fn report(&mut self) {
        let Client { session, outgoing, .. } = &*self.client;
        match outgoing.window.error().or_else(|| self.requests.error()).or(self.incoming.error()) {
            Some(reason) => session.status.fail(reason),
            None => session.status.set_state(BridgeState::Running),
        }
    }
}
