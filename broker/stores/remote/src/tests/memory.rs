//! A database in memory that a test can interrupt, damage and roll back.

use crate::adapter::{
    Adapter, Append, Call, CallError, Changes, Connection, Entry, Expiry, Inspection, LANES, LastCommit,
    LogInfo, LogKey, LogPartition, Ownership, PAGE_ENTRIES, Page, Progress, Read, Reply, StatePage,
    StoreRecord, StoredBlock,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_store::queue_index::BLOCKS_BYTES_MAX;
use tidemill_store::{Bounds, LEAP};
use tokio::time::Instant;

#[derive(Clone, Default)]
pub(super) struct Memory(pub(super) Arc<Mutex<Data>>);

#[derive(Clone, Default)]
pub(super) struct Data {
    /// Calls that start now never complete.
    pub(super) is_frozen: bool,
    /// Calls take effect, but no write is confirmed.
    pub(super) has_no_replica: bool,
    pub(super) is_full: bool,
    /// The transfer time of a response that contains entries.
    pub(super) read_time: Duration,
    pub(super) refusal: Option<String>,
    /// The refusal also fails `connect`, as with PostgreSQL.
    pub(super) checks_on_connect: bool,
    pub(super) calls: usize,
    pub(super) record: Option<StoreRecord>,
    pub(super) partitions: BTreeMap<LogPartition, (Bounds, BTreeMap<Offset, Entry>)>,
    started: Option<Instant>,
    lanes: BTreeMap<u64, [u64; LANES]>,
    last_appends: BTreeMap<u64, (u64, Vec<Option<Offset>>)>,
    names: BTreeMap<String, LogInfo>,
    deleted: BTreeMap<LogKey, Instant>,
    groups: BTreeMap<PartitionGroup, Group>,
}

#[derive(Clone, Default)]
struct Group {
    token: u64,
    last: LastCommit,
    state: BTreeMap<Bytes, Bytes>,
    blocks: BTreeMap<(Partition, Offset), StoredBlock>,
}

impl Data {
    fn now_ms(&mut self) -> u64 {
        1_700_000_000_000 + self.started.get_or_insert_with(Instant::now).elapsed().as_millis() as u64
    }

    fn lane(&mut self, call: Call) -> &mut u64 {
        &mut self.lanes.entry(call.process).or_default()[usize::from(call.lane)]
    }

    fn check(&mut self, call: Call) -> Result<(), CallError> {
        if self.record.as_ref().is_none_or(|record| record.epoch != call.epoch)
            || *self.lane(call) < call.confirmed
        {
            return Err(CallError::Changed);
        }
        if *self.lane(call) > call.number { Err(CallError::Unknown("delayed".to_owned())) } else { Ok(()) }
    }

    fn confirm(&mut self, call: Call) -> Result<(), CallError> {
        *self.lane(call) = call.number;
        if self.has_no_replica { Err(CallError::TooFewReplicas("no replica".to_owned())) } else { Ok(()) }
    }

    fn add_log(&mut self, log: LogKey, partitions: u16) {
        for partition in (0..partitions).map(Partition) {
            self.partitions
                .entry(LogPartition { log, partition })
                .or_insert((Bounds { start: 0, end: 0 }, BTreeMap::new()));
        }
    }

    fn owned(&mut self, owner: Ownership) -> Result<&mut Group, CallError> {
        self.groups.get_mut(&owner.group).filter(|group| group.token == owner.token).ok_or(CallError::Fenced)
    }

    fn append(&mut self, append: &Append) -> Option<Offset> {
        let time_ms = self.now_ms();
        let (bounds, entries) = self.partitions.get_mut(&append.at)?;
        let first = bounds.end;
        for entry in &append.entries {
            bounds.end += u64::from(entry.count);
            entries.insert(bounds.end, Entry { end: bounds.end, time_ms, bytes: entry.bytes.clone() });
        }
        Some(first)
    }

    fn page(&self, read: &Read) -> Option<Page> {
        let (bounds, all) = self.partitions.get(&read.at)?;
        let mut later = all.range(read.from + 1..).map(|(_, entry)| entry);
        let entries = limited(later.clone(), read.bytes, |entry| entry.bytes.len());
        Some(Page { bounds: *bounds, is_partial: later.nth(entries.len()).is_some(), entries })
    }
}

fn limited<'a, T: Clone + 'a>(
    items: impl Iterator<Item = &'a T>,
    limit: usize,
    size: fn(&T) -> usize,
) -> Vec<T> {
    let within =
        items.scan(0, |bytes, item| (std::mem::replace(bytes, *bytes + size(item)) < limit).then_some(item));
    within.take(PAGE_ENTRIES).cloned().collect()
}

impl Memory {
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Data) -> Result<T, CallError>,
    ) -> Reply<'static, T> {
        let mut data = self.0.lock();
        data.calls += 1;
        let result = (!data.is_frozen).then(|| work(&mut data));
        Box::pin(async move {
            tokio::task::yield_now().await;
            let Some(result) = result else { return std::future::pending().await };
            result
        })
    }

    fn write<T: Send + 'static>(
        &self,
        call: Call,
        work: impl FnOnce(&mut Data) -> Result<T, CallError>,
    ) -> Reply<'static, T> {
        self.run(|data| {
            data.check(call)?;
            let result = work(data)?;
            data.confirm(call).map(|()| result)
        })
    }
}

impl Adapter for Memory {
    fn kind(&self) -> &'static str {
        "memory"
    }

    fn connect(&self) -> Reply<'_, Box<dyn Connection>> {
        self.run(|data| match data.refusal.clone().filter(|_| data.checks_on_connect) {
            Some(reason) => Err(CallError::Unusable(reason)),
            None => Ok(Box::new(self.clone()) as _),
        })
    }
}

impl Connection for Memory {
    fn inspect(&mut self, process: u64) -> Reply<'_, Inspection> {
        self.run(|data| {
            let (record, lanes) = (data.record.clone(), *data.lanes.entry(process).or_default());
            let found = Inspection { record, lanes, now_ms: data.now_ms(), ..Inspection::default() };
            data.refusal.clone().map(CallError::Unusable).map_or(Ok(found), Err)
        })
    }

    fn create<'a>(&'a mut self, record: &'a StoreRecord, partitioning: Partitioning) -> Reply<'a, ()> {
        self.run(|data| {
            data.record.get_or_insert_with(|| record.clone());
            data.add_log(LogKey::MESSAGES, partitioning.partition_count());
            data.add_log(LogKey::RETAINED, 1);
            Ok(())
        })
    }

    fn replace<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        self.run(|data| {
            if let Some(stored) = data.record.as_mut().filter(|stored| stored.epoch == former) {
                *stored = record.clone();
                data.partitions
                    .values_mut()
                    .for_each(|(bounds, _)| bounds.end = (bounds.end / LEAP + 2) * LEAP);
            }
            Ok(())
        })
    }

    fn rewrite<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        self.run(|data| {
            if let Some(stored) = data.record.as_mut().filter(|stored| stored.epoch == former) {
                *stored = record.clone();
            }
            if data.has_no_replica { Err(CallError::TooFewReplicas("no replica".to_owned())) } else { Ok(()) }
        })
    }

    fn ping(&mut self, call: Call) -> Reply<'_, ()> {
        self.write(call, |_| Ok(()))
    }

    fn append<'a>(&'a mut self, call: Call, appends: &'a [Append]) -> Reply<'a, Vec<Option<Offset>>> {
        self.write(call, |data| {
            if data.is_full {
                return Err(CallError::Full("no space".to_owned()));
            }
            if data.last_appends.get(&call.process).is_none_or(|(number, _)| *number != call.number) {
                let firsts = appends.iter().map(|append| data.append(append)).collect();
                data.last_appends.insert(call.process, (call.number, firsts));
            }
            Ok(data.last_appends[&call.process].1.clone())
        })
    }

    fn read<'a>(&'a mut self, call: Call, reads: &'a [Read]) -> Reply<'a, Vec<Option<Page>>> {
        let pages = self.run(|data| {
            data.check(call)?;
            let pages: Vec<_> = reads.iter().map(|read| data.page(read)).collect();
            if reads
                .iter()
                .zip(&pages)
                .any(|(read, page)| page.iter().any(|page| read.needs_confirmation(page.bounds.end)))
            {
                data.confirm(call)?;
            }
            Ok((pages, data.read_time))
        });
        Box::pin(async {
            let (pages, time) = pages.await?;
            if !time.is_zero() && pages.iter().flatten().any(|page| !page.entries.is_empty()) {
                tokio::time::sleep(time).await;
            }
            Ok(pages)
        })
    }

    fn trim(&mut self, call: Call, at: LogPartition, floor: Offset) -> Reply<'_, Option<(Bounds, Progress)>> {
        self.write(call, |data| {
            let Some((bounds, entries)) = data.partitions.get_mut(&at) else { return Ok(None) };
            if floor <= bounds.end {
                bounds.start = bounds.start.max(floor);
                entries.retain(|end, _| *end > floor);
            }
            Ok(Some((*bounds, Progress::Done)))
        })
    }

    fn forget<'a>(&'a mut self, call: Call, ends: &'a [Offset]) -> Reply<'a, ()> {
        self.write(call, |data| {
            let at = LogPartition { log: LogKey::RETAINED, partition: Partition(0) };
            ends.iter().for_each(|end| drop(data.partitions.get_mut(&at).unwrap().1.remove(end)));
            Ok(())
        })
    }

    fn open_log<'a>(&'a mut self, call: Call, name: &'a str, proposed: LogInfo) -> Reply<'a, LogInfo> {
        self.write(call, |data| {
            let log = *data.names.entry(name.to_owned()).or_insert(proposed);
            data.add_log(log.key, log.partitions);
            Ok(log)
        })
    }

    fn delete_log<'a>(&'a mut self, call: Call, name: &'a str) -> Reply<'a, ()> {
        self.write(call, |data| {
            data.deleted.extend(data.names.remove(name).map(|log| (log.key, Instant::now())));
            Ok(())
        })
    }

    fn clean(&mut self, call: Call, expiry: Expiry) -> Reply<'_, Progress> {
        self.write(call, |Data { partitions, deleted, .. }| {
            partitions
                .retain(|at, _| deleted.get(&at.log).is_none_or(|time| time.elapsed() < expiry.deleted_logs));
            Ok(Progress::Done)
        })
    }

    fn fence(&mut self, call: Call, owner: Ownership) -> Reply<'_, LastCommit> {
        Box::pin(async move {
            let previous = self.run(|data| Ok(data.groups.entry(owner.group).or_default().token)).await?;
            // Simulates the round trip.
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            let fenced = self.write(call, |data| {
                let group = data.groups.entry(owner.group).or_default();
                if group.token != previous {
                    return Err(CallError::Unknown("the token has changed".to_owned()));
                }
                group.token = owner.token;
                Ok(group.last)
            });
            fenced.await
        })
    }

    fn load(&mut self, call: Call, owner: Ownership, cursor: Option<Bytes>) -> Reply<'_, StatePage> {
        self.run(|data| {
            data.check(call)?;
            let rest = data.owned(owner)?.state.range(cursor.unwrap_or_default()..);
            let entries: Vec<_> = rest.take(100).map(|(key, value)| (key.clone(), value.clone())).collect();
            // The next page repeats this key.
            Ok(StatePage { next: entries.get(99).map(|(key, _)| key.clone()), entries })
        })
    }

    fn commit<'a>(&'a mut self, call: Call, owner: Ownership, changes: &'a Changes) -> Reply<'a, ()> {
        self.write(call, |data| {
            let (time_ms, group) = (data.now_ms(), data.owned(owner)?);
            if changes.number == group.last.number + 1 {
                group.last = LastCommit { number: changes.number, time_ms };
                group.state.extend(changes.puts.iter().cloned());
                changes.deletes.iter().for_each(|key| drop(group.state.remove(key)));
                for (trimmed, floor) in &changes.trims {
                    group.blocks.retain(|(partition, end), _| partition != trimmed || end > floor);
                }
                group
                    .blocks
                    .extend(changes.blocks.iter().map(|(of, block)| ((*of, block.end), block.clone())));
            }
            if changes.number == group.last.number { Ok(()) } else { Err(CallError::Fenced) }
        })
    }

    fn blocks(
        &mut self,
        call: Call,
        group: PartitionGroup,
        partition: Partition,
        from: Offset,
    ) -> Reply<'_, Vec<StoredBlock>> {
        self.run(|data| {
            data.check(call)?;
            let later = data
                .groups
                .entry(group)
                .or_default()
                .blocks
                .range((partition, from + 1)..(partition, Offset::MAX));
            Ok(limited(later.map(|(_, block)| block), BLOCKS_BYTES_MAX, |block| block.bytes.len()))
        })
    }
}
