//! The row with the identity of the store and the probe lane of each process.

use crate::catalog::create_partitions;
use crate::connection::HbaseConnection;
use crate::failure::{Failure, Result};
use crate::layout::{
    HEAD, IDENTITY_ROW, RECORD, RETAINED, decode, decode_or_zero, encode, encode_with, fixed_logs,
    lane_column, split,
};
use crate::{read, schema};
use bytes::Bytes;
use tidemill_core::partition::Partitioning;
use tidemill_hbase::{Operation, Outcome, Select, Table, Write};
use tidemill_runtime::clock;
use tidemill_store_remote::adapter::{
    Call, CallError, Inspection, LANES, LogKey, LogPartition, NUMBER_MAX, StoreRecord,
};

pub(crate) async fn inspect(to: &mut HbaseConnection, process: u64) -> Result<Inspection> {
    if to.table.regions().is_empty() {
        to.table.locate().await?;
    }
    let lane = lane_column(process, Call::PROBE_LANE);
    let (mut row, mut is_complete) = (Outcome::default(), true);
    if !to.table.regions().is_empty() {
        row = to.table.get(Select::columns(IDENTITY_ROW, HEAD, vec![RECORD, lane.clone()])).await?;
        is_complete = partitions_match(to, row.value(&RECORD).is_some()).await?;
    }
    // This follows the read, because a TTL that was set at any earlier time can have hidden the identity.
    let (version, warnings) = schema::check(to).await?;
    let record = row.value(&RECORD).map(split).transpose()?.map(|([epoch], document)| StoreRecord {
        epoch,
        document: String::from_utf8_lossy(&document).into_owned(),
    });
    if !is_complete {
        return Err(Failure::corrupt("contains only a part of a store"));
    }
    let mut lanes = [NUMBER_MAX; LANES];
    [_, lanes[usize::from(Call::PROBE_LANE)]] = decode_or_zero(row.value(&lane))?;
    Ok(Inspection { record, lanes, now_ms: clock::storage_ms(), version, warnings, ..Inspection::default() })
}

/// The partitions are created before the identity, and are empty until it exists.
async fn partitions_match(to: &HbaseConnection, has_identity: bool) -> Result<bool> {
    let heads = read::heads(to, &[LogPartition { log: LogKey::MESSAGES, ..RETAINED }, RETAINED]).await?;
    Ok(if has_identity {
        heads.iter().all(Option::is_some)
    } else {
        heads.iter().flatten().all(|(bounds, _)| bounds.end == 0)
    })
}

pub(crate) async fn create(
    to: &mut HbaseConnection,
    record: &StoreRecord,
    partitioning: Partitioning,
) -> Result<()> {
    if to.table.regions().is_empty() {
        schema::create_table(to).await?;
    }
    if to.table.get(Select::columns(IDENTITY_ROW, HEAD, vec![RECORD])).await?.cells.is_empty() {
        create_partitions(&to.table, &fixed_logs(partitioning.partition_count())).await?;
        to.table.write(write_record(Bytes::new(), 1, record)).await?;
    }
    Ok(())
}

/// The ends of the partitions do not move, because no write spans several rows. The adapter declares `reuses_offsets`.
pub(crate) async fn replace(table: &Table, former: u64, record: &StoreRecord) -> Result<()> {
    let stored = table.get(Select::columns(IDENTITY_ROW, HEAD, vec![RECORD])).await?.cells.pop();
    if let Some(cell) = stored
        && decode(&cell.value)? == [former]
    {
        table.write(write_record(cell.value, cell.timestamp + 1, record)).await?;
    }
    Ok(())
}

/// Also reads from every region, so that it fails while any part of the table is unavailable.
pub(crate) async fn ping(table: &Table, call: Call) -> Result<()> {
    if table.regions().is_empty() {
        return Err(CallError::Changed.into());
    }
    let lane = lane_column(call.process, call.lane);
    let mut gets = vec![Operation::Get(Select::columns(IDENTITY_ROW, HEAD, vec![RECORD, lane.clone()]))];
    for region in table.regions() {
        let row = if region.info.start.is_empty() { vec![0].into() } else { region.info.start.clone() };
        gets.push(Operation::Get(Select::columns(row, HEAD, vec![RECORD])));
    }
    let row = table.execute(gets).await?.swap_remove(0);
    let [_, number] = decode_or_zero(row.value(&lane))?;
    if row.value(&RECORD).map(decode).transpose()? != Some([call.epoch]) || number < call.confirmed {
        return Err(CallError::Changed.into());
    }
    // Without the condition, this write could hide a restore that happened after the read.
    let write = Write::new(IDENTITY_ROW)
        .only_if(HEAD, lane.clone(), row.value(&lane).cloned().unwrap_or_default())
        .put(HEAD, lane, call.number, encode(&[clock::storage_ms(), call.number]));
    if number <= call.number && table.write(write).await? { Ok(()) } else { Err(Failure::delayed()) }
}

fn write_record(previous: Bytes, timestamp: u64, record: &StoreRecord) -> Write {
    let value = encode_with(&[record.epoch], record.document.as_bytes());
    Write::new(IDENTITY_ROW).only_if(HEAD, RECORD, previous).put(HEAD, RECORD, timestamp, value)
}
