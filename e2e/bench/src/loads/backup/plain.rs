//! The baseline of a backup: appends and reads through the store contract, without decoding or files.

use super::{PARTITIONS, PAYLOAD_BYTES};
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Instant;
use tidemill_contract::names::Topics;
use tidemill_core::partition::Partitioning;
use tidemill_e2e::backups::Installation;
use tidemill_kafka::TopicCreation;
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::ReadEvent;
use tidemill_store::logs::{LogId, Logs};
use tidemill_store_embedded::{Durability, EmbeddedStorage};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};
use tokio::sync::Semaphore;

/// The unconfirmed appends.
const WINDOW: u32 = 13_000;
const RECORD: Bytes = Bytes::from_static(&[b'x'; PAYLOAD_BYTES + 48]);

/// Returns the seconds to append `count` records, and to read them.
pub(super) async fn measure(empty: &Installation, count: u64) -> Result<(f64, f64)> {
    let (directory, partitioning) =
        (DataDirectory::lock(empty.path("data").as_ref())?, Partitioning::new(PARTITIONS, 1)?);
    let logs: Arc<dyn Logs> = match &empty.config.kafka {
        Some(kafka) => {
            let topics = Topics::new(kafka.topic_prefix.clone().unwrap_or_default());
            KafkaStorage::connect(KafkaSettings::new(kafka, None, topics, 1 << 20)?, TopicCreation::Create)
                .await?
        }
        None => EmbeddedStorage::open(&directory, partitioning, Durability::Fsync)?,
    };
    let (log, window) =
        (Arc::clone(&logs).open_log(LogId::Cluster).await?, Arc::new(Semaphore::new(WINDOW as usize)));
    let (partitions, started) = (Vec::from_iter(partitioning.partitions()), Instant::now());
    for (_, partition) in (0..count).zip(partitions.iter().cycle()) {
        let permit = Arc::clone(&window).acquire_owned().await?;
        log.append(*partition, &mut |_| RECORD, Box::new(move |_| drop(permit)));
    }
    drop(window.acquire_many(WINDOW).await?);
    let (append_secs, started, mut read) = (started.elapsed().as_secs_f64(), Instant::now(), 0);
    for partition in partitions {
        let (mut reader, end) = (log.reader(partition, 0), read + log.end_offset(partition).await?);
        while read < end
            && let ReadEvent::Records(records) = reader.next().await?
        {
            read += records.len() as u64;
        }
    }
    let read_secs = started.elapsed().as_secs_f64();
    ensure!(read == count, "{read} of {count} records were stored");
    logs.close().await;
    Ok((append_secs, read_secs))
}
