//! Converts each call to the parameters of its procedure, and decodes the result.

use crate::schema;
use crate::session::{Response, Session, bigint, malformed};
use bytes::Bytes;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_store::queue_index::BLOCKS_BYTES_MAX;
use tidemill_store::{Bounds, LEAP};
use tidemill_store_remote::adapter::{
    Append, Call, CallError, Changes, Connection, Entry, Expiry, Inspection, LastCommit, LogInfo, LogKey,
    LogPartition, Ownership, PAGE_ENTRIES, Page, Progress, READ_CALL_BYTES, Read, Reply, StatePage,
    StoreRecord, StoredBlock,
};

/// The parameter `p_call`.
fn header(call: Call) -> Vec<i64> {
    [call.epoch, call.process, call.lane.into(), call.number, call.confirmed].map(bigint).to_vec()
}

fn array<'a, T, U>(items: &'a [T], field: impl Fn(&'a T) -> U) -> Vec<U> {
    items.iter().map(field).collect()
}

fn progress(has_more: bool) -> Progress {
    if has_more { Progress::More } else { Progress::Done }
}

fn bounds(start: Option<i64>, end: Option<i64>) -> Option<Bounds> {
    Some(Bounds { start: start?.cast_unsigned(), end: end?.cast_unsigned() })
}

fn numbers(row: &Response, column: usize) -> Result<impl Iterator<Item = u64>, CallError> {
    Ok(row.list(column)?.into_iter().map(i64::cast_unsigned))
}

fn blobs(row: &Response, column: usize) -> Result<impl Iterator<Item = Bytes>, CallError> {
    Ok(row.list::<&[u8]>(column)?.into_iter().map(Bytes::copy_from_slice))
}

fn pages(row: &Response) -> Result<Vec<Option<Page>>, CallError> {
    let entries = numbers(row, 4)?.zip(numbers(row, 5)?).zip(blobs(row, 6)?);
    let mut entries = entries.map(|((end, time_ms), bytes)| Entry { end, time_ms, bytes });
    let heads = row.list(0)?.into_iter().zip(row.list(1)?).zip(numbers(row, 2)?.zip(row.list(3)?));
    let pages = heads.map(|((start, end), (count, is_partial))| {
        let entries = (0..count).map(|_| entries.next().ok_or_else(malformed)).collect::<Result<_, _>>()?;
        Ok(bounds(start, end).map(|bounds| Page { bounds, entries, is_partial }))
    });
    pages.collect()
}

impl Connection for Session {
    fn inspect(&mut self, process: u64) -> Reply<'_, Inspection> {
        Box::pin(schema::inspect(self, process))
    }

    fn create<'a>(&'a mut self, record: &'a StoreRecord, partitioning: Partitioning) -> Reply<'a, ()> {
        Box::pin(async move {
            self.script(schema::INSTALL).await?;
            let (partitions, groups) =
                (bigint(partitioning.partition_count()), bigint(partitioning.group_count()));
            let sql = "CALL v1_create($1, $2, $3, $4)";
            self.confirmed(sql, &[&bigint(record.epoch), &record.document, &partitions, &groups])
                .await
                .map(drop)
        })
    }

    fn replace<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        Box::pin(async move {
            let [former, epoch, leap] = [former, record.epoch, LEAP].map(bigint);
            let sql = "CALL v1_replace($1, $2, $3, $4)";
            self.confirmed(sql, &[&former, &epoch, &record.document, &leap]).await.map(drop)
        })
    }

    fn rewrite<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()> {
        Box::pin(async move {
            // This is no routine, because `inspect` would add it to a schema that must not change. It always writes the
            // row, so that the commit also confirms the write of another broker.
            let sql = "UPDATE store SET epoch = CASE epoch WHEN $1 THEN $2 ELSE epoch END,
                document = CASE epoch WHEN $1 THEN $3 ELSE document END WHERE single";
            self.confirmed(sql, &[&bigint(former), &bigint(record.epoch), &record.document]).await.map(drop)
        })
    }

    fn ping(&mut self, call: Call) -> Reply<'_, ()> {
        Box::pin(async move { self.confirmed("CALL v1_ping($1)", &[&header(call)]).await.map(drop) })
    }

    fn append<'a>(&'a mut self, call: Call, appends: &'a [Append]) -> Reply<'a, Vec<Option<Offset>>> {
        Box::pin(async move {
            let logs = array(appends, |append| bigint(append.at.log.0));
            let parts = array(appends, |append| bigint(append.at.partition.0));
            let (mut counts, mut targets, mut ends, mut bytes) = (vec![], vec![], vec![], vec![]);
            for (target, append) in (1_i64..).zip(appends) {
                let mut end = 0_i64;
                for entry in &append.entries {
                    end += i64::from(entry.count);
                    targets.push(target);
                    ends.push(end);
                    bytes.push(&entry.bytes[..]);
                }
                counts.push(end);
            }
            let sql = "CALL v1_append($1, $2, $3, $4, $5, $6, $7, NULL)";
            let row = self
                .confirmed(sql, &[&header(call), &logs, &parts, &counts, &targets, &ends, &bytes])
                .await?;
            Ok(array(&row.list::<Option<i64>>(0)?, |former| former.map(i64::cast_unsigned)))
        })
    }

    fn read<'a>(&'a mut self, call: Call, reads: &'a [Read]) -> Reply<'a, Vec<Option<Page>>> {
        Box::pin(async move {
            let logs = array(reads, |read| bigint(read.at.log.0));
            let parts = array(reads, |read| bigint(read.at.partition.0));
            let froms = array(reads, |read| bigint(read.from));
            let sizes = array(reads, |read| bigint(read.bytes));
            let ends = array(reads, |read| read.confirmed_end.map_or(-1, bigint));
            let (call, entries, total) = (header(call), bigint(PAGE_ENTRIES), bigint(READ_CALL_BYTES));
            let sql =
                "CALL v1_read($1, $2, $3, $4, $5, $6, $7, $8, NULL, NULL, NULL, NULL, NULL, NULL, NULL)";
            pages(
                &self
                    .confirmed(sql, &[&call, &logs, &parts, &froms, &sizes, &ends, &entries, &total])
                    .await?,
            )
        })
    }

    fn trim(&mut self, call: Call, at: LogPartition, floor: Offset) -> Reply<'_, Option<(Bounds, Progress)>> {
        Box::pin(async move {
            let [log, part, floor] = [at.log.0, at.partition.0.into(), floor].map(bigint);
            let sql = "CALL v1_trim($1, $2, $3, $4, NULL, NULL, NULL)";
            let row = self.confirmed(sql, &[&header(call), &log, &part, &floor]).await?;
            Ok(bounds(row.get(0)?, row.get(1)?).zip(Some(progress(row.get(2)?))))
        })
    }

    fn forget<'a>(&'a mut self, call: Call, ends: &'a [Offset]) -> Reply<'a, ()> {
        Box::pin(async move {
            let mut ends = array(ends, |end| bigint(*end));
            ends.sort_unstable();
            self.confirmed("CALL v1_forget($1, $2)", &[&header(call), &ends]).await.map(drop)
        })
    }

    fn open_log<'a>(&'a mut self, call: Call, name: &'a str, proposed: LogInfo) -> Reply<'a, LogInfo> {
        Box::pin(async move {
            let (log, partitions) = (bigint(proposed.key.0), bigint(proposed.partitions));
            let sql = "CALL v1_open_log($1, $2, $3, $4, NULL, NULL)";
            let row = self.confirmed(sql, &[&header(call), &name, &log, &partitions]).await?;
            let partitions = row.number(1)?.try_into().map_err(|_| malformed())?;
            Ok(LogInfo { key: LogKey(row.number(0)?), partitions })
        })
    }

    fn delete_log<'a>(&'a mut self, call: Call, name: &'a str) -> Reply<'a, ()> {
        Box::pin(async move {
            self.confirmed("CALL v1_delete_log($1, $2)", &[&header(call), &name]).await.map(drop)
        })
    }

    fn clean(&mut self, call: Call, expiry: Expiry) -> Reply<'_, Progress> {
        Box::pin(async move {
            let [logs, lanes] = [expiry.deleted_logs, expiry.lanes].map(|age| bigint(age.as_millis()));
            let row =
                self.confirmed("CALL v1_clean($1, $2, $3, NULL)", &[&header(call), &logs, &lanes]).await?;
            row.get(0).map(progress)
        })
    }

    fn fence(&mut self, call: Call, owner: Ownership) -> Reply<'_, LastCommit> {
        Box::pin(async move {
            let (call, group) = (header(call), bigint(owner.group.0));
            let former: i64 = self.query("CALL v1_token($1, $2, NULL)", &[&call, &group]).await?.get(0)?;
            let sql = "CALL v1_fence($1, $2, $3, $4, NULL, NULL)";
            let row = self.confirmed(sql, &[&call, &group, &former, &bigint(owner.token)]).await?;
            Ok(LastCommit { number: row.number(0)?, time_ms: row.number(1)? })
        })
    }

    fn load(&mut self, call: Call, owner: Ownership, cursor: Option<Bytes>) -> Reply<'_, StatePage> {
        Box::pin(async move {
            let (group, token) = (bigint(owner.group.0), bigint(owner.token));
            let after = cursor.as_deref().unwrap_or_default();
            let sql = "CALL v1_load($1, $2, $3, $4, NULL, NULL, NULL)";
            let row = self.query(sql, &[&header(call), &group, &token, &after]).await?;
            let next = row.get::<Option<&[u8]>>(2)?.map(Bytes::copy_from_slice);
            Ok(StatePage { entries: blobs(&row, 0)?.zip(blobs(&row, 1)?).collect(), next })
        })
    }

    fn commit<'a>(&'a mut self, call: Call, owner: Ownership, changes: &'a Changes) -> Reply<'a, ()> {
        Box::pin(async move {
            self.confirmed(
                "CALL v1_commit($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)",
                &[
                    &header(call),
                    &bigint(owner.group.0),
                    &bigint(owner.token),
                    &bigint(changes.number),
                    &array(&changes.puts, |(key, _)| &key[..]),
                    &array(&changes.puts, |(_, value)| &value[..]),
                    &array(&changes.deletes, |key| &key[..]),
                    &array(&changes.trims, |(partition, _)| bigint(partition.0)),
                    &array(&changes.trims, |(_, floor)| bigint(*floor)),
                    &array(&changes.blocks, |(partition, _)| bigint(partition.0)),
                    &array(&changes.blocks, |(_, block)| bigint(block.end)),
                    &array(&changes.blocks, |(_, block)| &block.bytes[..]),
                ],
            )
            .await
            .map(drop)
        })
    }

    fn blocks(
        &mut self,
        call: Call,
        _: PartitionGroup,
        partition: Partition,
        from: Offset,
    ) -> Reply<'_, Vec<StoredBlock>> {
        Box::pin(async move {
            let (part, from) = (bigint(partition.0), bigint(from));
            let [entries, total] = [PAGE_ENTRIES, BLOCKS_BYTES_MAX].map(bigint);
            let sql = "CALL v1_blocks($1, $2, $3, $4, $5, NULL, NULL)";
            let row = self.query(sql, &[&header(call), &part, &from, &entries, &total]).await?;
            Ok(numbers(&row, 0)?
                .zip(blobs(&row, 1)?)
                .map(|(end, bytes)| StoredBlock { end, bytes })
                .collect())
        })
    }
}
