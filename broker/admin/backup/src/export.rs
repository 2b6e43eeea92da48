//! Copies a store to files. The final export and the online backup share the [`Exporter`].

mod queues;
pub(crate) mod retained;
mod streams;
pub(crate) mod unsettled;

use crate::chunks::{ChunkWriter, Directory, Item};
use crate::manifest::{Manifest, Part, Section, Subject};
use crate::store::{bounds, commit};
use crate::{Progress, Repository, Store};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use tidemill_contract::admin::backups::{Backup, BackupCounts};
use tidemill_contract::bridges::CLIENT_ID_PREFIX;
use tidemill_contract::config::Config;
use tidemill_contract::streams::Catalog;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::stream::key::{self, Address, StreamKey};
use tidemill_core::transfer::IMPORT_MARKER;
use tidemill_owner::stream_state::take_entries;
use tidemill_store::state::{StateEntry, StateWrite};
use unsettled::Unsettled;

const REPAIR: &str = "start a broker, and resolve its health issues";

pub(crate) struct Exporter<'a> {
    pub(crate) store: &'a Store,
    pub(crate) config: &'a Config,
    pub(crate) catalog: &'a Catalog,
    pub(crate) directory: Directory,
    pub(crate) segments: Directory,
    pub(crate) progress: &'a Progress,
    /// `None` in an online backup.
    pub(crate) unsettled: Option<Unsettled>,
    pub(crate) written: Written,
}

/// The content of the next [`Part`].
#[derive(Default)]
pub(crate) struct Written {
    sections: Vec<Section>,
    counts: BackupCounts,
    warnings: Vec<String>,
}

/// Exports a store that no broker uses. It changes no data in the store.
pub async fn export_final(
    store: &Store,
    config: &Config,
    catalog: &Catalog,
    repository: &Repository,
    progress: &Progress,
) -> Result<Backup> {
    progress.begin("Loading the state", None);
    let mut groups = store.open_groups().await?;
    ensure!(
        groups.iter().any(|group| !group.entries.is_empty()),
        "the store is empty; check --config, --data and --set"
    );
    ensure!(
        groups.iter().all(|group| group.of_other_log.is_empty()),
        "the message log was recreated; {REPAIR}"
    );
    let entries = || groups.iter().flat_map(|group| &group.entries);
    ensure!(entries().all(|entry| entry.key != IMPORT_MARKER), "the store has an unfinished import");
    let unsettled = Some(Unsettled::search(store, entries(), progress).await?);

    progress.begin("Exporting", None);
    let mut manifest = Manifest::new(config, None);
    manifest.has_older_source = store.state.storage_format() < 4;
    let directory = repository.root.child(&manifest.id.0);
    let mut exporter = Exporter {
        store,
        config,
        catalog,
        segments: directory.clone(),
        directory,
        progress,
        unsettled,
        written: Written::default(),
    };
    let export = async {
        for (group, opened) in store.partitioning.groups().zip(&mut groups) {
            let starts = exporter.log_starts(group).await?;
            exporter.positions(&opened.entries).await?;
            exporter.group(group, std::mem::take(&mut opened.entries), starts).await?;
        }
        exporter.retained().await?;
        manifest.parts.push(exporter.finish().await?);
        // The deletion of an absent key fails if a broker has started in the meantime.
        let probes = store.partitioning.partitions().zip(&mut groups).map(|(partition, group)| {
            commit(&mut *group.writer, vec![StateWrite { partition, key: IMPORT_MARKER, value: None }].into())
        });
        try_join_all(probes).await?;
        repository.complete(&manifest).await
    };
    let result = Box::pin(export).await;
    if result.is_err() {
        drop(repository.delete(&manifest.id.0).await);
    }
    result
}

impl Exporter<'_> {
    /// Call it before the state is read. A later trim then fails the export, and does not look like a loss.
    pub(crate) async fn log_starts(&self, group: PartitionGroup) -> Result<Vec<(Partition, Offset)>> {
        let mut starts = Vec::new();
        for partition in self.store.partitioning.partitions_of(group) {
            starts.push((partition, bounds(&*self.store.log, partition).await?.start));
        }
        Ok(starts)
    }

    /// Exports the queues and the stream partitions of a partition group.
    pub(crate) async fn group(
        &mut self,
        group: PartitionGroup,
        mut entries: Vec<StateEntry>,
        starts: Vec<(Partition, Offset)>,
    ) -> Result<()> {
        let (mut streams, partitioning) = (take_entries(&mut entries)?, self.store.partitioning);
        for (partition, start) in starts {
            let own = entries
                .extract_if(.., |entry| entry.partition == partition)
                .map(|entry| (entry.key, entry.value))
                .collect();
            self.queues(partition, own, start)
                .await
                .with_context(|| format!("cannot export partition {}", partition.0))?;
        }
        for stream in &self.catalog.streams {
            for partition in (0..stream.definition.partitions).map(Partition) {
                let address = Address { stream: stream.id().into(), partition };
                let state = streams.remove(&address);
                // The config of a stopped broker can have a stream that was never created.
                if partitioning.group_of(address.home(partitioning)) == group
                    && (state.is_some() || !self.is_final())
                {
                    let exported = Box::pin(self.stream(stream, address, state.unwrap_or_default())).await;
                    exported.with_context(|| {
                        format!(
                            "cannot export partition {} of the stream {}",
                            partition.0, stream.definition.name
                        )
                    })?;
                }
            }
        }
        for id in streams.into_keys().map(|address| address.stream).collect::<BTreeSet<_>>() {
            if !id.starts_with(CLIENT_ID_PREFIX)
                && self.catalog.deleted.iter().all(|deleted| deleted.id() != *id)
            {
                ensure!(
                    !self.is_final(),
                    "the store has the undefined stream {id}; use the config and the data directory of the broker"
                );
                self.written
                    .warnings
                    .push(format!("the stream {id} has no definition, and is not in the backup"));
            }
        }
        Ok(())
    }

    /// An online backup exports the positions of inbound routes first, so it has all messages before them.
    pub(crate) async fn positions(&mut self, entries: &[StateEntry]) -> Result<()> {
        let is_position = |key: StreamKey| {
            key.part == key::Part::Bridge && key.address.stream.starts_with(CLIENT_ID_PREFIX)
        };
        let items: Vec<Item> = (entries.iter())
            .filter(|entry| {
                StreamKey::is_one(&entry.key) && StreamKey::decode(entry.key.clone()).is_ok_and(is_position)
            })
            .map(|entry| (entry.key.clone(), entry.value.clone()))
            .collect();
        if !items.is_empty() {
            let state = ChunkWriter::new(&self.directory).write_all(&items).await?;
            self.written.sections.push(Section {
                subject: Subject::Positions,
                state,
                messages: Vec::new(),
                segments: Vec::new(),
            });
        }
        Ok(())
    }

    pub(crate) async fn finish(self) -> Result<Part> {
        let Written { sections, mut counts, warnings } = self.written;
        let file = self.directory.add("json", serde_json::to_vec(&sections)?.into()).await?;
        let files = sections
            .iter()
            .flat_map(|section| [&section.state, &section.messages, &section.segments])
            .flatten();
        counts.bytes = files.chain([&file]).map(|file| file.bytes).sum();
        Ok(Part { file, counts, warnings })
    }

    fn is_final(&self) -> bool {
        self.unsettled.is_some()
    }
}
