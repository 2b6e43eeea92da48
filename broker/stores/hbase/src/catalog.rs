//! Maps the names of stream logs to their keys.
//!
//! Each change increments the version of the catalog and uses it as its timestamp, so a deleted name can be used again.

use crate::failure::Result;
use crate::head::Head;
use crate::layout::{
    ANCHOR, ANCHOR_TIMESTAMP, CATALOG_ROW, DELETED_PREFIX, END, ENTRIES, HEAD, NAME_PREFIX, VERSION, decode,
    decode_or_zero, encode, partition_row, partitions, prefixed,
};
use bytes::Bytes;
use tidemill_hbase::{Operation, Select, Table, Write};
use tidemill_runtime::clock;
use tidemill_store_remote::adapter::{LogInfo, LogKey};

pub(crate) async fn open_log(table: &Table, name: &str, proposed: LogInfo) -> Result<LogInfo> {
    let column = prefixed(NAME_PREFIX, name.as_bytes());
    loop {
        let (log, change, version) = look_up(table, &column).await?;
        if log.is_some()
            || table.write(change.put(HEAD, column.clone(), version, encode_log(proposed))).await?
        {
            // The broker that added the name may have exited before it created the partitions.
            let log = log.unwrap_or(proposed);
            return create_partitions(table, &[log]).await.map(|()| log);
        }
    }
}

pub(crate) async fn delete_log(table: &Table, name: &str) -> Result<()> {
    let column = prefixed(NAME_PREFIX, name.as_bytes());
    while let (Some(log), change, version) = look_up(table, &column).await? {
        let deleted = prefixed(DELETED_PREFIX, &encode(&[log.key.0]));
        if table
            .write(change.delete(HEAD, column.clone(), version).put(HEAD, deleted, version, encode_log(log)))
            .await?
        {
            break;
        }
    }
    Ok(())
}

/// Creates the partitions that do not exist.
pub(crate) async fn create_partitions(table: &Table, logs: &[LogInfo]) -> Result<()> {
    let create = |at| {
        Write::new(partition_row(at))
            .only_if(HEAD, END, Bytes::new())
            .put(HEAD, END, 0, Head::default().encode())
            .put(ENTRIES, ANCHOR, ANCHOR_TIMESTAMP, Bytes::new())
    };
    let writes = logs.iter().copied().flat_map(partitions).map(create).map(Operation::Write).collect();
    table.execute(writes).await?;
    Ok(())
}

pub(crate) fn decode_log(value: &Bytes) -> Result<LogInfo> {
    let [_, key, partitions] = decode(value)?;
    Ok(LogInfo { key: LogKey(key), partitions: partitions as u16 })
}

fn encode_log(log: LogInfo) -> Bytes {
    encode(&[clock::storage_ms(), log.key.0, log.partitions.into()])
}

/// Returns the log in `column`, a write that applies only if the catalog is unchanged, and the version of that write.
async fn look_up(table: &Table, column: &Bytes) -> Result<(Option<LogInfo>, Write, u64)> {
    let row = table.get(Select::columns(CATALOG_ROW, HEAD, vec![column.clone(), VERSION])).await?;
    let [version] = decode_or_zero(row.value(&VERSION))?;
    let change = Write::new(CATALOG_ROW)
        .only_if(HEAD, VERSION, row.value(&VERSION).cloned().unwrap_or_default())
        .put(HEAD, VERSION, version + 1, encode(&[version + 1]));
    Ok((row.value(column).map(decode_log).transpose()?, change, version + 1))
}
