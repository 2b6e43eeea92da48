//! The row of a partition group: its owner, its state and its index blocks.
//!
//! The commit number is the timestamp. With the time of the server, a delete would hide a put in the same millisecond.

use crate::connection::HbaseConnection;
use crate::failure::Result;
use crate::layout::{
    ANCHOR, ANCHOR_TIMESTAMP, GUARD, HEAD, INDEX, LAST_COMMIT, OVERWRITE, STATE, TOKEN, decode,
    decode_or_zero, encode, group_row,
};
use bytes::Bytes;
use std::collections::BTreeSet;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_hbase::{Limit, Operation, Select, Table, Write};
use tidemill_runtime::clock;
use tidemill_store::queue_index::BLOCKS_BYTES_MAX;
use tidemill_store_remote::adapter::{
    CallError, Changes, LastCommit, Ownership, PAGE_ENTRIES, StatePage, StoredBlock,
};

const STATE_PAGE: Limit = Limit { cells: 8_192, bytes: 2 << 20 };
/// The qualifiers of a page of blocks count towards the limit of a scan.
const BLOCKS_PAGE: Limit =
    Limit { cells: PAGE_ENTRIES, bytes: BLOCKS_BYTES_MAX + PAGE_ENTRIES * size_of::<[u64; 2]>() };

/// The condition compares only the token, so the commits of the previous owner cannot delay the fence.
pub(crate) async fn fence(table: &Table, owner: Ownership) -> Result<LastCommit> {
    let select = || Select::columns(group_row(owner.group), HEAD, vec![TOKEN, LAST_COMMIT]);
    let previous = table.get(select()).await?.value(&TOKEN).cloned();
    // The count makes each attempt unique, so that a delayed attempt of the same owner has no effect.
    let [_, fences] = decode_or_zero(previous.as_ref())?;
    let token = encode(&[owner.token, fences + 1]);
    let revoked = encode(&[0, fences + 1]);
    let revoke = Write::new(group_row(owner.group))
        .only_if(HEAD, TOKEN, previous.unwrap_or_default())
        .put(HEAD, TOKEN, fences + 1, token)
        .put(HEAD, GUARD, OVERWRITE, revoked.clone())
        .put(STATE, ANCHOR, ANCHOR_TIMESTAMP, Bytes::new());
    let outcomes = table.execute(vec![Operation::Write(revoke), Operation::Get(select())]).await?;
    let [number, time_ms] = decode_or_zero(outcomes[1].value(&LAST_COMMIT))?;
    let grant = Write::new(group_row(owner.group)).only_if(HEAD, GUARD, revoked).put(
        HEAD,
        GUARD,
        OVERWRITE,
        encode(&[owner.token, number]),
    );
    if outcomes[0].is_conflict || !table.write(grant).await? {
        return Err(CallError::Unknown(
            "another broker opened the partition group at the same time".to_owned(),
        )
        .into());
    }
    Ok(LastCommit { number, time_ms })
}

pub(crate) async fn load(table: &Table, owner: Ownership, cursor: Option<Bytes>) -> Result<StatePage> {
    let select = Select::range(group_row(owner.group), STATE, cursor.unwrap_or(ANCHOR), None);
    let page = table.scan(select, STATE_PAGE).await?;
    check_owner(table, owner).await?;
    let next = page.cells.last().filter(|_| page.is_partial).map(|cell| cell.qualifier.clone());
    Ok(StatePage { entries: page.cells.into_iter().map(|cell| (cell.qualifier, cell.value)).collect(), next })
}

pub(crate) async fn commit(to: &HbaseConnection, owner: Ownership, changes: &Changes) -> Result<()> {
    let number = changes.number;
    let mut write = Write::new(group_row(owner.group))
        .only_if(HEAD, GUARD, encode(&[owner.token, number.wrapping_sub(1)]))
        .put(HEAD, GUARD, OVERWRITE, encode(&[owner.token, number]))
        .put(HEAD, LAST_COMMIT, number, encode(&[number, clock::storage_ms()]));
    for (key, value) in &changes.puts {
        write = write.put(STATE, key.clone(), number, value.clone());
    }
    for key in &changes.deletes {
        write = write.delete(STATE, key.clone(), number);
    }
    for column in trimmed_blocks(to, owner, changes).await? {
        // The lower timestamp keeps a block that this commit adds with the same end.
        write = write.delete(INDEX, column, number.saturating_sub(1));
    }
    let mut anchored = BTreeSet::new();
    for (partition, block) in &changes.blocks {
        // Each partition has an anchor, which also ends the reads of the partition before it.
        if anchored.insert(partition) {
            write = write.put(INDEX, encode(&[partition.0.into()]), number, Bytes::new());
        }
        write = write.put(INDEX, block_column(*partition, block.end), number, block.bytes.clone());
    }
    if !to.table.write(write).await? && check_owner(&to.table, owner).await? != number {
        return Err(CallError::Fenced.into());
    }
    let mut floors = to.shared.index_floors.lock();
    floors.extend(changes.trims.iter().map(|(partition, floor)| (*partition, (owner.token, *floor))));
    for (partition, block) in &changes.blocks {
        floors.entry(*partition).and_modify(|(_, floor)| *floor = block.end.saturating_sub(1).min(*floor));
    }
    Ok(())
}

pub(crate) async fn blocks(
    table: &Table,
    group: PartitionGroup,
    partition: Partition,
    from: Offset,
) -> Result<Vec<StoredBlock>> {
    let page = table.scan(select_blocks(group, partition, from, Offset::MAX), BLOCKS_PAGE).await?;
    let (mut blocks, mut size) = (Vec::new(), 0);
    for cell in page.cells.into_iter().take(PAGE_ENTRIES) {
        if size >= BLOCKS_BYTES_MAX {
            break;
        }
        let [_, end] = decode(&cell.qualifier)?;
        size += cell.value.len();
        blocks.push(StoredBlock { end, bytes: cell.value });
    }
    Ok(blocks)
}

/// Returns the number of the last commit, or fails if the partition group has another owner.
async fn check_owner(table: &Table, owner: Ownership) -> Result<u64> {
    let row = table.get(Select::columns(group_row(owner.group), HEAD, vec![GUARD])).await?;
    let [token, number] = decode_or_zero(row.value(&GUARD))?;
    if token == owner.token { Ok(number) } else { Err(CallError::Fenced.into()) }
}

/// Lists the columns of the blocks that a commit deletes. It starts at the previous trim point, to skip deleted cells.
async fn trimmed_blocks(to: &HbaseConnection, owner: Ownership, changes: &Changes) -> Result<Vec<Bytes>> {
    let mut gets = Vec::new();
    for &(partition, floor) in &changes.trims {
        let known = to.shared.index_floors.lock().get(&partition).copied();
        let previous = known.filter(|(token, _)| *token == owner.token).map_or(0, |(_, floor)| floor);
        if previous < floor {
            gets.push(Operation::Get(
                select_blocks(owner.group, partition, previous, floor).without_values(),
            ));
        }
    }
    Ok(to
        .table
        .execute(gets)
        .await?
        .into_iter()
        .flat_map(|row| row.cells)
        .map(|cell| cell.qualifier)
        .collect())
}

fn select_blocks(group: PartitionGroup, partition: Partition, after: Offset, last: Offset) -> Select {
    Select::range(
        group_row(group),
        INDEX,
        block_column(partition, after),
        Some(block_column(partition, last)),
    )
}

fn block_column(partition: Partition, end: Offset) -> Bytes {
    encode(&[partition.0.into(), end])
}
