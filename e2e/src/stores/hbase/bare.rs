//! The baseline of the benchmark: unconditional puts, with one row for each partition.

use super::Admin;
use crate::stores::{BareClient, Task};
use anyhow::Result;
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use tidemill_hbase::{Limit, Operation, Select, Table, Write};

const FAMILY: &str = "l";
const PAGE: Limit = Limit { cells: usize::MAX, bytes: 1 << 20 };

/// Numbers the batches of all clients.
static BATCHES: AtomicU64 = AtomicU64::new(1);

struct Bare(Table);

pub(super) async fn connect(mut admin: Admin) -> Result<Box<dyn BareClient>> {
    admin.create(&[FAMILY], vec![row(1)]).await?;
    Ok(Box::new(Bare(admin.table)))
}

fn row(partition: u16) -> Bytes {
    partition.reverse_bits().to_be_bytes().to_vec().into()
}

impl BareClient for Bare {
    fn write<'a>(&'a mut self, batches: &'a [(u16, Bytes)]) -> Task<'a, ()> {
        let put = |(partition, bytes): &(u16, Bytes)| {
            let number = BATCHES.fetch_add(1, Ordering::Relaxed);
            Write::new(row(*partition)).put(
                FAMILY,
                number.to_be_bytes().to_vec().into(),
                number,
                bytes.clone(),
            )
        };
        let writes = batches.iter().map(put).map(Operation::Write).collect();
        Box::pin(async { Ok(self.0.execute(writes).await.map(drop)?) })
    }

    fn read_all(&mut self, partition: u16) -> Task<'_, usize> {
        Box::pin(async move {
            let (mut cursor, mut bytes) = (Some(Bytes::from_static(&[0])), 0);
            while let Some(after) = cursor {
                let mut page = self.0.scan(Select::range(row(partition), FAMILY, after, None), PAGE).await?;
                bytes += page.cells.iter().map(|cell| cell.value.len()).sum::<usize>();
                cursor = page.cells.pop().filter(|_| page.is_partial).map(|cell| cell.qualifier);
            }
            Ok(bytes)
        })
    }
}
