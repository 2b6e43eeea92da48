//! The baseline. [`GaplessProducer`] has the client settings of a bridge and passes each record directly to librdkafka.

use super::buffer::Guarantee;
use super::messages::{DrainRate, Payload};
use super::publishers::BURST;
use super::topic::{MESSAGE_BYTES_MAX, Topic};
use super::{BRIDGED_TOPIC, Phase, TIMEOUT, client_id, micros};
use crate::pair::Pace;
use anyhow::{Context, Result, anyhow};
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use tidemill_contract::config::Kafka;
use tidemill_e2e::usage::own_cpu_micros;
use tidemill_kafka::{ClientSettings, ExternalRecord, GaplessProducer, KafkaError, RecordReports};

/// Makes librdkafka choose the partition from the key.
const UNASSIGNED_PARTITION: i32 = -1;
/// More than the records of the longest fixed-rate phase, which reads its reports at the end.
const REPORTS_MAX: usize = 1 << 20;

/// The number of the publisher and the time of the acknowledgment.
type Report = Result<(usize, Instant)>;

pub(super) struct PlainProducer<'a> {
    client: GaplessProducer<Reports>,
    reports: Receiver<Report>,
    topic: &'a str,
    /// One record for each publisher.
    records: Vec<Record>,
}

impl<'a> PlainProducer<'a> {
    /// With `buffer`, the producer has the settings and headers of a buffered bridge.
    pub(super) fn start(topic: &'a Topic, keys: u32, buffer: Option<Guarantee>) -> Result<Self> {
        let mut kafka = Kafka::at(topic.servers.clone());
        if buffer == Some(Guarantee::ExactlyOnce) {
            kafka.client.insert("linger.ms".to_owned(), "5".to_owned());
        }
        kafka.client.insert("partitioner".to_owned(), "murmur2".to_owned());
        let (sender, reports) = sync_channel(REPORTS_MAX);
        let settings = ClientSettings::new(&kafka, None);
        let (client, _) = GaplessProducer::start(&settings, "bench", MESSAGE_BYTES_MAX, Reports(sender))?;
        let record = |number| Record {
            client_id: client_id(number),
            payload: Payload::new(number),
            has_message_id: buffer.is_some(),
        };
        Ok(Self { client, reports, topic: &topic.name, records: (0..keys).map(record).collect() })
    }

    /// Sends `messages` with at most `window` in flight, and returns the acknowledgments per second.
    pub(super) fn send_all(&mut self, messages: usize, window: usize) -> Result<f64> {
        let (mut rate, mut sent, keys) = (DrainRate::new(messages), 0, self.records.len());
        for acknowledged in 0..messages {
            while sent < messages.min(acknowledged + window) {
                self.send(sent / BURST % keys)?;
                sent += 1;
            }
            self.next_report()?;
            rate.observe(acknowledged + 1);
        }
        rate.per_second()
    }

    /// Sends for `duration` and waits for all delivery reports. `pace` applies to each key.
    pub(super) fn run(&mut self, pace: Pace, duration: Duration) -> Result<Phase> {
        let mut in_flight = vec![VecDeque::<Instant>::new(); self.records.len()];
        let (before, started) = (own_cpu_micros(), Instant::now());
        let mut pending = 0_u32;
        for number in (0..self.records.len()).cycle() {
            match pace {
                Pace::Window(window) if in_flight[number].len() as u64 == window => break,
                Pace::Window(_) => {}
                Pace::Every(interval) => {
                    let due = interval * pending / u32::try_from(self.records.len())?;
                    if due >= duration {
                        break;
                    }
                    std::thread::sleep(due.saturating_sub(started.elapsed()));
                }
            }
            in_flight[number].push_back(self.send(number)?);
            pending += 1;
        }
        let mut ack_micros = Vec::new();
        while pending > 0 {
            let (number, acknowledged) = self.next_report()?;
            let sent = in_flight[number].pop_front().context("an unexpected delivery report")?;
            ack_micros.push(micros(acknowledged.duration_since(sent)));
            if matches!(pace, Pace::Window(_)) && acknowledged < started + duration {
                in_flight[number].push_back(self.send(number)?);
            } else {
                pending -= 1;
            }
        }
        Ok(Phase { ack_micros, elapsed: started.elapsed(), cpu_micros: own_cpu_micros() - before })
    }

    fn next_report(&self) -> Report {
        self.reports.recv_timeout(TIMEOUT).context("no delivery report")?
    }

    /// Returns the send time.
    fn send(&mut self, number: usize) -> Result<Instant> {
        let now = self.records[number].payload.advance();
        self.client.send_external(self.topic, UNASSIGNED_PARTITION, number, &self.records[number], None)?;
        Ok(now)
    }
}

struct Record {
    client_id: String,
    payload: Payload,
    has_message_id: bool,
}

impl ExternalRecord for Record {
    fn key(&self) -> Option<&[u8]> {
        Some(self.client_id.as_bytes())
    }

    fn value(&self) -> Option<&[u8]> {
        Some(self.payload.bytes())
    }

    // Not used: librdkafka sets the current time.
    fn timestamp_ms(&self) -> i64 {
        0
    }

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        visit("mqtt-topic", BRIDGED_TOPIC.as_bytes());
        visit("mqtt-client-id", self.client_id.as_bytes());
        visit("mqtt-qos", b"1");
        if self.has_message_id {
            visit("mqtt-message-id", &self.payload.hex_id());
        }
    }

    fn bytes(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

struct Reports(SyncSender<Report>);

impl RecordReports for Reports {
    fn stored(&self, _: i32, id: usize, _: i64, _: Option<u64>) {
        let _ = self.0.send(Ok((id, Instant::now())));
    }

    fn given_up(&self, partition: i32, _: usize, error: &KafkaError) {
        let _ = self.0.send(Err(anyhow!("cannot write to partition {partition}: {error}")));
    }

    fn failed(&self, reason: &str) {
        let _ = self.0.send(Err(anyhow!("the producer failed: {reason}")));
    }
}
