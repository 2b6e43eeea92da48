//! Commits the state of an import in batches.

use super::appends::Appends;
use super::marker::receipt_key;
use crate::Store;
use crate::store::commit;
use anyhow::Result;
use bytes::Bytes;
use futures::future::try_join_all;
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_core::queue::queue_index::Block;
use tidemill_core::transfer::{IMPORT_MARKER, Write};
use tidemill_store::queue_index::IndexWrite;
use tidemill_store::state::{Commit, OpenedGroup, StateWrite};
use tokio::time::Instant;

/// All partition groups commit when one has this much.
const COMMIT_BYTES: usize = 512 << 10;
/// Only a commit detects that another import has fenced this one.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Writer<'a> {
    pub(super) store: &'a Store,
    pub(super) appends: Appends,
    id: Bytes,
    groups: Vec<Group>,
    probed: Instant,
}

struct Group {
    opened: OpenedGroup,
    /// The partition of the marker.
    first: Partition,
    pending: Commit,
    bytes: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(store: &'a Store, groups: Vec<OpenedGroup>, id: &str) -> Self {
        let groups = groups.into_iter().zip(store.partitioning.partitions());
        let groups = groups
            .map(|(opened, first)| Group { opened, first, pending: Commit::default(), bytes: 0 })
            .collect();
        Self { store, appends: Appends::new(), id: id.to_owned().into(), groups, probed: Instant::now() }
    }

    /// Stores the markers, and then deletes the state of an earlier attempt.
    pub(super) async fn begin(&mut self) -> Result<()> {
        self.set_in_each_group(&IMPORT_MARKER, Some(&self.id.clone()));
        self.commit_all().await?;
        let previous: Vec<_> =
            self.groups.iter_mut().flat_map(|group| std::mem::take(&mut group.opened.entries)).collect();
        for entry in previous.into_iter().filter(|entry| entry.key != IMPORT_MARKER) {
            self.pending(entry.partition, entry.key.len()).await?.writes.push(StateWrite {
                partition: entry.partition,
                key: entry.key,
                value: None,
            });
        }
        for partition in self.store.partitioning.partitions() {
            let clear = self.store.state.index().map(|_| IndexWrite::Clear { partition });
            self.pending(partition, 0).await?.index.extend(clear);
        }
        self.commit_all().await
    }

    pub(super) async fn add(&mut self, writes: Vec<Write>, blocks: Vec<(Partition, Block)>) -> Result<()> {
        for (partition, key, value) in writes {
            self.pending(partition, key.len() + value.len()).await?.writes.push(StateWrite {
                partition,
                key,
                value: Some(value),
            });
        }
        let has_index = self.store.state.index().is_some();
        for (partition, block) in blocks.into_iter().filter(|_| has_index) {
            self.pending(partition, block.bytes.len())
                .await?
                .index
                .push(IndexWrite::Block { partition, block });
        }
        if self.probed.elapsed() >= PROBE_INTERVAL {
            let marker =
                StateWrite { partition: Partition(0), key: IMPORT_MARKER, value: Some(self.id.clone()) };
            commit(&mut *self.groups[0].opened.writer, vec![marker].into()).await?;
            self.probed = Instant::now();
        }
        Ok(())
    }

    /// Replaces the markers after everything else is committed.
    pub(super) async fn finish(mut self, url: &str) -> Result<()> {
        self.commit_all().await?;
        self.set_in_each_group(&IMPORT_MARKER, None);
        self.set_in_each_group(&receipt_key(), Some(&url.to_owned().into()));
        self.commit_all().await
    }

    fn set_in_each_group(&mut self, key: &Bytes, value: Option<&Bytes>) {
        for group in &mut self.groups {
            group.pending.writes.push(StateWrite {
                partition: group.first,
                key: key.clone(),
                value: value.cloned(),
            });
        }
    }

    /// The commit that takes `bytes` more for `partition`.
    async fn pending(&mut self, partition: Partition, bytes: usize) -> Result<&mut Commit> {
        let number = usize::from(self.store.partitioning.group_of(partition).0);
        if self.groups[number].bytes >= COMMIT_BYTES {
            self.commit_all().await?;
        }
        self.groups[number].bytes += bytes + size_of::<StateWrite>();
        Ok(&mut self.groups[number].pending)
    }

    async fn commit_all(&mut self) -> Result<()> {
        let commits =
            self.groups.iter_mut().filter(|group| group.pending != Commit::default()).map(|group| {
                group.bytes = 0;
                commit(&mut *group.opened.writer, std::mem::take(&mut group.pending))
            });
        try_join_all(commits).await.map(drop)
    }
}
