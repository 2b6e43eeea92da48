//! Correct clients of a stream: each repeats what got no answer, at any broker.

use super::auditor::{Auditor, CONSUMERS, READERS, SENDERS, Sent, Way, parse_all};
use crate::broker::{Broker, READY_LIMIT};
use crate::mosquitto::Endpoint;
use crate::random::Numbers;
use crate::raw_client::RawClient;
use crate::streams::{Refused, StreamClient};
use crate::wait::until;
use crate::wire::Publish;
use anyhow::{Context, Result, anyhow, ensure};
use futures::future::try_join_all;
use hyper_util::client::legacy::Error as HttpError;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(super) const STREAM: &str = "crash";
/// Most messages that a consumer asks for.
pub(super) const RECEIVE_MAX: usize = 20;
/// How far a sender goes ahead of the consumers, so that a run ends soon however slow the machine is.
const AHEAD_MAX: usize = 60;
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct World {
    pub(super) seed: u64,
    pub(super) http: Vec<StreamClient>,
    pub(super) auditor: Mutex<Auditor>,
    mqtt: Vec<Endpoint>,
    numbers: Mutex<Numbers>,
    is_sending: AtomicBool,
}

impl World {
    pub(super) fn new(brokers: &[Broker], seed: u64) -> Self {
        Self {
            seed,
            http: brokers.iter().map(|broker| StreamClient::new(broker.admin(), STREAM)).collect(),
            auditor: Mutex::default(),
            mqtt: brokers.iter().map(|broker| broker.mqtt().clone()).collect(),
            numbers: Mutex::new(Numbers::new(seed)),
            is_sending: AtomicBool::new(true),
        }
    }

    /// Runs the senders until [`Self::stop_sending`], and until all that they have sent is acknowledged.
    pub(super) async fn send(&self) -> Result<()> {
        try_join_all((0..SENDERS.len()).map(|sender| self.run_sender(sender))).await.map(drop)
    }

    pub(super) fn stop_sending(&self) {
        self.is_sending.store(false, Ordering::Relaxed);
    }

    /// Runs readers and consumers. Ends only with an error.
    pub(super) async fn receive(&self) -> Result<()> {
        let clients = (0..CONSUMERS.len()).flat_map(|consumer| vec![consumer; CONSUMERS[consumer]]);
        let consumers = try_join_all(clients.map(|consumer| self.run_consumer(consumer)));
        tokio::try_join!(consumers, try_join_all((0..READERS).map(|reader| self.run_reader(reader))))
            .map(drop)
    }

    /// Asks once more as each consumer: a broker that has forgotten their progress would repeat messages now.
    pub(super) async fn receive_what_is_left(&self) -> Result<()> {
        try_join_all((0..CONSUMERS.len()).map(|consumer| self.consume(consumer))).await.map(drop)
    }

    /// Waits until a further message of each sender has reached all consumers.
    pub(super) async fn wait_for_progress(&self) -> Result<()> {
        let consumed = |sender| self.auditor.lock().consumed(sender);
        let before: Vec<_> = (0..SENDERS.len()).map(consumed).collect();
        until("progress", READY_LIMIT, || async {
            for (sender, before) in before.iter().enumerate() {
                ensure!(consumed(sender) > *before, "message {before} of sender {sender} does not come");
            }
            Ok(Some(()))
        })
        .await
    }

    async fn run_sender(&self, sender: usize) -> Result<()> {
        let (mut next, mut connection) = (Sent { sender, sequence: 0 }, None);
        while self.is_sending.load(Ordering::Relaxed) {
            if next.sequence < self.auditor.lock().consumed(sender) + AHEAD_MAX {
                let count = match SENDERS[sender] {
                    Way::Http => self.post(next).await,
                    Way::Qos1 => self.publish(&mut connection, next, 1).await.map(|()| 1),
                    Way::Qos2 => self.publish(&mut connection, next, 2).await.map(|()| 1),
                };
                next.sequence += count.with_context(|| format!("{next:?}"))?;
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Sends a batch that ends with a message of `untilAcked`, and returns its size.
    async fn post(&self, first: Sent) -> Result<usize> {
        let count = 3 * (1 + self.below(2));
        let batch = (0..count).map(|index| Sent { sequence: first.sequence + index, ..first });
        let messages = batch.clone().map(|sent| {
            json!({
                "topic": sent.topic(), "payload": sent.sequence.to_string(), "idempotencyKey": format!("{sent:?}"),
                "deliveries": sent.deliveries().map_or(json!("untilAcked"), |times| json!(times)),
            })
        });
        let messages: Vec<_> = messages.collect();
        let mut timestamps =
            self.insist(async |broker| self.http[broker].send(&messages).await).await?.into_iter();
        batch.for_each(|sent| self.auditor.lock().record_sent(sent, timestamps.next()));
        Ok(count)
    }

    /// In MQTT 3.1.1, where an acknowledgement cannot be a refusal.
    async fn publish(&self, connection: &mut Option<RawClient>, sent: Sent, qos: u8) -> Result<()> {
        let (topic, packet_id) = (sent.topic(), u16::try_from(sent.sequence % 7 + 1)?);
        let (mut was_sent, mut is_received) = (false, false);
        self.insist(async |broker| {
            let mut client = match connection.take() {
                Some(client) => client,
                None => RawClient::connect(&self.mqtt[broker], 4, &topic, false).await?.0,
            };
            if !is_received {
                let dup = std::mem::replace(&mut was_sent, true);
                let publish = Publish { topic: &topic, qos, retain: false, dup, packet_id };
                client.send(publish, sent.sequence.to_string().as_bytes()).await?;
                is_received = true;
            }
            if qos == 2 {
                client.release(packet_id).await?;
            }
            *connection = Some(client);
            Ok(())
        })
        .await?;
        self.auditor.lock().record_sent(sent, None);
        Ok(())
    }

    /// Reader 0 stays at the head. The other one pauses there, so that it crosses the seam to the archive again and again.
    async fn run_reader(&self, reader: usize) -> Result<()> {
        let mut last = "earliest".to_owned();
        loop {
            let max = 1 + self.below(200);
            let request = json!({ "last": last, "max": max, "wait": "1s" });
            let answer = self.insist(async |broker| self.http[broker].receive(request.clone()).await).await?;
            ensure!(answer.missed.is_none() && !answer.repositioned, "reader {reader} at {last}: {answer:?}");
            let recorded = self.auditor.lock().record_read(reader, &parse_all(&answer.messages)?);
            recorded.map_err(|violation| anyhow!("reader {reader}: {violation:?}"))?;
            last = answer.last;
            if answer.messages.len() < max {
                sleep(PAUSE * u32::try_from(reader * self.below(75))?).await;
            }
        }
    }

    async fn run_consumer(&self, consumer: usize) -> Result<()> {
        loop {
            self.consume(consumer).await?;
        }
    }

    /// One receive. Now and then a message is not acknowledged, so that it comes back as often as it may.
    async fn consume(&self, consumer: usize) -> Result<()> {
        let (name, max) = (format!("consumer-{consumer}"), 1 + self.below(RECEIVE_MAX));
        let acked_before = self.auditor.lock().acked(consumer);
        let receive = async |broker: usize| {
            let answer =
                self.http[broker].receive(json!({ "consumer": name, "max": max, "wait": "1s" })).await;
            if answer.as_ref().is_err_and(|error| !error.downcast_ref().is_some_and(HttpError::is_connect)) {
                self.auditor.lock().doubt(consumer, max);
            }
            answer
        };
        let mut messages = self.insist(receive).await?.messages;
        let recorded = self.auditor.lock().record_taken(consumer, acked_before, &parse_all(&messages)?);
        recorded.map_err(|violation| anyhow!("{name}: {violation:?}"))?;
        messages.retain(|message| self.below(if message.attempt == 1 { 30 } else { 3 }) > 0);
        if !messages.is_empty() {
            let ids: Vec<_> = messages.iter().map(|message| message.id.as_str()).collect();
            self.insist(async |broker| self.http[broker].ack(&name, &ids).await).await?;
        }
        parse_all(&messages)?
            .into_iter()
            .for_each(|message| self.auditor.lock().record_acked(consumer, message));
        Ok(())
    }

    /// Tries at random brokers, while there is no answer or 503.
    async fn insist<T>(&self, mut attempt: impl AsyncFnMut(usize) -> Result<T>) -> Result<T> {
        let started = Instant::now();
        let is_passing = |error: &_| Refused::status_of(error).is_none_or(|status| status == 503);
        loop {
            match attempt(self.below(self.http.len())).await {
                Err(error) if is_passing(&error) && started.elapsed() < READY_LIMIT => sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
    }

    fn below(&self, bound: usize) -> usize {
        self.numbers.lock().below(bound)
    }
}
