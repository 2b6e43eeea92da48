//! Deletes log entries, the rows of deleted logs, and the lanes of previous processes.

use crate::catalog::decode_log;
use crate::connection::HbaseConnection;
use crate::failure::Result;
use crate::layout::{
    ANCHOR_TIMESTAMP, CATALOG_ROW, DELETED_PREFIX, ENTRIES, HEAD, IDENTITY_ROW, LANE_PREFIX, NAME_PREFIX,
    RETAINED, START, decode, encode, fixed_logs, partition_row, partitions, with_prefix,
};
use crate::read::bounds;
use std::time::Duration;
use tidemill_core::partition::{Offset, PARTITIONS_MAX};
use tidemill_hbase::{Cell, Operation, Select, Table, Write};
use tidemill_runtime::clock;
use tidemill_store::Bounds;
use tidemill_store_remote::adapter::{Expiry, LogPartition, Progress};

const LOGS_PER_CALL: usize = 4;

pub(crate) async fn trim(
    to: &HbaseConnection,
    at: LogPartition,
    floor: Offset,
) -> Result<Option<(Bounds, Progress)>> {
    let Some(mut bounds) = bounds(to, at).await? else { return Ok(None) };
    if bounds.start < floor && floor <= bounds.end {
        // The start is its own timestamp, so a delayed trim cannot lower it.
        let write = Write::new(partition_row(at)).put(HEAD, START, floor, encode(&[floor]));
        to.table.write(write.delete_family(ENTRIES, floor)).await?;
        bounds.start = floor;
    }
    Ok(Some((bounds, Progress::Done)))
}

pub(crate) async fn forget(table: &Table, ends: &[Offset]) -> Result<()> {
    let write = Write::new(partition_row(RETAINED));
    table.write(ends.iter().fold(write, |write, &end| write.delete(ENTRIES, encode(&[end]), end))).await?;
    Ok(())
}

pub(crate) async fn clean(to: &HbaseConnection, expiry: Expiry) -> Result<Progress> {
    let deleted =
        expired(&to.table, vec![with_prefix(CATALOG_ROW, DELETED_PREFIX)], expiry.deleted_logs).await?;
    for cell in deleted.iter().take(LOGS_PER_CALL) {
        let delete = |row| {
            Write::new(row).delete_family(HEAD, ANCHOR_TIMESTAMP).delete_family(ENTRIES, ANCHOR_TIMESTAMP)
        };
        let writes = partitions(decode_log(&cell.value)?)
            .map(partition_row)
            .map(delete)
            .map(Operation::Write)
            .collect();
        to.table.execute(writes).await?;
        delete_cells(&to.table, std::slice::from_ref(cell)).await?;
    }
    if deleted.len() > LOGS_PER_CALL { Ok(Progress::More) } else { clean_lanes(to, expiry.lanes).await }
}

/// When the probe lane of a process has expired, deletes the expired lanes in all partitions, and then the probe lane.
async fn clean_lanes(to: &HbaseConnection, age: Duration) -> Result<Progress> {
    let table = &to.table;
    let probes = expired(table, vec![with_prefix(IDENTITY_ROW, LANE_PREFIX)], age).await?;
    if probes.is_empty() {
        return Ok(Progress::Done);
    }
    let mut logs = fixed_logs(PARTITIONS_MAX).to_vec();
    for cell in table.get(with_prefix(CATALOG_ROW, NAME_PREFIX)).await?.cells {
        logs.push(decode_log(&cell.value)?);
    }
    let first = *to.shared.next_to_clean.lock();
    logs.retain(|log| log.key.0 >= first);
    logs.sort_by_key(|log| log.key);
    let lanes = |at| with_prefix(partition_row(at), LANE_PREFIX);
    let selects = logs.iter().copied().take(LOGS_PER_CALL).flat_map(partitions).map(lanes).collect();
    delete_cells(table, &expired(table, selects, age).await?).await?;
    *to.shared.next_to_clean.lock() = logs.get(LOGS_PER_CALL).map_or(0, |log| log.key.0);
    if logs.len() > LOGS_PER_CALL {
        return Ok(Progress::More);
    }
    delete_cells(table, &probes).await.map(|()| Progress::Done)
}

/// Returns the selected cells whose value starts with a time that is at least `age` ago.
async fn expired(table: &Table, selects: Vec<Select>, age: Duration) -> Result<Vec<Cell>> {
    let rows = table.execute(selects.into_iter().map(Operation::Get).collect()).await?;
    let (mut cells, now_ms) = (Vec::new(), clock::storage_ms());
    for cell in rows.into_iter().flat_map(|row| row.cells) {
        let [time_ms] = decode(&cell.value)?;
        if Duration::from_millis(now_ms.saturating_sub(time_ms)) >= age {
            cells.push(cell);
        }
    }
    Ok(cells)
}

/// Newer versions of the cells remain.
async fn delete_cells(table: &Table, cells: &[Cell]) -> Result<()> {
    let mut writes = Vec::new();
    for row in cells.chunk_by(|one, next| one.row == next.row) {
        let delete = |write: Write, cell: &Cell| write.delete(HEAD, cell.qualifier.clone(), cell.timestamp);
        writes.push(Operation::Write(row.iter().fold(Write::new(row[0].row.clone()), delete)));
    }
    table.execute(writes).await?;
    Ok(())
}
