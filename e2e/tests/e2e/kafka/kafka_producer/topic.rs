//! Writes to a topic, and compares the confirmed records with those that Kafka's Java consumer reads.

use rdkafka::admin::{AdminOptions, NewTopic};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_e2e::kafka::{KafkaCluster, admin_client};
use tidemill_e2e::wait::until;
use tidemill_kafka::{ClientSettings, ExternalRecord};
use tidemill_store::AppendError;
use tidemill_store_kafka::TopicWriter;
use tokio::sync::oneshot;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(90);

type Outcome = oneshot::Receiver<Result<u64, AppendError>>;

pub(super) struct Record {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    pub(super) headers: Vec<(&'static str, &'static str)>,
    pub(super) timestamp_ms: i64,
}

impl ExternalRecord for Record {
    fn key(&self) -> Option<&[u8]> {
        self.key.as_deref().map(str::as_bytes)
    }

    fn value(&self) -> Option<&[u8]> {
        self.value.as_deref().map(str::as_bytes)
    }

    fn timestamp_ms(&self) -> i64 {
        self.timestamp_ms
    }

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.headers.iter().for_each(|(name, value)| visit(name, value.as_bytes()));
    }

    fn bytes(&self) -> usize {
        self.line().len() + 100
    }
}

impl Record {
    /// The format of `Plugins.java`.
    fn line(&self) -> String {
        let [key, value] = [&self.key, &self.value].map(|text| text.as_deref().unwrap_or("null"));
        let headers: String = self.headers.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        format!("{} {key} {value}{headers}", self.timestamp_ms)
    }
}

pub(super) struct Topic<'a> {
    kafka: &'a KafkaCluster,
    definition: NewTopic<'a>,
    writer: TopicWriter,
    records: i64,
    /// By partition, in the order of the writes.
    pending: Vec<VecDeque<(String, Outcome)>>,
    confirmed: Vec<Vec<String>>,
}

impl<'a> Topic<'a> {
    pub(super) async fn create(
        kafka: &'a KafkaCluster,
        definition: NewTopic<'a>,
        client: ClientSettings,
    ) -> Self {
        let definition = definition.set("retention.ms", "-1");
        create(kafka, &definition).await;
        let partitions = u16::try_from(definition.num_partitions).unwrap();
        let writer = TopicWriter::start(client, "test", definition.name, partitions, 1_000_000).unwrap();
        let (pending, confirmed) = (0..partitions).map(|_| (VecDeque::new(), Vec::new())).unzip();
        Self { kafka, definition, writer, records: 0, pending, confirmed }
    }

    /// Deletes and creates the topic, and keeps the writer.
    pub(super) async fn recreate(&mut self) {
        let deleted = admin_client(&self.kafka.bootstrap_servers())
            .delete_topics(&[self.definition.name], &AdminOptions::new())
            .await;
        deleted.unwrap().remove(0).unwrap();
        create(self.kafka, &self.definition).await;
        self.confirmed.iter_mut().for_each(Vec::clear);
    }

    /// A record with a unique key. Timestamps do not increase monotonically.
    pub(super) fn record(&mut self, value_bytes: usize) -> Record {
        self.records += 1;
        Record {
            key: Some(self.records.to_string()),
            value: Some("x".repeat(value_bytes)),
            headers: Vec::new(),
            timestamp_ms: 1_700_000_000_000 + self.records * 7_919 % 10_000,
        }
    }

    fn send(&self, partition: usize, record: Record) -> Outcome {
        let (done, outcome) = oneshot::channel();
        let partition = Partition(partition.try_into().unwrap());
        self.writer.write(partition, Arc::new(record), Box::new(move |result| drop(done.send(result))));
        outcome
    }

    pub(super) fn write(&mut self, partition: usize, record: Record) {
        let pending = (record.line(), self.send(partition, record));
        self.pending[partition].push_back(pending);
    }

    /// Writes the record at once. The future checks that it is rejected.
    pub(super) fn write_invalid(&self, partition: usize, record: Record) -> impl Future<Output = ()> + use<> {
        let outcome = self.send(partition, record);
        async move {
            let outcome = timeout(LIMIT, outcome).await.unwrap().unwrap();
            assert!(matches!(outcome, Err(AppendError::Refused { .. })), "{outcome:?}");
        }
    }

    /// Writes `count` records to each partition.
    pub(super) fn write_all(&mut self, count: usize, value_bytes: usize) {
        for index in 0..count * self.pending.len() {
            let record = self.record(value_bytes);
            self.write(index % self.pending.len(), record);
        }
    }

    /// Writes at a constant rate during `fault`, and then waits for all records.
    pub(super) async fn write_during<T>(&mut self, fault: impl Future<Output = anyhow::Result<T>>) {
        let (mut fault, mut ticks) = (Box::pin(fault), tokio::time::interval(Duration::from_millis(20)));
        loop {
            tokio::select! {
                result = &mut fault => break drop(result.unwrap()),
                _ = ticks.tick() => self.write_all(1, 10),
            }
        }
        self.write_all(1, 10);
        self.flush().await;
    }

    pub(super) fn is_waiting(&self, partition: usize) -> bool {
        self.pending[partition].back().is_some_and(|(_, outcome)| outcome.is_empty())
    }

    pub(super) async fn flush_partition(&mut self, partition: usize) {
        while let Some((line, outcome)) = self.pending[partition].pop_front() {
            let offset = timeout(LIMIT, outcome).await.expect("the record is confirmed").unwrap().unwrap();
            self.confirmed[partition].push(format!("{partition} {offset} {line}"));
        }
    }

    pub(super) async fn flush(&mut self) {
        for partition in 0..self.pending.len() {
            self.flush_partition(partition).await;
        }
    }

    /// Checks that Kafka has each record once, unchanged, in order and at its confirmed offset.
    pub(super) async fn verify(&mut self) {
        self.flush().await;
        let output =
            timeout(LIMIT, self.kafka.tool("Plugins", &[self.definition.name])).await.unwrap().unwrap();
        for (partition, confirmed) in self.confirmed.iter().enumerate() {
            let prefix = format!("{partition} ");
            let mut stored = output.lines().filter(|line| line.starts_with(&prefix));
            for expected in confirmed {
                let line = stored.next().unwrap_or("nothing");
                assert!(line == expected, "Kafka has {line:.100} instead of {expected:.100}");
            }
            assert_eq!(stored.count(), 0, "additional records in partition {partition}");
        }
    }
}

async fn create(kafka: &KafkaCluster, definition: &NewTopic<'_>) {
    let admin = admin_client(&kafka.bootstrap_servers());
    let created = || async {
        let result = admin.create_topics([definition], &AdminOptions::new()).await?.remove(0);
        Ok(Some(result.map_err(|(_, code)| code)?))
    };
    until("the topic", LIMIT, created).await.unwrap();
}
