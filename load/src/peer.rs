//! A client for loads other than pairs. It can publish and subscribe, and a lost connection is an error.
#![allow(
    clippy::missing_errors_doc,
    reason = "a lost connection, a timeout or a bad packet fails each method"
)]

use crate::client::{Client, Connection, TIMEOUT};
use crate::latencies::Latencies;
use crate::messages::{Messages, now_micros};
use crate::pair::Pace;
use crate::publisher::{PENDING_MAX, Publisher};
use crate::subscriber::Subscriber;
use crate::wire::{Arrival, kind};
use anyhow::{Context, Result, bail, ensure};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout};

pub struct Peer {
    connection: Connection,
    publisher: Publisher,
    subscriber: Subscriber,
    /// The QoS of the deliveries.
    qos: u8,
    check: Box<dyn FnMut(Arrival) -> Result<()> + Send>,
    received: u64,
}

impl Peer {
    /// Connects a client that expects no messages.
    pub async fn connect(client: &Client) -> Result<Self> {
        Self::subscribe(client, &[], 0, |message| bail!("an unexpected message to {:?}", message.topic)).await
    }

    /// Connects, and subscribes if the session is new. Each message is passed to `check`.
    pub async fn subscribe(
        client: &Client,
        filters: &[String],
        qos: u8,
        check: impl FnMut(Arrival) -> Result<()> + Send + 'static,
    ) -> Result<Self> {
        let subscriptions: Vec<_> = filters.iter().map(|filter| (filter.clone(), qos)).collect();
        let connection = client.connect(&subscriptions).await?;
        let (publisher, subscriber) = Default::default();
        Ok(Self { connection, publisher, subscriber, qos, check: Box::new(check), received: 0 })
    }

    /// The number of messages since the first connection.
    #[must_use]
    pub fn published(&self) -> u64 {
        self.publisher.created()
    }

    /// Publishes, and waits for all acknowledgments. Returns their latencies.
    pub async fn publish(&mut self, messages: &Messages) -> Result<Latencies> {
        let (started, end) = (Instant::now(), self.published().saturating_add(messages.count));
        let (mut due, mut acks) = (messages.offset, Latencies::default());
        loop {
            let now = started.elapsed();
            let (next, window) = match messages.pace {
                Pace::Window(window) => (now, window),
                Pace::Every(_) => (due, PENDING_MAX),
            };
            let is_sending =
                self.published() < end && next < messages.duration && !messages.stop.is_cancelled();
            let has_room = self.published() + messages.batch <= self.publisher.completed + window;
            if is_sending && has_room && next <= now {
                for _ in 0..messages.batch.min(end - self.published()) {
                    self.publisher.create(now_micros());
                }
                if let Pace::Every(interval) = messages.pace {
                    due += interval;
                }
                continue;
            }
            self.write(messages).await?;
            let age = self.publisher.oldest().map(|created| Duration::from_micros(now_micros() - created));
            let pause = match age {
                None if !is_sending => return Ok(acks),
                None => next.saturating_sub(started.elapsed()),
                Some(_) if is_sending && has_room => next.saturating_sub(started.elapsed()),
                Some(_) => messages.wait,
            };
            ensure!(
                age.is_none_or(|age| age < messages.wait),
                "no acknowledgment within {:?}",
                messages.wait
            );
            tokio::select! {
                read = self.read(Some(&mut acks)) => read?,
                () = sleep(pause) => {}
                () = messages.stop.cancelled(), if is_sending => {}
            }
        }
    }

    /// Waits until `total` messages have arrived since the first connection.
    pub async fn receive(&mut self, total: u64) -> Result<()> {
        while self.received < total {
            let read = timeout(TIMEOUT, self.read(None)).await;
            read.with_context(|| format!("only {} of {total} messages arrived", self.received))??;
            self.connection.flush().await?;
        }
        Ok(())
    }

    /// Receives messages until the connection fails.
    pub async fn listen(&mut self) -> Result<Infallible> {
        loop {
            self.read(None).await?;
            self.connection.flush().await?;
        }
    }

    /// Closes the connection without DISCONNECT.
    pub async fn abort(&mut self) -> Result<()> {
        Ok(self.connection.socket.shutdown().await?)
    }

    /// Continues the session on a new connection.
    pub async fn resume(&mut self, client: &Client) -> Result<()> {
        self.connection = client.connect(&[]).await?;
        ensure!(self.connection.session_present, "the session of {:?} was lost", client.id);
        Ok(())
    }

    pub async fn disconnect(&mut self) {
        self.connection.disconnect().await;
    }

    /// Sends DISCONNECT, and waits until the broker has closed the connection.
    pub async fn leave(mut self) -> Result<()> {
        self.disconnect().await;
        timeout(TIMEOUT, self.listen()).await.map(drop).context("the connection stays open after DISCONNECT")
    }

    async fn write(&mut self, messages: &Messages) -> Result<()> {
        loop {
            self.publisher.write(messages, &mut self.connection.output);
            if self.connection.output.is_empty() {
                return Ok(());
            }
            timeout(messages.wait, self.connection.flush()).await.context("the broker does not read")??;
        }
    }

    /// Handles at least one packet, and queues the responses. Cancel-safe.
    async fn read(&mut self, mut acks: Option<&mut Latencies>) -> Result<()> {
        let Connection { socket, input, output, .. } = &mut self.connection;
        let mut packet = input.next_packet();
        while packet.is_none() {
            input.read_some(socket).await?;
            packet = input.next_packet();
        }
        for packet in packet.into_iter().chain(std::iter::from_fn(|| input.next_packet())) {
            if !matches!(packet.kind(), kind::PUBLISH | kind::PUBREL) {
                if let (Some(created), Some(acks)) = (self.publisher.handle(packet, output)?, &mut acks) {
                    acks.add(now_micros() - created);
                }
            } else if let Some(message) = self.subscriber.handle(packet, output)? {
                ensure!(message.qos == self.qos, "a message to {:?} has QoS {}", message.topic, message.qos);
                (self.check)(message)?;
                self.received += 1;
            }
        }
        Ok(())
    }
}
