//! MQTT 3.1.1 publishers at QoS 1. They stay connected between phases, so that no phase measures a CONNECT.

use super::{PAYLOAD, PUBLISHERS, Phase, TIMEOUT, client_id, micros};
use anyhow::{Context, Result, ensure};
use bytes::{BufMut, BytesMut};
use std::collections::VecDeque;
use std::time::Duration;
use tidemill_e2e::bench::pair::Pace;
use tidemill_e2e::bench::subject::Subject;
use tidemill_e2e::wire::{Input, Publish, kind, put_login, put_publish};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

pub(super) struct Publishers<'a> {
    subject: &'a Subject,
    clients: Vec<Publisher>,
}

impl<'a> Publishers<'a> {
    pub(super) async fn connect(subject: &'a Subject) -> Result<Self> {
        let mut clients = Vec::new();
        for number in 0..PUBLISHERS {
            clients.push(timeout(TIMEOUT, Publisher::connect(subject, number)).await.context("no CONNACK")??);
        }
        Ok(Self { subject, clients })
    }

    /// Publishes for `duration` and waits for all PUBACKs.
    pub(super) async fn run(&mut self, topic: &'static str, pace: Pace, duration: Duration) -> Result<Phase> {
        let (before, started) = (self.subject.cpu_micros()?, Instant::now());
        let mut running = JoinSet::new();
        for client in self.clients.drain(..) {
            running.spawn(timeout(duration + TIMEOUT, client.run(topic, pace, started, started + duration)));
        }
        let mut ack_micros = Vec::new();
        while let Some(finished) = running.join_next().await {
            let mut client = finished?.context("a PUBACK is missing")??;
            ack_micros.append(&mut client.ack_micros);
            self.clients.push(client);
        }
        Ok(Phase { ack_micros, elapsed: started.elapsed(), cpu_micros: self.subject.cpu_micros()? - before })
    }
}

struct Publisher {
    number: u32,
    stream: TcpStream,
    input: Input,
    output: BytesMut,
    packet_id: u16,
    /// The send times of the unacknowledged messages.
    in_flight: VecDeque<Instant>,
    ack_micros: Vec<u32>,
}

impl Publisher {
    async fn connect(subject: &Subject, number: u32) -> Result<Self> {
        let endpoint = subject.endpoint();
        let mut stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        stream.set_nodelay(true)?;
        let (mut output, mut connack) = (BytesMut::new(), [0_u8; 4]);
        put_login(&mut output, 4, &client_id(number), None);
        stream.write_all_buf(&mut output).await?;
        stream.read_exact(&mut connack).await?;
        ensure!(connack == [0x20, 2, 0, 0], "CONNECT was rejected: {connack:?}");
        let (input, in_flight) = (Input::default(), VecDeque::new());
        Ok(Self { number, stream, input, output, packet_id: 0, in_flight, ack_micros: Vec::new() })
    }

    async fn run(mut self, topic: &str, pace: Pace, started: Instant, end: Instant) -> Result<Self> {
        match pace {
            Pace::Window(window) => {
                while Instant::now() < end {
                    while (self.in_flight.len() as u64) < window {
                        self.put_message(topic);
                    }
                    self.exchange().await?;
                }
            }
            Pace::Every(interval) => {
                let mut due = started + interval * self.number / PUBLISHERS;
                while due < end {
                    sleep_until(due).await;
                    self.put_message(topic);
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
        put_publish(&mut self.output, publish, false, PAYLOAD.len());
        self.output.put_slice(PAYLOAD);
        self.in_flight.push_back(Instant::now());
    }

    async fn wait_for_pubacks(&mut self) -> Result<()> {
        while !self.in_flight.is_empty() {
            self.exchange().await?;
        }
        Ok(())
    }

    /// Writes the queued messages and reads once.
    async fn exchange(&mut self) -> Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        self.input.read_some(&mut self.stream).await?;
        while let Some(packet) = self.input.next_packet() {
            ensure!(packet.kind() == kind::PUBACK, "a publisher received packet type {}", packet.kind());
            let sent = self.in_flight.pop_front().context("an unexpected PUBACK")?;
            self.ack_micros.push(micros(sent.elapsed()));
        }
        Ok(())
    }
}
