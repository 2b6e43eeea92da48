//! Reads the heads of all partitions, and then the entries of the partitions that have new records.
//!
//! A get has no size limit, so it is used only if the head shows that the result is small. A backlog needs a scan.

use crate::connection::HbaseConnection;
use crate::failure::Result;
use crate::head::Head;
use crate::layout::{
    END, ENTRIES, HEAD, RESERVATION, START, decode, decode_or_zero, encode, partition_row, split,
};
use tidemill_hbase::{Limit, Operation, Scanned, Select};
use tidemill_store::Bounds;
use tidemill_store_remote::adapter::{Entry, LogPartition, PAGE_ENTRIES, Page, READ_CALL_BYTES, Read};

pub(crate) async fn read(from: &HbaseConnection, reads: &[Read]) -> Result<Vec<Option<Page>>> {
    let heads = heads(from, &reads.iter().map(|read| read.at).collect::<Vec<_>>()).await?;
    let (mut gets, mut is_small, mut left) = (Vec::new(), vec![false; reads.len()], READ_CALL_BYTES);
    for (index, (read, head)) in reads.iter().zip(&heads).enumerate() {
        if let Some((bounds, head)) = head
            && has_entries(read, *bounds)
            && let Some(bytes) = head.bytes_above(read.from)
            && bytes < read.bytes.min(left)
        {
            gets.push(Operation::Get(select(read, *bounds)));
            (is_small[index], left) = (true, left - bytes);
        }
    }
    let mut rows = from.table.execute(gets).await?.into_iter();
    let (mut pages, mut left) = (Vec::new(), READ_CALL_BYTES);
    for ((read, head), is_small) in reads.iter().zip(heads).zip(is_small) {
        let Some((bounds, _)) = head else {
            pages.push(None);
            continue;
        };
        let read = Read { bytes: read.bytes.min(left), ..*read };
        let scanned = if is_small {
            Scanned { cells: rows.next().expect("each get has an outcome").cells, is_partial: false }
        } else if has_entries(&read, bounds) {
            from.table.scan(select(&read, bounds), Limit { cells: PAGE_ENTRIES, bytes: read.bytes }).await?
        } else {
            Scanned::default()
        };
        let (page, has_gap) = to_page(&read, bounds, &scanned)?;
        left = left.saturating_sub(page.entries.iter().map(|entry| entry.bytes.len()).sum());
        pages.push(if has_gap { check_gap(from, &read, page).await? } else { Some(page) });
    }
    Ok(pages)
}

/// Returns `None` for each partition that does not exist.
pub(crate) async fn heads(
    from: &HbaseConnection,
    partitions: &[LogPartition],
) -> Result<Vec<Option<(Bounds, Head)>>> {
    let get = |at: &LogPartition| {
        Operation::Get(Select::columns(partition_row(*at), HEAD, vec![START, END, RESERVATION]))
    };
    let gets = partitions.iter().map(get).collect();
    let mut heads = Vec::new();
    for (row, at) in from.table.execute(gets).await?.iter().zip(partitions) {
        let [start] = decode_or_zero(row.value(&START))?;
        heads.push(from.shared.heads.update(*at, row)?.map(|head| (Bounds { start, end: head.end }, head)));
    }
    Ok(heads)
}

pub(crate) async fn bounds(from: &HbaseConnection, at: LogPartition) -> Result<Option<Bounds>> {
    Ok(heads(from, &[at]).await?.swap_remove(0).map(|(bounds, _)| bounds))
}

fn has_entries(read: &Read, bounds: Bounds) -> bool {
    (bounds.start..bounds.end).contains(&read.from)
}

fn select(read: &Read, bounds: Bounds) -> Select {
    Select::range(partition_row(read.at), ENTRIES, encode(&[read.from]), Some(encode(&[bounds.end])))
}

/// Also returns whether offsets are missing from the page.
fn to_page(read: &Read, bounds: Bounds, scanned: &Scanned) -> Result<(Page, bool)> {
    let (mut entries, mut size, mut position, mut has_gap) = (Vec::new(), 0, read.from, false);
    for cell in scanned.cells.iter().take(PAGE_ENTRIES) {
        if size >= read.bytes {
            break;
        }
        let ([end], ([first, time_ms], bytes)) = (decode(&cell.qualifier)?, split(&cell.value)?);
        has_gap |= first > position;
        (position, size) = (end, size + bytes.len());
        entries.push(Entry { end, time_ms, bytes });
    }
    let is_short = has_entries(read, bounds) && position < bounds.end;
    let is_partial = is_short && (scanned.is_partial || entries.len() < scanned.cells.len());
    Ok((Page { bounds, entries, is_partial }, has_gap || is_short && !is_partial))
}

/// A trim can delete entries after the head was read. The caller handles all other gaps.
async fn check_gap(from: &HbaseConnection, read: &Read, page: Page) -> Result<Option<Page>> {
    match bounds(from, read.at).await? {
        None => Ok(None),
        Some(bounds) if bounds.start > read.from => {
            Ok(Some(Page { bounds, entries: Vec::new(), is_partial: false }))
        }
        Some(_) => Ok(Some(page)),
    }
}
