//! One publisher and one subscriber of its topic, MQTT 3.1.1: with a bounded number of messages in flight, or at a
//! fixed rate.

use crate::connection::{Connection, PATIENCE};
use crate::mosquitto::Endpoint;
use crate::wire::{Publish, RawPacket, kind, put_ack, put_publish};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior};

/// Sequence number and time stamp.
const PAYLOAD_BYTES_MIN: usize = 16;

/// Earlier messages do not count for the latency, because the connections are still starting.
const WARM_UP_MICROS: u64 = 200_000;

#[derive(Debug, Clone)]
pub struct Plan {
    pub endpoint: Endpoint,
    /// Of the publishes and the subscription.
    pub qos: u8,
    pub persistent: bool,
    pub pace: Pace,
    /// Payload bytes, at least 16.
    pub payload_bytes: usize,
    /// How long messages are published.
    pub duration: Duration,
}

/// When a publisher sends.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    /// Whenever fewer messages than this are in flight.
    Window(u64),
    /// One message per interval, however many are in flight.
    Every(Duration),
}

#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Number of messages received. Every message that was sent arrived once and in order.
    pub received: u64,
    /// From before the publisher's write until the subscriber has read the message, in µs, in order of arrival, without
    /// the messages of the first 200 ms.
    pub latencies_micros: Vec<u32>,
    /// From before the publisher's write until it has read PUBACK or PUBCOMP, with the same unit, order and start.
    pub ack_micros: Vec<u32>,
}

/// Runs pair `number`: connects, subscribes, publishes for the planned time and waits for what is in flight. The
/// subscriber is at the endpoint of the plan.
///
/// # Errors
///
/// When a message is missing, repeated or out of order, or the broker does not answer for 20 s.
pub async fn run(plan: Plan, publisher_at: Endpoint, number: u32) -> Result<Tally> {
    ensure!(plan.payload_bytes >= PAYLOAD_BYTES_MIN, "a payload has at least {PAYLOAD_BYTES_MIN} bytes");
    let topic = format!("bench/{number}");
    let mut subscriber = Connection::open(&plan.endpoint, &subscriber_id(number), !plan.persistent).await?;
    subscriber.subscribe(&[&topic], plan.qos).await?;
    let publisher = Connection::open(&publisher_at, &format!("bench-p{number}"), true).await?;
    let ticks = match plan.pace {
        Pace::Window(_) => None,
        Pace::Every(interval) => Some(spread(interval, number)),
    };
    let started = Instant::now();
    let progress = Progress::default();
    Pair { plan, topic, publisher, subscriber, ticks, started, progress }.drive().await
}

pub(super) fn subscriber_id(number: u32) -> String {
    format!("bench-s{number}")
}

/// Spreads the ticks of many pairs, so that they do not coincide.
pub(super) fn spread(interval: Duration, number: u32) -> Interval {
    let offset = interval * (number % 50) / 50;
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + offset, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    ticks
}

#[derive(Default)]
struct Progress {
    sent: u64,
    /// PUBACKs or PUBCOMPs that the publisher received.
    acknowledged: u64,
    /// PUBRELs that the subscriber received at QoS 2.
    released: u64,
    /// Send times of unacknowledged messages, in µs since the start. Acknowledgements arrive in order.
    unacknowledged: VecDeque<u64>,
    tally: Tally,
}

struct Pair {
    plan: Plan,
    topic: String,
    publisher: Connection,
    subscriber: Connection,
    ticks: Option<Interval>,
    started: Instant,
    progress: Progress,
}

enum Event {
    Read,
    Tick,
}

impl Pair {
    async fn drive(mut self) -> Result<Tally> {
        loop {
            let is_sending = self.started.elapsed() < self.plan.duration;
            if !is_sending && self.done() == self.progress.sent {
                return Ok(self.progress.tally);
            }
            if let (true, Pace::Window(window)) = (is_sending, self.plan.pace) {
                while self.progress.sent - self.done() < window {
                    self.put_message();
                }
                self.publisher.flush().await?;
            }
            let event =
                tokio::time::timeout(PATIENCE, self.next_event()).await.context("no answer for 20 s")??;
            match event {
                Event::Read => self.take_packets().await?,
                Event::Tick if is_sending => {
                    self.put_message();
                    self.publisher.flush().await?;
                }
                // The time for publishing is over; wait only for what is in flight.
                Event::Tick => self.ticks = None,
            }
        }
    }

    /// Messages whose exchanges are complete on both sides.
    fn done(&self) -> u64 {
        let Progress { acknowledged, released, tally, .. } = &self.progress;
        match self.plan.qos {
            0 => tally.received,
            1 => tally.received.min(*acknowledged),
            _ => tally.received.min(*acknowledged).min(*released),
        }
    }

    async fn next_event(&mut self) -> Result<Event> {
        let Self { subscriber, publisher, ticks, .. } = self;
        let tick = async {
            match ticks {
                Some(ticks) => ticks.tick().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            read = subscriber.input.read_some(&mut subscriber.stream) => read.map(|()| Event::Read),
            read = publisher.input.read_some(&mut publisher.stream) => read.map(|()| Event::Read),
            _ = tick => Ok(Event::Tick),
        }
    }

    fn put_message(&mut self) {
        let sequence = self.progress.sent;
        self.progress.sent += 1;
        // Packet ids go from 1 to 65,535 in turn. The window is far smaller, so the next one is free.
        let packet_id = u16::try_from(sequence % 65_535).expect("a remainder of 65,535 fits") + 1;
        let publish =
            Publish { topic: &self.topic, qos: self.plan.qos, retain: false, dup: false, packet_id };
        let output = &mut self.publisher.output;
        put_publish(output, publish, false, self.plan.payload_bytes);
        let now = micros(self.started);
        if self.plan.qos > 0 {
            self.progress.unacknowledged.push_back(now);
        }
        output.put_u64(sequence);
        output.put_u64(now);
        output.put_bytes(b'x', self.plan.payload_bytes - PAYLOAD_BYTES_MIN);
    }

    async fn take_packets(&mut self) -> Result<()> {
        while let Some(packet) = self.subscriber.input.next_packet() {
            self.take_delivery(packet)?;
        }
        self.subscriber.flush().await?;
        while let Some(mut packet) = self.publisher.input.next_packet() {
            match packet.kind() {
                kind::PUBACK | kind::PUBCOMP => {
                    self.progress.acknowledged += 1;
                    let sent_at = self.progress.unacknowledged.pop_front();
                    if let Some(sent_at) = sent_at.filter(|sent_at| *sent_at >= WARM_UP_MICROS) {
                        let took = micros(self.started).saturating_sub(sent_at);
                        self.progress.tally.ack_micros.push(u32::try_from(took).unwrap_or(u32::MAX));
                    }
                }
                kind::PUBREC => put_ack(&mut self.publisher.output, 0x62, packet.body.get_u16()),
                other => anyhow::bail!("publisher got packet type {other}"),
            }
        }
        self.publisher.flush().await
    }

    /// Checks a packet to the subscriber and queues its acknowledgement.
    fn take_delivery(&mut self, mut packet: RawPacket) -> Result<()> {
        let (output, tally) = (&mut self.subscriber.output, &mut self.progress.tally);
        if packet.kind() == kind::PUBREL {
            put_ack(output, 0x70, packet.body.get_u16());
            self.progress.released += 1;
            return Ok(());
        }
        ensure!(packet.kind() == kind::PUBLISH, "subscriber got packet type {}", packet.kind());
        ensure!(packet.qos() == self.plan.qos, "message came at QoS {}", packet.qos());
        let topic_bytes = usize::from(packet.body.get_u16());
        packet.body.advance(topic_bytes);
        match self.plan.qos {
            0 => {}
            1 => put_ack(output, 0x40, packet.body.get_u16()),
            _ => put_ack(output, 0x50, packet.body.get_u16()),
        }
        let sequence = packet.body.get_u64();
        ensure!(sequence == tally.received, "message {sequence} arrived instead of {}", tally.received);
        tally.received += 1;
        let sent_at = packet.body.get_u64();
        if sent_at >= WARM_UP_MICROS {
            let latency = micros(self.started).saturating_sub(sent_at);
            tally.latencies_micros.push(u32::try_from(latency).unwrap_or(u32::MAX));
        }
        Ok(())
    }
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}
