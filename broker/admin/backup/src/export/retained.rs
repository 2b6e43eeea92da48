//! Exports the retained log, which also has the bans, the stored users and the kept messages of bridges.

use super::Exporter;
use crate::Progress;
use crate::chunks::ChunkWriter;
use crate::manifest::{Section, Subject};
use crate::store::{LogScan, bounds, in_time};
use anyhow::Result;
use std::collections::HashMap;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::record::Record;
use tidemill_core::retained::copy::Versions;
use tidemill_core::retained::stored;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::Log;
use tidemill_store::retained::{RETAINED_PARTITION, RetainedLog, RetainedStorage};
use xxhash_rust::xxh3::xxh3_128;

impl Exporter<'_> {
    pub(crate) async fn retained(&mut self) -> Result<()> {
        let mut chunks = ChunkWriter::new(&self.directory);
        match &self.store.retained {
            RetainedStorage::Own(log) => self.own_retained(&**log, &mut chunks).await?,
            RetainedStorage::Shared(log) => self.shared_retained(&**log, &mut chunks).await?,
        }
        let messages = chunks.finish().await?;
        self.written.sections.push(Section {
            subject: Subject::Retained,
            state: Vec::new(),
            messages,
            segments: Vec::new(),
        });
        Ok(())
    }

    async fn own_retained(&mut self, log: &dyn RetainedLog, chunks: &mut ChunkWriter) -> Result<()> {
        let (mut after, mut corrupt) = (None, 0);
        loop {
            let entries = in_time(log.load(after)).await??;
            let Some(last) = entries.last() else { break };
            after = Some(last.topic.clone());
            self.progress.add(entries.iter().map(|entry| entry.message.len()).sum()).await;
            for entry in entries {
                let topic = str::from_utf8(&entry.topic).ok().and_then(|topic| TopicName::parse(topic).ok());
                match topic.and_then(|topic| stored::decode(topic, entry.message).ok()) {
                    Some(message) => self.add_retained(&message, chunks).await?,
                    None => corrupt += 1,
                }
            }
        }
        self.written.warnings.extend(
            (corrupt > 0).then(|| format!("{corrupt} corrupt retained messages are not in the backup")),
        );
        Ok(())
    }

    /// Reads the log twice, so that it keeps no payloads in memory. If compaction removes a value, the next one replaces it.
    async fn shared_retained(&mut self, log: &dyn Log, chunks: &mut ChunkWriter) -> Result<()> {
        let mut wanted = current_values(log, self.progress).await?;
        let mut changes = Changes::open(log, self.progress).await?;
        while !wanted.is_empty()
            && let Some(records) = changes.next().await?
        {
            for (offset, record) in records {
                if wanted.get(&hash(&record)).is_some_and(|from| offset >= *from) {
                    wanted.remove(&hash(&record));
                    self.add_retained(&record.message, chunks).await?;
                }
            }
        }
        Ok(())
    }

    async fn add_retained(&mut self, message: &Message, chunks: &mut ChunkWriter) -> Result<()> {
        if message.payload.is_empty() || message.is_expired(unix_ms()) {
            return Ok(());
        }
        match message.topic.as_str().strip_prefix("$SYS/bans/") {
            Some(id) if id.starts_with("users/") => self.written.counts.users += 1,
            Some(id) => self.written.counts.bans += u64::from(!id.contains('/')),
            None => self.written.counts.retained_messages += 1,
        }
        chunks.add(&[], &message.encode()).await
    }
}

/// The offset of each value in a shared log, by the hash of its topic.
pub(crate) async fn current_values(log: &dyn Log, progress: &Progress) -> Result<HashMap<u128, Offset>> {
    let (mut changes, mut versions, mut values) =
        (Changes::open(log, progress).await?, Versions::default(), HashMap::new());
    while let Some(records) = changes.next().await? {
        for (offset, record) in records {
            match (versions.handle_read(offset, &record, unix_ms()), record.message.payload.is_empty()) {
                (true, false) => drop(values.insert(hash(&record), offset)),
                (true, true) => drop(values.remove(&hash(&record))),
                (false, _) => {}
            }
        }
    }
    Ok(values)
}

fn hash(record: &Record) -> u128 {
    xxh3_128(record.message.topic.as_str().as_bytes())
}

/// Reads a compacted log. It also reads what was appended meanwhile, because that can have replaced an unread value.
struct Changes<'a> {
    log: &'a dyn Log,
    scan: LogScan<'a>,
    end: Offset,
    extensions: u8,
}

impl<'a> Changes<'a> {
    async fn open(log: &'a dyn Log, progress: &'a Progress) -> Result<Self> {
        let offsets = bounds(log, RETAINED_PARTITION).await?;
        Ok(Self {
            log,
            scan: LogScan::new(log, RETAINED_PARTITION, offsets.start, progress),
            end: offsets.end,
            extensions: 3,
        })
    }

    async fn next(&mut self) -> Result<Option<Vec<(Offset, Record)>>> {
        loop {
            if let Some(records) = self.scan.next(self.end).await? {
                // Brokers also skip a record that they cannot decode.
                return Ok(Some(
                    records
                        .into_iter()
                        .filter_map(|one| Some((one.offset, Record::decode(one.bytes).ok()?)))
                        .collect(),
                ));
            }
            let end = bounds(self.log, RETAINED_PARTITION).await?.end;
            if end == self.end || self.extensions == 0 {
                return Ok(None);
            }
            (self.end, self.extensions) = (end, self.extensions - 1);
        }
    }
}
