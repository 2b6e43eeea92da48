//! Readers of the log while something is wrong with Kafka. Needs the jars of Kafka at `$TIDEMILL_E2E_KAFKA_JARS`.

use crate::kafka::log_kafka::storage;
use bytes::Bytes;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_e2e::kafka::{KafkaCluster, Settings};
use tidemill_e2e::wait::until;
use tidemill_kafka::TopicCreation;
use tidemill_store::conformance::Handles;
use tidemill_store::{Log, LogReader, ReadError, ReadEvent};
use tidemill_store_kafka::KafkaStorage;
use tokio::task::JoinSet;

/// How long Kafka may need until it serves again, with everything that clients wait for.
const LIMIT: Duration = Duration::from_secs(120);
const PREFIX: &str = "reads";

async fn storage(kafka: &KafkaCluster) -> Arc<KafkaStorage> {
    until("kafka can be used", LIMIT, || async {
        let settings = storage::small_settings(kafka.bootstrap_servers(), PREFIX);
        Ok(KafkaStorage::connect(settings, TopicCreation::Create).await.ok())
    })
    .await
    .unwrap()
}

async fn log(kafka: &KafkaCluster) -> Arc<dyn Log> {
    Handles::of(storage(kafka).await).await.log
}

async fn append(log: &dyn Log, partition: Partition, text: String) -> Offset {
    tokio::time::timeout(LIMIT, storage::append(log, partition, |_| text.clone().into())).await.unwrap()
}

/// Records as text, or an error. Passes over the end.
async fn read(reader: &mut dyn LogReader) -> Result<Vec<String>, ReadError> {
    loop {
        match tokio::time::timeout(LIMIT, reader.next()).await.expect("the reader gets something")? {
            ReadEvent::Records(records) => {
                let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
                return Ok(records.iter().map(|record| text(&record.bytes)).collect());
            }
            ReadEvent::End(_) => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_that_wait_get_what_is_appended_after_kafka_was_frozen() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let reading = log(&kafka).await;
    let mut readers = JoinSet::new();
    for partition in (0..6).map(Partition) {
        let mut reader = reading.reader(partition, 0);
        assert!(matches!(reader.next().await, Ok(ReadEvent::End(0))));
        readers.spawn(async move {
            loop {
                // While Kafka is away a reader may say so, and is asked again.
                match read(&mut *reader).await {
                    Ok(records) => return (partition, records),
                    Err(error) => {
                        println!("{error}");
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                }
            }
        });
    }

    kafka.freeze_for(1, Duration::from_secs(12)).await.unwrap();
    let appending = log(&kafka).await;
    for partition in (0..6).map(Partition) {
        append(&*appending, partition, "after".to_owned()).await;
    }

    while let Some(read) = readers.join_next().await {
        let (partition, records) = read.unwrap();
        assert_eq!(records, ["after"], "partition {}", partition.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_bytes_are_an_error_and_nothing_behind_them_is_passed_over() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let log = log(&kafka).await;
    let partition = Partition(2);
    for number in 0..30 {
        append(&*log, partition, format!("number {number};")).await;
    }
    let segment = kafka.data(1).join(format!("{PREFIX}.log-2/00000000000000000000.log"));
    let numbers = |range: std::ops::Range<u32>| range.map(|number| format!("number {number};"));

    replace(&segment, b"number 10;", b"number 1x;");
    let mut reader = log.reader(partition, 0);
    let mut before = Vec::new();
    let error = loop {
        match read(&mut *reader).await {
            Ok(records) => before.extend(records),
            Err(ReadError::Unavailable { .. }) => {}
            Err(error) => break error,
        }
    };
    replace(&segment, b"number 1x;", b"number 10;");
    let mut behind = Vec::new();
    while behind.len() < 20 {
        behind.extend(read(&mut *reader).await.unwrap());
    }

    assert!(matches!(error, ReadError::Damaged { offset: 10, .. }), "{error}");
    assert!(before.into_iter().eq(numbers(0..10)));
    assert!(behind.into_iter().eq(numbers(10..30)));
}

/// Changes bytes in a file that Kafka has open.
fn replace(file: &PathBuf, from: &[u8], to: &[u8]) {
    use std::os::unix::fs::FileExt;
    let bytes = std::fs::read(file).unwrap();
    let at = bytes.windows(from.len()).position(|window| window == from).unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(to, at.try_into().unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_go_on_where_they_are_when_the_clients_are_replaced() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let storage = storage(&kafka).await;
    let log = Handles::of(Arc::clone(&storage)).await.log;
    let partition = Partition(1);
    let mut reader = log.reader(partition, 0);
    let mut read_so_far = Vec::new();

    for round in 0..5 {
        append(&*log, partition, format!("{round} a")).await;
        read_so_far.extend(read(&mut *reader).await.unwrap());
        let waiting = tokio::spawn(async move { (read(&mut *reader).await.unwrap(), reader) });
        let renewed = Arc::clone(&storage);
        tokio::task::spawn_blocking(move || renewed.renew()).await.unwrap().unwrap();
        append(&*log, partition, format!("{round} b")).await;
        let (records, same) = waiting.await.unwrap();
        read_so_far.extend(records);
        reader = same;
    }

    let expected = (0..5).flat_map(|round| [format!("{round} a"), format!("{round} b")]);
    assert!(read_so_far.into_iter().eq(expected));
}

/// Each SUBSCRIBE of a persistent session reads an end offset.
#[tokio::test(flavor = "multi_thread")]
async fn many_callers_get_the_end_offset_from_a_slow_kafka() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let log = log(&kafka).await;
    let last = append(&*log, Partition(0), "record".to_owned()).await;
    let slow_down = async {
        loop {
            kafka.freeze_for(1, Duration::from_millis(100)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let queries = futures::future::try_join_all((0..5_000).map(|_| log.bounds(Partition(0))));

    let bounds = tokio::select! {
        never = slow_down => never,
        bounds = tokio::time::timeout(Duration::from_secs(30), queries) => bounds,
    };

    kafka.thaw(1).unwrap();
    assert!(bounds.unwrap().unwrap().iter().all(|bounds| bounds.end == last + 1));
}
