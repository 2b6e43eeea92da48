//! Appends with a compare-and-set on the head of each partition.

use crate::connection::{HbaseConnection, Shared};
use crate::contention::{Contention, Step};
use crate::failure::{Failure, Result};
use crate::head::Head;
use crate::layout::{
    END, ENTRIES, HEAD, OVERWRITE, RESERVATION, decode_or_zero, encode, encode_with, lane_column,
    partition_row,
};
use bytes::Bytes;
use std::cmp::Ordering;
use std::time::{Duration, Instant};
use tidemill_core::partition::Offset;
use tidemill_hbase::{Operation, Select, Write};
use tidemill_runtime::clock;
use tidemill_store_remote::adapter::{Append, Call};

/// Between two reads while all remaining partitions are reserved by other processes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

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
    let mut contention = Contention::new(call.process, Instant::now());
    while !pending.is_empty() {
        let (mut operations, mut reads, mut steps, now) =
            (Vec::new(), Vec::new(), Vec::new(), Instant::now());
        for (index, head) in &pending {
            let (append, row) = (&appends[*index], partition_row(appends[*index].at));
            let step = head.as_ref().map(|head| contention.next_step(*index, head, now));
            let change = step.zip(head.as_ref()).and_then(|(step, head)| match step {
                Step::Write => Some(write(call, append, head)),
                Step::Reserve => Some(reserve(append, call.process)),
                Step::Invalidate => Some(replace_head(append, head, &head.with_later_time())),
                Step::Wait => None,
            });
            steps.push((step, operations.len()));
            operations.extend(change.map(Operation::Write));
            reads.push(Operation::Get(Select::columns(row, HEAD, vec![END, RESERVATION, lane.clone()])));
        }
        if steps.iter().all(|(step, _)| *step == Some(Step::Wait)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let writes = operations.len();
        operations.append(&mut reads);
        let outcomes = to.table.execute(operations).await?;
        if steps.iter().all(|(step, _)| *step != Some(Step::Write)) {
            contention.add_round_trip(now.elapsed());
        } else if outcomes.iter().any(|outcome| outcome.is_conflict) {
            contention.add_conflict(now.elapsed());
        }
        let round = std::mem::take(&mut pending).into_iter().zip(steps).zip(&outcomes[writes..]);
        for (((index, expected), (step, operation)), row) in round {
            let applied = expected.filter(|_| step == Some(Step::Write) && !outcomes[operation].is_conflict);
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
    let next = head.after(&append.entries, clock::storage_ms());
    let mut write = replace_head(append, head, &next).put(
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
    if head.reserved_by.is_some() { write.put(HEAD, RESERVATION, OVERWRITE, Bytes::new()) } else { write }
}

fn replace_head(append: &Append, head: &Head, next: &Head) -> Write {
    Write::new(partition_row(append.at)).only_if(HEAD, END, head.encode()).put(
        HEAD,
        END,
        next.end,
        next.encode(),
    )
}

fn reserve(append: &Append, process: u64) -> Write {
    let if_free = Write::new(partition_row(append.at)).only_if(HEAD, RESERVATION, Bytes::new());
    if_free.put(HEAD, RESERVATION, OVERWRITE, encode(&[process]))
}
