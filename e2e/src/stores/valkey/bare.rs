//! The bare client: `XADD` with the confirmation of the adapter.

use super::Node;
use crate::stores::{BareClient, Task};
use anyhow::{Result, ensure};
use bytes::Bytes;
use redis::aio::MultiplexedConnection;

const PAGE_BYTES: usize = 1 << 20;
const WAIT_MS: u32 = 10_000;

/// Writes each partition to the stream `{<name>}:bare:<partition>`.
pub struct Bare {
    connection: MultiplexedConnection,
    name: String,
    replicas: u16,
}

impl Bare {
    /// Each write waits until `primary` and this number of replicas have synced it.
    ///
    /// # Errors
    ///
    /// When the server does not respond.
    pub async fn connect(primary: &Node, name: &str, replicas: u16) -> Result<Self> {
        Ok(Self { connection: primary.connect().await?, name: name.to_owned(), replicas })
    }

    fn key(&self, partition: u16) -> String {
        format!("{{{}}}:bare:{partition}", self.name)
    }
}

impl BareClient for Bare {
    fn write<'a>(&'a mut self, batches: &'a [(u16, Bytes)]) -> Task<'a, ()> {
        Box::pin(async move {
            let mut pipeline = redis::pipe();
            // Without a transaction, the server syncs after each part of the pipeline that it has read.
            pipeline.atomic();
            for (partition, batch) in batches {
                pipeline.cmd("XADD").arg(self.key(*partition)).arg("*").arg("b").arg(&batch[..]).ignore();
            }
            // Valkey 9.1.0 can stall if the confirmation is part of a large pipeline.
            pipeline.exec_async(&mut self.connection).await?;
            let mut pipeline = redis::pipe();
            pipeline.cmd("WAIT").arg(self.replicas).arg(WAIT_MS);
            pipeline.cmd("WAITAOF").arg(1).arg(self.replicas).arg(WAIT_MS);
            let (_, (local, replicas)): (u16, (u16, u16)) =
                pipeline.query_async(&mut self.connection).await?;
            ensure!(local == 1 && replicas >= self.replicas, "the write was not confirmed");
            Ok(())
        })
    }

    fn read_all(&mut self, partition: u16) -> Task<'_, usize> {
        Box::pin(async move {
            let (mut from, mut count, mut total) = ("-".to_owned(), 16, 0);
            loop {
                let mut range = redis::cmd("XRANGE");
                range.arg(self.key(partition)).arg(&from).arg("+").arg("COUNT").arg(count);
                let page: Vec<(String, (Bytes, Bytes))> = range.query_async(&mut self.connection).await?;
                let Some((last, _)) = page.last() else { return Ok(total) };
                let bytes: usize = page.iter().map(|(_, (_, batch))| batch.len()).sum();
                (from, count) = (format!("({last}"), (PAGE_BYTES * page.len()).div_ceil(bytes.max(1)));
                total += bytes;
            }
        })
    }
}
