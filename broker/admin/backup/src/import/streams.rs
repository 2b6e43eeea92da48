//! Imports a stream partition.
//!
//! An append would change the timestamp of a message, so all messages go to the archive. Only a bridge buffer is appended.

use super::Pass;
use crate::chunks::Item;
use crate::manifest::Section;
use crate::store::bounds;
use crate::stream_state::StreamState;
use anyhow::{Context, Result};
use serde_json::json;
use std::sync::Arc;
use tidemill_archive::Archive;
use tidemill_contract::streams::{MadeStream, Retention, Stream};
use tidemill_core::message::Message;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::stream::entry::{Entry, Run};
use tidemill_core::stream::field::Field;
use tidemill_core::stream::key::{Address, StreamKey};
use tidemill_core::stream::manifest::is_sparse;
use tidemill_core::stream::segment::{Seal, Segment, SegmentName};

impl Pass<'_> {
    /// Records what the config lacks for a stream partition. Returns whether it can take the partition.
    fn check_definition(&mut self, section: &Section, before: &Stream) -> bool {
        let (name, has_messages) =
            (before.name.escape_debug(), !(section.messages.is_empty() && section.segments.is_empty()));
        let Some(now) = self.import.catalog.get(&before.name).map(|made| &made.definition) else {
            if before.buffer_of().is_some() {
                self.checked.warnings.extend(has_messages.then(|| {
                    format!(
                        "the unsent messages in {name} are not imported, because the config lacks that bridge"
                    )
                }));
            } else {
                let definition = json!(Stream { retention: before.kept(), ..before.clone() });
                self.checked.unmet.insert(format!("the config lacks the stream {name}; add it with a new archive.url; its definition was {definition}"));
            }
            return false;
        };
        let fixed = |stream: &Stream| json!({"partitions": stream.partitions, "key": stream.key, "tenant": stream.tenant});
        let is_changed = fixed(now) != fixed(before) || now.buffer_of() != before.buffer_of();
        if is_changed {
            self.checked.unmet.insert(format!("the stream {name} must keep {}", fixed(before)));
        }
        let is_stream = before.buffer_of().is_none();
        let lacks_archive = is_stream && has_messages && now.archive.is_none();
        if lacks_archive {
            self.checked.unmet.insert(format!(
                "the stream {name} needs an archive location for its messages; set its archive.url"
            ));
        }
        if is_stream && now.kept() == Retention::default() && now.kept() != before.kept() {
            self.checked.warnings.insert(format!(
                "the stream {name} would keep its messages forever; set its retention, which was {}",
                json!(before.kept())
            ));
        }
        !(is_changed || lacks_archive)
    }

    pub(super) async fn stream(&mut self, section: &Section, source: &Stream, partition: u16) -> Result<()> {
        let fits = self.check_definition(section, source);
        let Some(stream) = self.import.catalog.get(&source.name).filter(|_| fits) else {
            // These messages count for the size limit, because the corrected config must take them.
            let mut chunks =
                self.import.chunks(if source.buffer_of().is_none() { &section.messages } else { &[] });
            while let Some(items) = chunks.next().await? {
                self.decode(items)?;
            }
            return Ok(());
        };
        let address = Address { stream: stream.id().into(), partition: Partition(partition) };
        let items = self.import.chunks(&section.state).read_all().await?;
        let parts = items.into_iter().map(|(key, value)| Ok((StreamKey::decode(key)?.part, value)));
        let mut state = StreamState::load(&stream.definition, address, parts.collect::<Result<_>>()?)?;
        if !state.partition.fits_rules() {
            let name = &stream.definition.name;
            self.checked
                .unmet
                .insert(format!("the stream {name} needs its key, its partitions and an archive"));
            return Ok(());
        }
        if let Some(location) = &stream.definition.archive {
            self.fill_archive(
                section,
                &Archive::new(location, &self.import.config.cluster.0, &stream.id()),
                &mut state,
            )
            .await?;
            state.partition.replace_log(0, false);
        } else {
            let start = self.fill_buffer(section, stream, Partition(partition)).await?;
            state.partition.replace_log(start, source.buffer_of().is_some());
        }
        let home = state.address.home(self.partitioning);
        self.target.writes.extend(state.into_items().into_iter().map(|(key, value)| (home, key, value)));
        Ok(())
    }

    /// Returns the offset of the first record. An earlier attempt can have appended records before it.
    async fn fill_buffer(
        &mut self,
        section: &Section,
        stream: &MadeStream,
        partition: Partition,
    ) -> Result<Offset> {
        let (mut log, mut offsets) = (None, 0..0);
        if let Some(writer) = &self.writer {
            let log = log.insert(writer.store.stream_log(stream).await?);
            log.admit(partition);
            offsets = bounds(&**log, partition).await.map(|bounds| bounds.end..bounds.end)?;
        }
        let mut chunks = self.import.chunks(&section.messages);
        while let Some(items) = chunks.next().await? {
            for entry in self.decode(items)? {
                let Some((writer, log)) = self.writer.as_mut().zip(log.as_deref()) else { break };
                writer.appends.append(log, partition, &entry.message, None).await?;
                offsets.end += 1;
            }
            self.flush().await?;
        }
        if let Some((writer, log)) = self.writer.as_mut().zip(log.as_deref()) {
            writer.appends.confirm(log, partition, offsets.end).await?;
        }
        Ok(offsets.start)
    }

    async fn fill_archive(
        &mut self,
        section: &Section,
        archive: &Archive,
        state: &mut StreamState,
    ) -> Result<()> {
        let number = state.address.partition;
        let is_own = |file: &str| {
            SegmentName::parse(file).is_some_and(|name| name.identity == state.partition.identity())
        };
        if archive.list(number).await?.iter().any(|listed| is_own(&listed.file)) {
            self.checked.used_archives.insert(format!(
                "the archive of the stream {} has files of the source or of another import; set another archive.url",
                state.address.stream
            ));
        }
        for file in &section.segments {
            let name = SegmentName::parse(&file.name.0)
                .with_context(|| format!("{} is not a segment", file.name.0))?;
            let content = self.import.backup.segments.read(file).await?;
            self.import.progress.add(content.len()).await;
            if self.writer.is_some() {
                archive.write_file(number, name, content).await?;
            }
            self.flush().await?;
        }
        let mut chunks = self.import.chunks(&section.messages);
        while let Some(items) = chunks.next().await? {
            for entries in self
                .decode(items)?
                .chunk_by(|first, next| !is_sparse(&(first.offset..next.offset.max(first.offset)), 0))
            {
                self.add_segment(archive, state, entries).await?;
            }
        }
        if state.partition.seam() < state.partition.folded() {
            self.add_segment(archive, state, &[]).await?;
        }
        Ok(())
    }

    /// Without entries, the segment covers the remaining offsets. A repeated import writes the same names.
    async fn add_segment(
        &mut self,
        archive: &Archive,
        state: &mut StreamState,
        entries: &[Entry],
    ) -> Result<()> {
        let partition = &mut state.partition;
        let (end, last) = match entries.last() {
            Some(last) => (last.offset + 1, last.timestamp),
            None => (partition.folded(), partition.status().last.unwrap_or_default()),
        };
        let name =
            SegmentName { first: partition.seam(), end, epoch: 0, identity: partition.identity(), number: 0 };
        let run = || Arc::new(Run { offsets: name.first..end, entries: entries.to_vec() });
        let seal = match self.writer {
            Some(_) => archive.write(state.address.partition, name, vec![run()]).await?,
            None => Seal::default(),
        };
        partition.handle_archived(Segment { name, seal, messages: entries.len() as u64, last });
        self.flush().await
    }

    fn decode(&mut self, items: Vec<Item>) -> Result<Vec<Entry>> {
        let decode = |(key, value)| {
            let ((offset, timestamp), message) = (Field::from_bytes(key)?, Arc::new(Message::decode(value)?));
            self.note_size(&message);
            Ok(Entry { offset, timestamp, message })
        };
        items.into_iter().map(decode).collect()
    }
}
