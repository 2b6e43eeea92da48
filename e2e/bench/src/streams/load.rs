//! The messages of all rows: four senders, each of which waits for one batch before it sends the next.

use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::io::Write as _;
use std::time::{Duration, Instant};
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::random::Numbers;
use tidemill_e2e::streams::{Received, StreamClient};

pub(super) const SENDERS: usize = 4;
pub(super) const BATCH: usize = 1_000;
/// One batch of each sender.
pub(super) const ROUND: usize = SENDERS * BATCH;
pub(super) const PAYLOAD_BYTES: usize = 256;

pub(crate) const APPENDED: &str = "messages appended per second";
pub(super) const READER: [&str; 2] = ["1,000 to a reader, p50 ms", "1,000 to a reader, p99 ms"];
pub(super) const UNTIL_ACKED: [&str; 2] = ["1,000 of `untilAcked`, p50 ms", "1,000 of `untilAcked`, p99 ms"];
pub(super) const ONCE: [&str; 2] = ["1,000 of `1`, p50 ms", "1,000 of `1`, p99 ms"];

/// The sender as a digit, then random letters that compress to a half.
pub(super) fn payload(sender: usize, sequence: usize) -> [u8; PAYLOAD_BYTES] {
    let mut numbers = Numbers::new((sequence * SENDERS + sender) as u64);
    let mut payload = [0; PAYLOAD_BYTES];
    for letters in payload.chunks_exact_mut(4) {
        letters.copy_from_slice(&((numbers.below(1 << 31) & 0x0f0f_0f0f) + 0x6161_6161).to_le_bytes()[..4]);
    }
    payload[0] = b"0123"[sender];
    payload
}

pub(super) fn batch(sender: usize, round: usize) -> impl Iterator<Item = [u8; PAYLOAD_BYTES]> {
    (round * BATCH..(round + 1) * BATCH).map(move |sequence| payload(sender, sequence))
}

/// Sends `count` messages over HTTP to `<stream>/<sender>`.
pub(super) async fn append(client: &StreamClient, stream: &str, count: usize) -> Result<Figure> {
    let started = Instant::now();
    try_join_all((0..SENDERS).map(async |sender| {
        let mut head = Vec::new();
        write!(head, r#",{{"topic":"{stream}/{sender}","payload":""#)?;
        for round in 0..count / ROUND {
            let mut body = Vec::with_capacity(BATCH * (head.len() + PAYLOAD_BYTES + 3));
            for payload in batch(sender, round) {
                [&head[..], &payload, b"\"}"].iter().for_each(|part| body.extend_from_slice(part));
            }
            body[0] = b'[';
            body.push(b']');
            client.call("POST", "/messages", body).await?;
        }
        anyhow::Ok(())
    }))
    .await?;
    Ok(rate(APPENDED, count, started.elapsed()))
}

/// Expects the messages of each sender once and in order.
#[derive(Default)]
pub(super) struct Check {
    next: [usize; SENDERS],
    timestamp: String,
}

impl Check {
    pub(super) fn count(&self) -> usize {
        self.next.iter().sum()
    }

    pub(super) fn message(&mut self, found: &[u8]) -> Result<()> {
        let sender = usize::from(found.first().context("an empty payload")?.wrapping_sub(b'0'));
        let next = self.next.get_mut(sender).context("a payload that nobody has sent")?;
        ensure!(found == payload(sender, *next), "message {next} of sender {sender} is another");
        *next += 1;
        Ok(())
    }

    /// Checks the answer to a receive, which must have messages.
    pub(super) fn answer(&mut self, json: &[u8]) -> Result<Received> {
        let answer: Received = serde_json::from_slice(json)?;
        ensure!(!answer.messages.is_empty(), "nothing comes after {} messages", self.count());
        for message in &answer.messages {
            self.message(message.payload.as_bytes())?;
            ensure!(
                message.timestamp > self.timestamp,
                "{} comes after {}",
                message.timestamp,
                self.timestamp
            );
            self.timestamp.clone_from(&message.timestamp);
        }
        Ok(answer)
    }
}

pub(super) fn rate(name: &'static str, count: usize, took: Duration) -> Figure {
    Figure::new(name, count as f64 / took.as_secs_f64())
}

pub(super) fn percentiles([median, tail]: [&'static str; 2], times: &[Duration]) -> [Figure; 2] {
    let micros = times.iter().map(|time| u32::try_from(time.as_micros()).unwrap_or(u32::MAX));
    let latencies = Latencies::new(micros.collect());
    [Figure::new(median, latencies.micros(50) / 1e3), Figure::new(tail, latencies.micros(99) / 1e3)]
}
