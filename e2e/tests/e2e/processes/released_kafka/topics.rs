//! The topics of a cluster as text. Topic names are written without the prefix. There are two kinds of lines:
//!
//! - `topic <topic> <partitions> <topic id>`
//! - `<topic> <partition> <offset> <time> <key> <value> [<header name>=<header value>]...`
//!
//! Keys, values and header values are hexadecimal, or `-` if they are null. A text without `topic` lines has the topics
//! `log` and `state`.

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{Topic, TopicNumbers, desired_topics, stream_topic};
use tidemill_core::binary::Reader;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::client_config;
use tidemill_kafka::{Admin, ClientSettings};

const PATIENCE: Duration = Duration::from_secs(30);
const PARTITIONS: u16 = 32;
/// The topic setting that decides whether Kafka keeps the producer's timestamps.
const TIMESTAMPS: &str = "message.timestamp.type";

struct Record {
    partition: i32,
    offset: i64,
    time_ms: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

fn client() -> ClientConfig {
    client_config(&kafka().unwrap())
}

pub(crate) fn admin() -> Admin {
    Admin::connect(&ClientSettings::plaintext(kafka().unwrap()), "test", PATIENCE).unwrap()
}

/// All committed records of the topics whose names begin with `prefix`.
pub(crate) async fn read(prefix: &str) -> String {
    let metadata = client().create::<BaseConsumer>().unwrap().fetch_metadata(None, PATIENCE).unwrap();
    let names = metadata.topics().iter().map(|topic| topic.name().to_owned());
    let names: Vec<_> = names.filter(|name| name.starts_with(&format!("{prefix}."))).collect();
    let mut text = String::new();
    for (topic, observed) in admin().describe(&names).await.unwrap() {
        let (name, partitions) = (&topic[prefix.len() + 1..], i32::try_from(observed.partitions).unwrap());
        writeln!(text, "topic {name} {partitions} {}", observed.id.unwrap()).unwrap();
        for Record { partition, offset, time_ms, key, value, headers } in read_topic(&topic, partitions) {
            write!(text, "{name} {partition} {offset} {time_ms} {} {}", to_hex(key), to_hex(value)).unwrap();
            text.extend(headers.into_iter().map(|(name, value)| format!(" {name}={}", to_hex(value))));
            text.push('\n');
        }
    }
    text
}

fn read_topic(topic: &str, partitions: i32) -> Vec<Record> {
    let mut config = client();
    config.set("group.id", "unused").set("enable.partition.eof", "true").set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().unwrap();
    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning).unwrap();
    }
    consumer.assign(&assignment).unwrap();
    let (mut records, mut ended) = (Vec::new(), BTreeSet::new());
    let started_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    while ended.len() < assignment.count() {
        match consumer.poll(PATIENCE).expect("kafka answers") {
            // Kafka reports no end for a partition that a broker keeps writing to.
            Ok(message) if message.timestamp().to_millis() > Some(started_ms) => {
                _ = ended.insert(message.partition())
            }
            Ok(message) => {
                let headers = message.headers().into_iter().flat_map(Headers::iter);
                records.push(Record {
                    partition: message.partition(),
                    offset: message.offset(),
                    time_ms: message.timestamp().to_millis().unwrap(),
                    key: message.key().map(<[u8]>::to_vec),
                    value: message.payload().map(<[u8]>::to_vec),
                    headers: headers.map(|one| (one.key.to_owned(), one.value.map(<[u8]>::to_vec))).collect(),
                });
            }
            Err(KafkaError::PartitionEOF(partition)) => _ = ended.insert(partition),
            Err(error) => panic!("{error}"),
        }
    }
    records.sort_by_key(|record| (record.partition, record.offset));
    records
}

/// Creates the topics of `text` under `prefix` and writes their records, each with its time.
pub(crate) async fn restore(prefix: &str, text: &str) {
    let mut listed: Vec<_> =
        lines(text, "topic").map(|line| (line[1], line[2].parse().unwrap(), Some(line[3]))).collect();
    if listed.is_empty() {
        listed = vec![("log", PARTITIONS, None), ("state", PARTITIONS, None)];
    }
    let topics: Vec<_> =
        listed.iter().map(|(name, partitions, _)| desired(prefix, name, *partitions)).collect();
    let admin: AdminClient<DefaultClientContext> = client().create().unwrap();
    for topic in &topics {
        create(&admin, topic).await;
    }
    let own_admin = self::admin();
    own_admin.wait_for_leaders(&topics, PATIENCE).await.unwrap();

    // Records contain the ids of topics, and Kafka gives a new topic a new id.
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let new_ids = own_admin.topic_ids(&names).await.unwrap();
    let hex = |id: &str| to_hex(Some(id.into()));
    let mut text = text.to_owned();
    for ((_, _, old_id), name) in listed.iter().zip(&names) {
        if let Some(old_id) = old_id {
            text = text.replace(&hex(old_id), &hex(&new_ids[name].as_ref().unwrap().0));
        }
    }

    for ((name, ..), topic) in listed.iter().zip(&topics) {
        if matches!(*name, "state" | "index") {
            write_in_transaction(&topic.name, &records(&text, name));
        } else {
            write_at_offsets(&own_admin, topic, &records(&text, name)).await;
        }
        let resource = ResourceSpecifier::Topic(&topic.name);
        let config = topic
            .settings
            .iter()
            .fold(AlterConfig::new(resource), |config, (key, value)| config.set(key, value));
        admin.alter_configs(&[config], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
    }
}

fn desired(prefix: &str, name: &str, partitions: u16) -> Topic {
    let numbers = TopicNumbers {
        partitions,
        replication_factor: 1,
        min_in_sync_replicas: 1,
        maximum_packet_bytes: 1 << 20,
    };
    let topics = Topics::new(prefix);
    let mut all = desired_topics(&topics, numbers);
    all.extend(name.strip_prefix("stream-").map(|stream| stream_topic(&topics, stream, numbers)));
    all.into_iter().find(|topic| topic.name == format!("{prefix}.{name}")).unwrap()
}

/// Creates a topic that keeps the producer's timestamps.
async fn create(admin: &AdminClient<DefaultClientContext>, topic: &Topic) {
    let new = NewTopic::new(&topic.name, topic.partitions, TopicReplication::Fixed(1));
    let settings = topic.settings.iter().filter(|(key, _)| **key != TIMESTAMPS);
    let new = settings.fold(new, |new, (key, value)| new.set(key, value)).set(TIMESTAMPS, "CreateTime");
    admin.create_topics(&[new], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
}

/// The records must get the same offsets again, because the state refers to them. Where a partition was trimmed,
/// placeholders are written and deleted.
async fn write_at_offsets(admin: &Admin, topic: &Topic, records: &[Record]) {
    let producer: BaseProducer = client().set("enable.idempotence", "true").create().unwrap();
    let first_offsets: BTreeMap<_, _> = records.iter().rev().map(|one| (one.partition, one.offset)).collect();
    for (partition, first) in first_offsets.into_iter().filter(|(_, first)| *first > 0) {
        let placeholder =
            |offset| Record { partition, offset, time_ms: 1, key: None, value: None, headers: Vec::new() };
        send(&producer, &topic.name, &(0..first).map(placeholder).collect::<Vec<_>>());
        admin.delete_records(&topic.name, partition, first).await.unwrap();
    }
    send(&producer, &topic.name, records);
    let offsets = |records: &[Record]| -> Vec<_> {
        records.iter().map(|record| (record.partition, record.offset)).collect()
    };
    assert_eq!(offsets(&read_topic(&topic.name, topic.partitions)), offsets(records));
}

/// Writes in a transaction, as a broker does. The offsets can decrease, because the dump has no control records. A journal
/// record stays valid: a load only checks that its owner knew the offset of the preceding marker.
fn write_in_transaction(topic: &str, records: &[Record]) {
    let producer: BaseProducer = client().set("transactional.id", topic).create().unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    producer.begin_transaction().unwrap();
    send(&producer, topic, records);
    producer.commit_transaction(PATIENCE).unwrap();
}

fn send(producer: &BaseProducer, topic: &str, records: &[Record]) {
    for Record { partition, time_ms, key, value, headers, .. } in records {
        let mut record: BaseRecord<'_, [u8], [u8]> =
            BaseRecord::to(topic).partition(*partition).timestamp(*time_ms);
        (record.key, record.payload) = (key.as_deref(), value.as_deref());
        let add = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            all.insert(Header { key, value: value.as_deref() })
        };
        record.headers = Some(headers.iter().fold(OwnedHeaders::new(), add));
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
}

/// The fields of the lines that begin with the word `first`.
pub(crate) fn lines<'a>(text: &'a str, first: &'a str) -> impl Iterator<Item = Vec<&'a str>> {
    text.lines().map(|line| line.split(' ').collect::<Vec<_>>()).filter(move |fields| fields[0] == first)
}

/// The hexadecimal keys and values in the journal records that no checkpoint has deleted.
pub(crate) fn journal_writes(text: &str) -> Vec<(String, String)> {
    let mut journal: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    for Record { key, value, .. } in records(text, "state") {
        let Some(key) = key.filter(|key| key.starts_with(b"\0J")) else { continue };
        journal.retain(|(other, _)| *other != key);
        journal.extend(value.map(|value| (key, value)));
    }
    let mut writes = Vec::new();
    for (key, mut value) in journal {
        // The writes follow an offset. From version 2, a commit ID precedes that offset.
        let mut reader = Reader::new(value.split_off(if key[2] == 1 { 8 } else { 24 }).into());
        while !reader.is_empty() {
            reader.number_u16("partition").unwrap();
            let key = reader.bytes("key").unwrap();
            let value = (reader.u8("tag").unwrap() == 1).then(|| reader.bytes("value").unwrap().into());
            writes.push((to_hex(Some(key.into())), to_hex(value)));
        }
    }
    writes
}

fn records(text: &str, topic: &str) -> Vec<Record> {
    let header =
        |field: &&str| field.split_once('=').map(|(name, value)| (name.to_owned(), from_hex(value))).unwrap();
    let record = |fields: Vec<&str>| Record {
        partition: fields[1].parse().unwrap(),
        offset: fields[2].parse().unwrap(),
        time_ms: fields[3].parse().unwrap(),
        key: from_hex(fields[4]),
        value: from_hex(fields[5]),
        headers: fields[6..].iter().map(header).collect(),
    };
    lines(text, topic).map(record).collect()
}

pub(crate) fn to_hex(bytes: Option<Vec<u8>>) -> String {
    bytes.map_or("-".into(), hex::encode)
}

pub(crate) fn from_hex(text: &str) -> Option<Vec<u8>> {
    (text != "-").then(|| hex::decode(text).unwrap())
}
