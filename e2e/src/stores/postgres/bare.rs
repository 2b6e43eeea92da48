//! The baseline of the benchmark: one `INSERT` for each write, into a table with the storage settings of `batches`.

use super::Node;
use crate::stores::{BareClient, Task};
use anyhow::Result;
use bytes::Bytes;
use tokio_postgres::{Client, Statement};

const PAGE_BYTES: usize = 1 << 20;

struct Bare {
    client: Client,
    insert: Statement,
    select: Statement,
}

pub(super) async fn connect(primary: &Node, table: &str) -> Result<Box<dyn BareClient>> {
    let client = primary.client().await?;
    let create = format!(
        "SELECT pg_advisory_xact_lock(0);
         CREATE TABLE IF NOT EXISTS {table} (part int, id bigserial, bytes bytea, PRIMARY KEY (part, id))
             WITH (toast_tuple_target = 8160);
         ALTER TABLE {table} ALTER bytes SET STORAGE EXTERNAL;
         SET enable_sort = off"
    );
    client.batch_execute(&create).await?;
    let insert = format!("INSERT INTO {table} (part, bytes) SELECT * FROM unnest($1::int[], $2::bytea[])");
    let select = format!("SELECT id, bytes FROM {table} WHERE part = $1 AND id > $2 ORDER BY id LIMIT $3");
    Ok(Box::new(Bare {
        insert: client.prepare(&insert).await?,
        select: client.prepare(&select).await?,
        client,
    }))
}

impl BareClient for Bare {
    fn write<'a>(&'a mut self, batches: &'a [(u16, Bytes)]) -> Task<'a, ()> {
        Box::pin(async move {
            let (parts, bytes): (Vec<_>, Vec<_>) =
                batches.iter().map(|(part, bytes)| (i32::from(*part), &bytes[..])).unzip();
            self.client.execute(&self.insert, &[&parts, &bytes]).await?;
            Ok(())
        })
    }

    fn read_all(&mut self, partition: u16) -> Task<'_, usize> {
        Box::pin(async move {
            let (mut total, mut after, mut limit) = (0, 0_i64, 16_i64);
            loop {
                let rows = self.client.query(&self.select, &[&i32::from(partition), &after, &limit]).await?;
                let Some(last) = rows.last() else { return Ok(total) };
                let bytes: usize = rows.iter().map(|row| row.get::<_, &[u8]>(1).len()).sum();
                total += bytes;
                after = last.get(0);
                limit = i64::try_from((PAGE_BYTES * rows.len()).div_ceil(bytes.max(1)))?;
            }
        })
    }
}
