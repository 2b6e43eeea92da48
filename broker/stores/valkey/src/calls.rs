//! Translates each call of the adapter interface into script operations.

use crate::info::{FSYNC_SETTINGS, Info};
use crate::script::{APPEND, APPEND_TO_RESERVE, GROUPS, LOGS, STORE, Script};
use crate::session::Session;
use bytes::Bytes;
use tidemill_contract::config::ValkeyDurability;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_store::queue_index::BLOCKS_BYTES_MAX;
use tidemill_store::{Bounds, LEAP};
use tidemill_store_remote::adapter::{
    Append, Call, CallError, Changes, Connection, Entry, Expiry, Inspection, LANES, LastCommit, LogInfo,
    LogKey, LogPartition, NUMBER_MAX, Ownership, PAGE_ENTRIES, Page, Progress, READ_CALL_BYTES, Read, Reply,
    StatePage, StoreRecord, StoredBlock,
};

const RETAINED_KEY: &str = "log:1:0";
const DELETED_KEY: &str = "deleted";

/// The end, the time and the bytes of each entry.
type RawEntries = Vec<(Offset, u64, Bytes)>;
type RawPage = (Offset, Offset, bool, RawEntries);

fn page((start, end, is_partial, entries): RawPage) -> Page {
    let entries = entries.into_iter().map(|(end, time_ms, bytes)| Entry { end, time_ms, bytes }).collect();
    Page { bounds: Bounds { start, end }, entries, is_partial }
}

fn progress(has_more: bool) -> Progress {
    if has_more { Progress::More } else { Progress::Done }
}

fn index_key(partition: Partition) -> String {
    format!("index:{}", partition.0)
}

impl Session {
    async fn append_with(
        &mut self,
        script: &'static Script,
        call: Call,
        appends: &[Append],
    ) -> Result<Vec<Option<Offset>>, CallError> {
        let mut request = script.call("append", call).arg(appends.len());
        for append in appends {
            request = request.partition(append.at);
        }
        for append in appends {
            request = request.arg(append.entries.len());
            for entry in &append.entries {
                request = request.arg(entry.count).bytes(&entry.bytes);
            }
        }
        let ends: Vec<i64> = self.write(request).await?;
        Ok(ends.into_iter().map(|end| end.try_into().ok()).collect())
    }
}

impl Connection for Session {
    fn inspect(&mut self, process: u64) -> Reply<'_, Inspection> {
        Box::pin(async move {
            let names = FSYNC_SETTINGS.map(|(name, _)| name);
            let [info, config] =
                self.link.send(redis::pipe().cmd("INFO").cmd("CONFIG").arg("GET").arg(&names[..])).await?;
            let info = Info(self.link.parse(info)?);
            let warnings = info
                .check(&self.link.parse(config).unwrap_or_default(), self.durability)
                .map_err(|reason| CallError::Unusable(format!("{} {reason}", self.link.address)))?;
            let replicas = self.observe(&info)?;
            let request = STORE.operation("inspect").key(RETAINED_KEY).arg(process).arg(LANES);
            let (record, lanes, now_ms): (Option<(u64, String)>, Vec<u64>, u64) = self.query(request).await?;
            Ok(Inspection {
                record: record.map(|(epoch, document)| StoreRecord { epoch, document }),
                lanes: lanes.try_into().map_err(|_| self.link.unexpected())?,
                now_ms,
                version: info.version(),
                replicas: (self.durability != ValkeyDurability::Server).then_some(replicas),
                used_bytes: info.number("used_memory"),
                limit_bytes: info.memory_limit(),
                warnings,
            })
        })
    }

    fn create<'a>(&'a mut self, record: &'a StoreRecord, partitioning: Partitioning) -> Reply<'a, ()> {
        let request = STORE.operation("create").key(RETAINED_KEY).arg(record.epoch).arg(&record.document);
        Box::pin(self.write(request.arg(partitioning.partition_count())))
    }

    fn replace<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        Box::pin(
            self.write(
                STORE.operation("replace").arg(former).arg(record.epoch).arg(&record.document).arg(LEAP),
            ),
        )
    }

    fn rewrite<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        Box::pin(
            self.write(STORE.operation("replace").arg(former).arg(record.epoch).arg(&record.document).arg(0)),
        )
    }

    fn ping(&mut self, call: Call) -> Reply<'_, ()> {
        Box::pin(async move {
            let request = STORE.call("ping", call).arg(self.required_replicas()?).arg(&self.replication_id);
            self.write(request).await
        })
    }

    fn append<'a>(&'a mut self, call: Call, appends: &'a [Append]) -> Reply<'a, Vec<Option<Offset>>> {
        Box::pin(async move {
            match self.append_with(&APPEND, call, appends).await {
                Err(CallError::Full(reason)) => Err(CallError::Full(reason + self.largest_log().await)),
                result => result,
            }
        })
    }

    fn append_to_reserve<'a>(
        &'a mut self,
        call: Call,
        appends: &'a [Append],
    ) -> Reply<'a, Vec<Option<Offset>>> {
        Box::pin(async move {
            let [info] = self.link.send(redis::pipe().cmd("INFO").arg("memory")).await?;
            let has_room = Info(self.link.parse(info)?).has_reserve();
            self.append_with(if has_room { &APPEND_TO_RESERVE } else { &APPEND }, call, appends).await
        })
    }

    fn read<'a>(&'a mut self, call: Call, reads: &'a [Read]) -> Reply<'a, Vec<Option<Page>>> {
        let mut request = LOGS.call("read", call).arg(READ_CALL_BYTES).arg(PAGE_ENTRIES).arg(reads.len());
        for read in reads {
            let confirmed_end = read.confirmed_end.map_or(-1, i128::from);
            request = request.partition(read.at).arg(read.from).arg(read.bytes).arg(confirmed_end);
        }
        Box::pin(async move {
            let (must_confirm, pages): (bool, Vec<Option<RawPage>>) = self.query(request).await?;
            if must_confirm {
                self.confirm().await?;
            }
            Ok(pages.into_iter().map(|raw| raw.map(page)).collect())
        })
    }

    fn trim(&mut self, call: Call, at: LogPartition, floor: Offset) -> Reply<'_, Option<(Bounds, Progress)>> {
        Box::pin(async move {
            let result: Option<(Offset, Offset, bool)> =
                self.write(LOGS.call("trim", call).partition(at).arg(floor)).await?;
            Ok(result.map(|(start, end, has_more)| (Bounds { start, end }, progress(has_more))))
        })
    }

    fn forget<'a>(&'a mut self, call: Call, ends: &'a [Offset]) -> Reply<'a, ()> {
        let request = LOGS.call("forget", call).key(RETAINED_KEY);
        Box::pin(self.write(ends.iter().fold(request, |request, end| request.arg(end))))
    }

    fn open_log<'a>(&'a mut self, call: Call, name: &'a str, proposed: LogInfo) -> Reply<'a, LogInfo> {
        let request = LOGS.call("open_log", call).arg(name).arg(proposed.key.0).arg(proposed.partitions);
        Box::pin(async move {
            let (key, partitions) = self.write(request).await?;
            Ok(LogInfo { key: LogKey(key), partitions })
        })
    }

    fn delete_log<'a>(&'a mut self, call: Call, name: &'a str) -> Reply<'a, ()> {
        Box::pin(self.write(LOGS.call("delete_log", call).key(DELETED_KEY).arg(name)))
    }

    fn clean(&mut self, call: Call, expiry: Expiry) -> Reply<'_, Progress> {
        let [logs_ms, lanes_ms] =
            [expiry.deleted_logs, expiry.lanes].map(|age| age.as_millis().min(NUMBER_MAX.into()));
        Box::pin(async move {
            let request = LOGS.call("expired_log", call).key(DELETED_KEY).arg(logs_ms);
            let Some((log, partitions)) = self.query::<Option<(u64, u16)>>(request).await? else {
                return self
                    .write(STORE.call("expire_lanes", call).arg(lanes_ms).arg(LANES))
                    .await
                    .map(progress);
            };
            let mut request = LOGS.call("drop_log", call).key(DELETED_KEY).arg(format!("{log} {partitions}"));
            for partition in 0..partitions {
                request =
                    request.partition(LogPartition { log: LogKey(log), partition: Partition(partition) });
            }
            self.write(request).await.map(|()| Progress::More)
        })
    }

    fn fence(&mut self, call: Call, owner: Ownership) -> Reply<'_, LastCommit> {
        Box::pin(async move {
            let previous: u64 = self.query(GROUPS.call("token", call).owner(owner)).await?;
            let (number, time_ms) = self.write(GROUPS.call("fence", call).owner(owner).arg(previous)).await?;
            Ok(LastCommit { number, time_ms })
        })
    }

    fn load(&mut self, call: Call, owner: Ownership, cursor: Option<Bytes>) -> Reply<'_, StatePage> {
        // The order of HSCAN differs between server processes, so the scan starts again after a failover or a restart.
        let server = format!("{} {} ", self.run_id, self.replication_id);
        let position = cursor.as_deref().and_then(|cursor| cursor.strip_prefix(server.as_bytes()));
        let request =
            GROUPS.call("load", call).owner(owner).arg(String::from_utf8_lossy(position.unwrap_or(b"0")));
        Box::pin(async move {
            let (position, entries): (String, _) = self.query(request).await?;
            Ok(StatePage { entries, next: (position != "0").then(|| format!("{server}{position}").into()) })
        })
    }

    fn commit<'a>(&'a mut self, call: Call, owner: Ownership, changes: &'a Changes) -> Reply<'a, ()> {
        let mut request =
            GROUPS.call("commit", call).owner(owner).arg(changes.number).arg(changes.puts.len());
        for (key, value) in &changes.puts {
            request = request.bytes(key).bytes(value);
        }
        request = request.arg(changes.deletes.len());
        for key in &changes.deletes {
            request = request.bytes(key);
        }
        request = request.arg(changes.trims.len());
        for (partition, floor) in &changes.trims {
            request = request.key(index_key(*partition)).arg(floor);
        }
        for (partition, block) in &changes.blocks {
            request = request.key(index_key(*partition)).arg(block.end).bytes(&block.bytes);
        }
        Box::pin(self.write(request))
    }

    fn blocks(
        &mut self,
        call: Call,
        _group: PartitionGroup,
        partition: Partition,
        from: Offset,
    ) -> Reply<'_, Vec<StoredBlock>> {
        let request = GROUPS.call("blocks", call).key(index_key(partition)).arg(from.min(NUMBER_MAX));
        Box::pin(async move {
            let blocks: RawEntries = self.query(request.arg(BLOCKS_BYTES_MAX).arg(PAGE_ENTRIES)).await?;
            Ok(blocks.into_iter().map(|(end, _, bytes)| StoredBlock { end, bytes }).collect())
        })
    }
}
