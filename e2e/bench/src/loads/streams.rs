//! Appends to a stream of one partition, and reads from it. Every message is compared with the one that was sent.

pub(crate) mod valkey;

use crate::clients::{Publishers, server};
use crate::kafka::producer::Producer;
use crate::runner::Load;
use crate::servers::Run;
use crate::table::{Figures, rate};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rdkafka::Message;
use serde_json::json;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::streams::{Received, StreamClient};
use tidemill_load::latencies::Latencies;
use tidemill_load::messages::{Messages, Stamp};
use tidemill_load::pair::Pace;

/// Each one waits for the acknowledgment of a batch before it sends the next.
const SENDERS: u32 = 4;
const BATCH: u64 = 1_000;
/// One batch of each sender.
const ROUND: u64 = SENDERS as u64 * BATCH;
pub(crate) const PAYLOAD_BYTES: usize = 256;

const APPENDED: &str = "messages appended per second";
const READER: &str = "1,000 to a reader, p99 ms";
const UNTIL_ACKED: &str = "1,000 of `untilAcked`, p99 ms";
const ONCE: &str = "1,000 of `1`, p99 ms";

/// Applies `--shrink`.
pub(crate) fn whole_rounds(run: &Run, count: u64) -> u64 {
    run.size(count).next_multiple_of(ROUND)
}

/// The sender as a digit, then random letters that compress to a half.
fn fill(Stamp { source, sequence, .. }: Stamp, payload: &mut [u8]) {
    fastrand::Rng::with_seed(sequence * u64::from(SENDERS) + u64::from(source)).fill(payload);
    payload.iter_mut().for_each(|byte| *byte = b'a' + *byte % 16);
    payload[0] = b'0' + source as u8;
}

fn payload(source: u32, sequence: u64) -> [u8; PAYLOAD_BYTES] {
    let mut payload = [0; PAYLOAD_BYTES];
    fill(Stamp { source, sequence, created: 0 }, &mut payload);
    payload
}

/// The payloads of one batch, each between `head` and `tail`.
fn batch(source: u32, round: u64, head: &str, tail: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BATCH as usize * (head.len() + PAYLOAD_BYTES + tail.len()));
    for sequence in round * BATCH..(round + 1) * BATCH {
        [head.as_bytes(), &payload(source, sequence), tail.as_bytes()]
            .iter()
            .for_each(|part| bytes.extend(*part));
    }
    bytes
}

fn messages(topic: &str, count: u64) -> Messages {
    Messages { payload_bytes: PAYLOAD_BYTES, fill, count, ..Messages::to(topic) }.in_batches(BATCH)
}

/// Expects the messages of each sender once and in order.
#[derive(Default)]
pub(crate) struct Check {
    next: [u64; SENDERS as usize],
    timestamp: String,
}

impl Check {
    pub(crate) fn count(&self) -> u64 {
        self.next.iter().sum()
    }

    pub(crate) fn message(&mut self, found: &[u8]) -> Result<()> {
        let source = found.first().context("an empty payload")?.wrapping_sub(b'0');
        let next = self.next.get_mut(usize::from(source)).context("a payload has an unknown sender")?;
        ensure!(found == payload(source.into(), *next), "message {next} of sender {source} differs");
        *next += 1;
        Ok(())
    }

    /// Checks the response to a receive, which must have messages.
    pub(crate) fn response(&mut self, json: &[u8]) -> Result<Received> {
        let response: Received = serde_json::from_slice(json)?;
        ensure!(!response.messages.is_empty(), "only {} messages arrived", self.count());
        for message in &response.messages {
            self.message(message.payload.as_bytes())?;
            ensure!(message.timestamp > self.timestamp, "{} follows {}", message.timestamp, self.timestamp);
            self.timestamp.clone_from(&message.timestamp);
        }
        Ok(response)
    }
}

/// Sends `count` messages over HTTP to `STREAM/SENDER`, and returns their rate.
pub(crate) async fn append(client: &StreamClient, stream: &str, count: u64) -> Result<f64> {
    let started = Instant::now();
    let senders = (0..SENDERS).map(async |source| {
        for round in 0..count / ROUND {
            let mut body =
                batch(source, round, &format!(r#",{{"topic":"{stream}/{source}","payload":""#), "\"}");
            body[0] = b'[';
            body.push(b']');
            client.call("POST", "/messages", body).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(senders).await.map(|_| rate(count, started))
}

pub(crate) fn tidemill(count: u64) -> impl Load {
    async move |run: &Run| {
        let count = whole_rounds(run, count);
        if run.number == 0 && run.kafka().is_ok() {
            // Lets the JVM compile its code.
            on_plain_kafka(run, count).await?;
        }
        let streams = json!([
            {"name": "acked", "filters": ["acked/#"]},
            {"name": "once", "filters": ["once/#"], "deliveries": 1},
        ]);
        let broker = run.standalone(json!({"streams": streams})).await?;
        let [acked, once] = ["acked", "once"].map(|name| StreamClient::new(broker.admin(), name));
        tokio::try_join!(acked.wait_until_served(), once.wait_until_served())?;
        let mut publishers = Publishers::connect(&[server(broker.mqtt())], SENDERS.into()).await?;
        let started = Instant::now();
        publishers.send(&messages("once/{}", count / u64::from(SENDERS))).await?;
        Ok(vec![
            ("messages appended per second by MQTT, QoS 1", rate(count, started)),
            (APPENDED, append(&acked, "acked", count).await?),
            (READER, receive(&acked, READER, count).await?),
            (UNTIL_ACKED, receive(&acked, UNTIL_ACKED, count).await?),
            (ONCE, receive(&once, ONCE, count).await?),
        ])
    }
}

/// Reads the stream from its start. Returns the p99 of the broker's time for each batch, in however many responses.
async fn receive(client: &StreamClient, role: &str, count: u64) -> Result<f64> {
    let (mut check, mut time, mut times) = (Check::default(), Duration::ZERO, Latencies::default());
    let mut request =
        if role == READER { json!({"wait": "20s"}) } else { json!({"wait": "20s", "consumer": "bench"}) };
    while check.count() < count {
        request["max"] = json!(BATCH - check.count() % BATCH);
        let started = Instant::now();
        let response = client.call("POST", "/receive", request.to_string()).await?;
        time += started.elapsed();
        let response = check.response(&response)?;
        if check.count().is_multiple_of(BATCH) {
            times.add(std::mem::take(&mut time).as_micros().try_into()?);
        }
        if role == READER {
            request["last"] = json!(response.last);
        } else if role == UNTIL_ACKED {
            client
                .ack("bench", &Vec::from_iter(response.messages.iter().map(|message| &*message.id)))
                .await?;
        }
    }
    Ok(times.millis(99))
}

/// A librdkafka producer and a consumer on one partition.
pub(crate) fn plain_kafka(count: u64) -> impl Load {
    async move |run: &Run| on_plain_kafka(run, whole_rounds(run, count)).await
}

async fn on_plain_kafka(run: &Run, count: u64) -> Result<Figures> {
    let topic = run.kafka()?.topic(1).await?;
    let mut producer = Producer::plain(&topic, SENDERS.into(), true)?;
    let rounds = |count| Messages { pace: Pace::Window(ROUND), ..messages("", count) };
    // The first round connects, and gets a producer ID.
    producer.send(&rounds(ROUND), Duration::ZERO)?;
    let started = Instant::now();
    let appended = rate(producer.send(&rounds(count), Duration::ZERO)?.0, started);
    // By default, a consumer whose queue was full pauses for a second.
    let consumer = topic.plain_consumer(&[("fetch.queue.backoff.ms", "1")])?;
    let (mut check, mut times) = (Check::default(), Latencies::default());
    while check.count() < producer.published() {
        let started = Instant::now();
        let records = (0..BATCH).map(|_| Ok(consumer.poll(PATIENCE).context("no record for 30 s")??));
        let records = records.collect::<Result<Vec<_>>>()?;
        times.add_since(started);
        records.iter().try_for_each(|record| check.message(record.payload().unwrap_or_default()))?;
    }
    Ok(vec![(APPENDED, appended), (READER, times.millis(99))])
}
