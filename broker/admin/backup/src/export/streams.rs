//! Exports a stream partition: its state, the messages in its log with their timestamps, and its archive segments.

use super::{Exporter, REPAIR};
use crate::chunks::ChunkWriter;
use crate::manifest::{File, Name, Section, Subject, checksum};
use crate::store::{LogScan, bounds};
use crate::stream_state::StreamState;
use anyhow::{Result, ensure};
use bytes::Bytes;
use tidemill_archive::Archive;
use tidemill_contract::streams::MadeStream;
use tidemill_core::stream::field::Field;
use tidemill_core::stream::key::{Address, Part};
use tidemill_runtime::random::random_u64;
use tidemill_store::Log;
use tidemill_streams::owner::logged;

/// A backup checks a random sample of about this size among the copied segments of a stream partition.
const SAMPLE_BYTES: u64 = 64 << 20;

impl Exporter<'_> {
    pub(super) async fn stream(
        &mut self,
        stream: &MadeStream,
        address: Address,
        parts: Vec<(Part, Bytes)>,
    ) -> Result<()> {
        let (number, log) = (address.partition, self.store.stream_log(stream).await?);
        let mut state = StreamState::load(&stream.definition, address, parts)?;
        ensure!(
            state.partition.fits_rules(),
            "it was created with another key, partition count or archive; restore these settings"
        );
        let (shift, end) = (state.partition.shift(), bounds(&*log, number).await?.end);
        ensure!(
            !state.partition.is_end_lost() && state.partition.folded() <= end + shift,
            "its log was truncated; {REPAIR}"
        );
        let mut scan = LogScan::new(&*log, number, state.partition.folded() - shift, self.progress);
        while let Some(records) = scan.next(end).await? {
            for record in records {
                state.partition.handle_record(logged(record, shift))?;
            }
            state.partition.poll_closed();
        }
        drop(scan);
        let messages = self.hot_messages(&*log, &mut state).await?;
        let bridge =
            self.config.bridges.iter().find(|bridge| stream.definition.buffer_of() == Some(&bridge.name));
        ensure!(
            !self.is_final()
                || messages.is_empty()
                || bridge.is_none_or(|bridge| bridge.exactly_once.is_none()),
            "its bridge has exactlyOnce and unsent messages; let a broker send them, or remove exactlyOnce to accept duplicates"
        );
        let segments = self.archive_segments(stream, &state).await?;
        let state = ChunkWriter::new(&self.directory).write_all(&state.into_items()).await?;
        let subject =
            Subject::Stream { partition: number.0, definition: Box::new(stream.definition.clone()) };
        self.written.sections.push(Section { subject, state, messages, segments });
        Ok(())
    }

    async fn hot_messages(&mut self, log: &dyn Log, state: &mut StreamState) -> Result<Vec<File>> {
        let (number, partition, mut chunks) =
            (state.address.partition, &mut state.partition, ChunkWriter::new(&self.directory));
        let (mut scan, mut scanned_to) = (LogScan::new(log, number, 0, self.progress), 0);
        for block in partition.export_blocks().into_iter().filter(|block| block.messages > 0) {
            let (shift, has_gap) =
                (partition.shift_at(block.first), partition.has_gap_in(block.first..block.end));
            let (mut next, mut records) = (block.first, Vec::new());
            while next < block.end {
                if let Some(gap) = partition.gap_at(next) {
                    next = gap.end;
                    continue;
                }
                if scanned_to != next - shift {
                    scan = LogScan::new(log, number, next - shift, self.progress);
                }
                next = partition.next_gap(next).min(block.end);
                scanned_to = next - shift;
                while let Some(more) = scan.next(scanned_to).await? {
                    records.extend(more.into_iter().map(|record| logged(record, shift)));
                }
            }
            let run = block.replay(number, records)?;
            let is_same = run.entries.last().is_some_and(|last| last.timestamp == block.last);
            ensure!(is_same || has_gap, "its log has lost records after offset {}; {REPAIR}", block.first);
            for entry in run.since(partition.sent()) {
                chunks.add(&(entry.offset, entry.timestamp).to_bytes(), &entry.message.encode()).await?;
                self.written.counts.stream_messages += 1;
            }
        }
        chunks.finish().await
    }

    /// The name of a copy is `SEGMENT.CHECKSUM`, so a later backup can list it without reading it.
    async fn archive_segments(&mut self, stream: &MadeStream, state: &StreamState) -> Result<Vec<File>> {
        let Some(location) = &stream.definition.archive else { return Ok(Vec::new()) };
        let archive = Archive::new(location, &self.config.cluster.0, &stream.id());
        let (copies, mut files) = (self.segments.list().await?.files, Vec::new());
        let segments: Vec<_> = state.partition.readable_segments().copied().collect();
        let total: u64 = segments.iter().map(|segment| segment.seal.bytes).sum();
        for segment in segments {
            let (prefix, bytes) = (format!("{}.", segment.name), segment.seal.bytes);
            let mut known = copies
                .range(prefix.clone()..)
                .map_while(|(name, size)| Some((name.strip_prefix(&prefix)?, *size)));
            let mut known =
                known.find(|(checksum, size)| checksum.len() == 16 && *size == bytes).map(|(checksum, _)| {
                    File { name: Name(format!("{prefix}{checksum}")), bytes, checksum: checksum.to_owned() }
                });
            if let Some(file) = known.as_ref().filter(|_| random_u64() % total.max(1) < SAMPLE_BYTES) {
                match self.segments.read(file).await {
                    Ok(content) => self.progress.add(content.len()).await,
                    Err(_) => known = None,
                }
            }
            files.push(match known {
                Some(file) => file,
                None => {
                    let has_gap = state.partition.has_gap_in(segment.name.first..segment.name.end);
                    let content = archive.read_file(state.address.partition, &segment, has_gap).await?;
                    self.progress.add(content.len()).await;
                    self.segments.write(format!("{prefix}{}", checksum(&content)), content).await?
                }
            });
            self.written.counts.stream_messages += segment.messages;
        }
        Ok(files)
    }
}
