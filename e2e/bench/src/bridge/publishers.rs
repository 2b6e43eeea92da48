//! MQTT 3.1.1 publishers at QoS 1. They stay connected between phases, so that no phase measures a CONNECT.

use super::broker::BridgeBroker;
use super::messages::Payload;
use super::{Phase, TIMEOUT, client_id, micros};
use crate::pair::Pace;
use anyhow::{Context, Result, ensure};
use bytes::BufMut;
use std::collections::VecDeque;
use std::time::Duration;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wire::{Publish, kind, put_publish};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

/// The number of consecutive messages of one publisher in a backlog.
pub(super) const BURST: usize = 100;

/// In a topic, `${key}` stands for the client ID.
pub(super) struct Publishers {
    clients: Vec<Publisher>,
}

impl Publishers {
    pub(super) async fn connect(endpoint: &Endpoint, count: u32) -> Result<Self> {
        let mut clients = Vec::new();
        for number in 0..count {
            let connection = Connection::open_idle(endpoint, &client_id(number)).await?;
            let (payload, in_flight, ack_micros) = (Payload::new(number), VecDeque::new(), Vec::new());
            clients.push(Publisher { number, connection, payload, packet_id: 0, in_flight, ack_micros });
        }
        Ok(Self { clients })
    }

    /// Publishes for `duration` and waits for all PUBACKs.
    pub(super) async fn run(
        &mut self,
        broker: &BridgeBroker,
        topic: &str,
        pace: Pace,
        duration: Duration,
    ) -> Result<Phase> {
        let count = u32::try_from(self.clients.len())?;
        let (before, started) = (broker.process.cpu_micros()?, Instant::now());
        let running =
            self.run_each(topic, |client, topic| client.run(topic, pace, count, started, started + duration));
        let ack_micros = timeout(duration + TIMEOUT, running).await.context("a PUBACK is missing")??;
        Ok(Phase {
            ack_micros,
            elapsed: started.elapsed(),
            cpu_micros: broker.process.cpu_micros()? - before,
        })
    }

    /// Publishes `messages` in equal shares. The PUBACKs of each burst must arrive within `limit`.
    pub(super) async fn send_all(&mut self, topic: &str, messages: usize, limit: Duration) -> Result<()> {
        let share = messages / self.clients.len();
        self.run_each(topic, |client, topic| client.send_all(topic, share, limit)).await.map(drop)
    }

    /// Returns the latencies of all PUBACKs.
    async fn run_each<F>(&mut self, topic: &str, run: impl Fn(Publisher, String) -> F) -> Result<Vec<u32>>
    where
        F: Future<Output = Result<Publisher>> + Send + 'static,
    {
        let mut running = JoinSet::new();
        for client in self.clients.drain(..) {
            let topic = topic.replace("${key}", &client_id(client.number));
            running.spawn(run(client, topic));
        }
        let mut ack_micros = Vec::new();
        while let Some(finished) = running.join_next().await {
            let mut client = finished??;
            ack_micros.append(&mut client.ack_micros);
            self.clients.push(client);
        }
        Ok(ack_micros)
    }
}

struct Publisher {
    number: u32,
    connection: Connection,
    payload: Payload,
    packet_id: u16,
    /// The send times of the unacknowledged messages.
    in_flight: VecDeque<Instant>,
    ack_micros: Vec<u32>,
}

impl Publisher {
    async fn send_all(mut self, topic: String, messages: usize, limit: Duration) -> Result<Self> {
        for sent in (0..messages).step_by(BURST) {
            (0..BURST.min(messages - sent)).for_each(|_| self.put_message(&topic));
            timeout(limit, self.wait_for_pubacks()).await.context("a PUBACK is missing")??;
        }
        Ok(self)
    }

    async fn run(
        mut self,
        topic: String,
        pace: Pace,
        publishers: u32,
        started: Instant,
        end: Instant,
    ) -> Result<Self> {
        match pace {
            Pace::Window(window) => {
                while Instant::now() < end {
                    while (self.in_flight.len() as u64) < window {
                        self.put_message(&topic);
                    }
                    self.exchange().await?;
                }
            }
            Pace::Every(interval) => {
                let mut due = started + interval * self.number / publishers;
                while due < end {
                    sleep_until(due).await;
                    self.put_message(&topic);
                    self.wait_for_pubacks().await?;
                    due += interval;
                }
            }
        }
        self.wait_for_pubacks().await?;
        Ok(self)
    }

    fn put_message(&mut self, topic: &str) {
        self.packet_id = self.packet_id % u16::MAX + 1;
        let publish = Publish { topic, qos: 1, retain: false, dup: false, packet_id: self.packet_id };
        self.in_flight.push_back(self.payload.advance().into());
        put_publish(&mut self.connection.output, publish, false, self.payload.bytes().len());
        self.connection.output.put_slice(self.payload.bytes());
    }

    async fn wait_for_pubacks(&mut self) -> Result<()> {
        while !self.in_flight.is_empty() {
            self.exchange().await?;
        }
        Ok(())
    }

    /// Writes the queued messages and reads once.
    async fn exchange(&mut self) -> Result<()> {
        self.connection.flush().await?;
        self.connection.read_some().await?;
        while let Some(packet) = self.connection.input.next_packet() {
            ensure!(packet.kind() == kind::PUBACK, "a publisher received packet type {}", packet.kind());
            let sent = self.in_flight.pop_front().context("an unexpected PUBACK")?;
            self.ack_micros.push(micros(sent.elapsed()));
        }
        Ok(())
    }
}
