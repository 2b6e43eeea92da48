//! Appends with a compare-and-set on the head of each partition.

use crate::connection::{HbaseConnection, Shared};
use crate::failure::{Failure, Result};
use crate::head::Head;
use crate::layout::{END, ENTRIES, HEAD, decode_or_zero, encode, encode_with, lane_column, partition_row};
use std::cmp::Ordering;
use tidemill_core::partition::Offset;
use tidemill_hbase::{Operation, Select, Write};
use tidemill_runtime::clock::unix_ms;
use tidemill_store_remote::adapter::{Append, Call};

/// Each round writes to the partitions with a known head, and then reads the head and the lane in the same request.
/// The lane shows whether another attempt of this call was stored. The head is the condition of the next round.
pub(crate) async fn append(
    to: &HbaseConnection,
    call: Call,
    appends: &[Append],
) -> Result<Vec<Option<Offset>>> {
    let (heads, lane) = (&to.shared.heads, lane_column(call.process, call.lane));
    // A retry must not use the cache, because a cached head can already include the first attempt.
    let is_first = is_first_attempt(&to.shared, call)?;
    let mut pending: Vec<_> =
        appends.iter().map(|append| heads.get(append.at).filter(|_| is_first)).enumerate().collect();
    let mut firsts = vec![None; appends.len()];
    while !pending.is_empty() {
        let (mut operations, mut reads) = (Vec::new(), Vec::new());
        for (index, head) in &pending {
            let append = &appends[*index];
            operations.extend(head.as_ref().map(|head| Operation::Write(write(call, append, head))));
            reads.push(Operation::Get(Select::columns(
                partition_row(append.at),
                HEAD,
                vec![END, lane.clone()],
            )));
        }
        let writes = operations.len();
        operations.append(&mut reads);
        let outcomes = to.table.execute(operations).await?;
        let mut results = outcomes[..writes].iter();
        for ((index, expected), row) in std::mem::take(&mut pending).into_iter().zip(&outcomes[writes..]) {
            let applied = expected.filter(|_| results.next().is_some_and(|result| !result.is_conflict));
            firsts[index] = applied.map(|head| head.end);
            let (None, Some(head)) = (firsts[index], heads.update(appends[index].at, row)?) else { continue };
            let [_, number, first] = decode_or_zero(row.value(&lane))?;
            match number.cmp(&call.number) {
                Ordering::Less => pending.push((index, Some(head))),
                Ordering::Equal => firsts[index] = Some(first),
                Ordering::Greater => return Err(Failure::delayed()),
            }
        }
    }
    Ok(firsts)
}

fn is_first_attempt(shared: &Shared, call: Call) -> Result<bool> {
    let mut attempted = shared.attempted.lock();
    let highest = attempted.entry((call.process, call.lane)).or_insert(call.number);
    if call.number < *highest {
        return Err(Failure::delayed());
    }
    Ok(std::mem::replace(highest, call.number) < call.number)
}

fn write(call: Call, append: &Append, head: &Head) -> Write {
    let next = head.after(&append.entries, unix_ms());
    let mut write = Write::new(partition_row(append.at))
        .only_if(HEAD, END, head.encode())
        .put(HEAD, END, next.end, next.encode())
        .put(
            HEAD,
            lane_column(call.process, call.lane),
            next.end,
            encode(&[next.time_ms, call.number, head.end]),
        );
    let mut first = head.end;
    for entry in &append.entries {
        let end = first + Offset::from(entry.count);
        write = write.put(ENTRIES, encode(&[end]), end, encode_with(&[first, next.time_ms], &entry.bytes));
        first = end;
    }
    write
}
