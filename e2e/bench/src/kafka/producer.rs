//! The producers of the baselines. They send the messages of the load generator without MQTT.

use super::{MESSAGE_BYTES_MAX, TIMEOUT, Topic};
use crate::clients::publisher_id;
use crate::loads::bridges::{BRIDGED, Guarantee};
use anyhow::{Context, Result, anyhow};
use rdkafka::ClientContext;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, ProducerContext};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tidemill_core::partition::Partition;
use tidemill_e2e::kafka::client_config;
use tidemill_kafka::{ExternalRecord, GaplessProducer, KafkaError, RecordReports};
use tidemill_load::latencies::Latencies;
use tidemill_load::messages::{Messages, Stamp, now_micros};
use tidemill_load::pair::Pace;
use tidemill_store::AppendDone;
use tidemill_store_kafka::TopicWriter;
use tokio::task::block_in_place;

/// The ID of a record is its creation time, or this value if the record does not end a batch.
const UNREPORTED: usize = usize::MAX;
/// More than any window.
const REPORTS_MAX: usize = 1 << 16;

/// The times of a record's creation and acknowledgment.
type Report = Result<(u64, u64)>;
/// Sends the payload of a source with an ID.
type Sender = Box<dyn FnMut(u32, &[u8], usize) -> Result<()>>;

pub(crate) struct Producer {
    send: Sender,
    pub(crate) reports: Reports,
    received: Receiver<Report>,
    /// The next sequence number of each source.
    sequences: Vec<u64>,
}

impl Producer {
    fn new(sources: u64, start: impl FnOnce(Reports) -> Result<Sender>) -> Result<Self> {
        let (sender, received) = sync_channel(REPORTS_MAX);
        let reports = Reports(sender);
        Ok(Self { send: start(reports.clone())?, reports, received, sequences: vec![0; sources as usize] })
    }

    /// An idempotent librdkafka producer with `linger.ms=1`. Without `is_reported`, a consumer must report the records.
    pub(crate) fn plain(topic: &Topic, sources: u64, is_reported: bool) -> Result<Self> {
        Self::new(sources, |reports| {
            let mut config = client_config(&topic.servers);
            config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "1");
            let client: Arc<BaseProducer<_>> = Arc::new(config.create_with_context(reports)?);
            let (polled, name, partitions) = (Arc::downgrade(&client), topic.name.clone(), topic.partitions);
            std::thread::spawn(move || {
                // Otherwise `poll` spins during the last millisecond of its timeout.
                tidemill_runtime::platform::set_timer_slack(10_000_000);
                while let Some(client) = polled.upgrade() {
                    client.poll(Duration::from_secs(1));
                }
            });
            Ok(Box::new(move |source, payload, id| {
                let record =
                    BaseRecord::<(), _, _>::with_opaque_to(&name, if is_reported { id } else { UNREPORTED });
                let partition = source.cast_signed() % i32::from(partitions);
                Ok(client.send(record.partition(partition).payload(payload)).map_err(|(error, _)| error)?)
            }))
        })
    }

    /// librdkafka with the settings of a broker. Each source has its own partition.
    pub(crate) fn librdkafka(topic: &Topic) -> Result<Self> {
        Self::new(topic.partitions.into(), |reports| {
            let (client, _) =
                GaplessProducer::start(&topic.client_settings(&[]), "bench", MESSAGE_BYTES_MAX, reports)?;
            let name = topic.name.clone();
            Ok(Box::new(move |source, payload, id| {
                Ok(client.send(&name, source.cast_signed(), id, payload)?)
            }))
        })
    }

    /// The native producer of a broker. Each source has its own partition.
    pub(crate) fn native(topic: &Topic) -> Result<Self> {
        Self::new(topic.partitions.into(), |reports| {
            let settings = topic.client_settings(&[]);
            let writer =
                TopicWriter::start(settings, "bench", &topic.name, topic.partitions, MESSAGE_BYTES_MAX)?;
            Ok(Box::new(move |source, payload, id| {
                let reports = reports.clone();
                let done: AppendDone = Box::new(move |result| match result {
                    Ok(_) => reports.acknowledge(id),
                    Err(error) => reports.failed(&error.to_string()),
                });
                let record = Record { value: payload.to_vec(), ..Record::default() };
                writer.write(Partition(source.try_into()?), Arc::new(record), done);
                Ok(())
            }))
        })
    }

    /// librdkafka with the settings, keys and headers of a bridge. `buffer` is the guarantee of a buffered bridge.
    pub(crate) fn like_bridge(topic: &Topic, keys: u64, buffer: Option<Guarantee>) -> Result<Self> {
        let (is_buffered, linger_ms) =
            (buffer.is_some(), if buffer == Some(Guarantee::ExactlyOnce) { "5" } else { "1" });
        Self::new(keys, |reports| {
            let settings = topic.client_settings(&[("partitioner", "murmur2"), ("linger.ms", linger_ms)]);
            let (client, _) = GaplessProducer::start(&settings, "bench", MESSAGE_BYTES_MAX, reports)?;
            let record = |key| Record { key: Some(publisher_id(key)), is_buffered, value: Vec::new() };
            let (name, mut records) = (topic.name.clone(), Vec::from_iter((0..keys).map(record)));
            Ok(Box::new(move |source, payload, id| {
                let record = &mut records[source as usize];
                payload.clone_into(&mut record.value);
                // With -1, librdkafka chooses the partition from the key.
                Ok(client.send_external(&name, -1, id, record, None)?)
            }))
        })
    }

    /// The records of all phases.
    pub(crate) fn published(&self) -> u64 {
        self.sequences.iter().sum()
    }

    /// The sources send their batches in turn, so the pace and the count are totals. Returns the number of records, and
    /// the latencies of the batches after `excluded`.
    pub(crate) fn send(&mut self, messages: &Messages, excluded: Duration) -> Result<(u64, Latencies)> {
        let (started, measured_from) = (Instant::now(), now_micros() + excluded.as_micros() as u64);
        let (mut sent, mut in_flight, mut latencies) = (0, 0, Latencies::default());
        let (mut payload, mut sources) =
            (vec![b'x'; messages.payload_bytes], (0..self.sequences.len()).cycle());
        block_in_place(|| {
            loop {
                let is_sending = sent < messages.count && started.elapsed() < messages.duration;
                let is_full = matches!(messages.pace, Pace::Window(window) if in_flight >= window);
                let report = match (is_sending && !is_full, in_flight) {
                    (true, _) => self.received.try_recv().ok(),
                    (false, 0) => return Ok((sent, latencies)),
                    (false, _) => Some(self.received.recv_timeout(TIMEOUT).context("a record is missing")?),
                };
                if let Some((created, acknowledged)) = report.transpose()? {
                    in_flight -= messages.batch;
                    if created >= measured_from {
                        latencies.add(acknowledged - created);
                    }
                    continue;
                }
                if let Pace::Every(interval) = messages.pace {
                    // The timers of the MQTT publishers also have a resolution of 1 ms.
                    let due =
                        Duration::from_millis((interval * u32::try_from(sent)?).as_millis().try_into()?);
                    std::thread::sleep(due.saturating_sub(started.elapsed()));
                }
                let (source, created) = (sources.next().unwrap_or_default(), now_micros());
                for number in 1..=messages.batch {
                    let stamp = Stamp { source: source as u32, sequence: self.sequences[source], created };
                    (messages.fill)(stamp, &mut payload);
                    let id = if number == messages.batch { created as usize } else { UNREPORTED };
                    (self.send)(stamp.source, &payload, id)?;
                    self.sequences[source] += 1;
                }
                (sent, in_flight) = (sent + messages.batch, in_flight + messages.batch);
            }
        })
    }
}

#[derive(Clone)]
pub(crate) struct Reports(SyncSender<Report>);

impl Reports {
    pub(crate) fn acknowledge(&self, id: usize) {
        if id != UNREPORTED {
            drop(self.0.send(Ok((id as u64, now_micros()))));
        }
    }
}

impl RecordReports for Reports {
    fn stored(&self, _: i32, id: usize, _: i64, _: Option<u64>) {
        self.acknowledge(id);
    }

    fn given_up(&self, _: i32, _: usize, error: &KafkaError) {
        self.failed(&error.to_string());
    }

    fn failed(&self, reason: &str) {
        drop(self.0.send(Err(anyhow!("the producer failed: {reason}"))));
    }
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, id: usize) {
        match result {
            Ok(_) => self.acknowledge(id),
            Err((error, _)) => self.failed(&error.to_string()),
        }
    }
}

/// With a key, it has the headers of a bridge.
#[derive(Default)]
struct Record {
    key: Option<String>,
    value: Vec<u8>,
    is_buffered: bool,
}

impl ExternalRecord for Record {
    fn key(&self) -> Option<&[u8]> {
        self.key.as_ref().map(String::as_bytes)
    }

    fn value(&self) -> Option<&[u8]> {
        Some(&self.value)
    }

    fn timestamp_ms(&self) -> i64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
    }

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        let Some(client_id) = self.key() else { return };
        visit("mqtt-topic", BRIDGED.as_bytes());
        visit("mqtt-client-id", client_id);
        visit("mqtt-qos", b"1");
        let mut id = [0; 32];
        if self.is_buffered && hex::encode_to_slice(&self.value[..16], &mut id).is_ok() {
            visit("mqtt-message-id", &id);
        }
    }

    fn bytes(&self) -> usize {
        self.value.len() + 100
    }
}
