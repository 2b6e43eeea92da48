//! Concurrent appends to one row, and the deletion of lanes.

use super::direct::{AT, Direct, IDENTITY_ROW, LOG_ROW};
use super::shared;
use anyhow::Result;
use bytes::Bytes;
use futures::future::try_join_all;
use std::time::Duration;
use tidemill_hbase::{Select, Table};
use tidemill_store_remote::adapter::{Expiry, LogInfo, LogKey, LogPartition, Progress};

#[tokio::test]
async fn concurrent_and_repeated_appends_get_consecutive_offsets() -> Result<()> {
    let (mut reader, table) = Direct::create("writers").await?;
    let write = async |writer| {
        let mut direct = Direct::open(shared().await.config(&table.name.to_string())).await?;
        let mut appended = Vec::new();
        for number in 0..10 {
            let text = format!("{writer}/{number}");
            let first = direct.append(AT, 1, &text).await?;
            // The cached head now includes this call.
            direct.call.number -= 1;
            assert_eq!(direct.append(AT, 1, &text).await?, first);
            appended.push((first + 1, Bytes::from(text)));
        }
        anyhow::Ok(appended)
    };

    let mut appended = try_join_all((0..8).map(write)).await?.concat();

    appended.sort();
    let page = reader.read(0).await?;
    assert_eq!(page.bounds.end, 80);
    assert_eq!(page.entries.into_iter().map(|entry| (entry.end, entry.bytes)).collect::<Vec<_>>(), appended);
    Ok(())
}

/// The numbers of lanes in the identity, in the message log and in the stream log with the key 8.
async fn lanes(table: &Table) -> Result<Vec<usize>> {
    let rows = [IDENTITY_ROW, LOG_ROW, Bytes::from_static(b"\x10l\0\0\0\0\0\0\0\x08\0\0")];
    let gets = rows.map(|row| table.get(Select::range(row, "h", "p".into(), Some("q".into()))));
    Ok(try_join_all(gets).await?.iter().map(|row| row.cells.len()).collect())
}

#[tokio::test]
async fn expired_lanes_are_deleted_from_all_logs() -> Result<()> {
    let (mut direct, table) = Direct::create("lanes").await?;
    for key in 2..=8 {
        let log = LogInfo { key: LogKey(key), partitions: 1 };
        direct.connection.open_log(direct.call, &format!("stream-{key}"), log).await?;
    }
    direct.ping().await?;
    direct.append(AT, 1, "a").await?;
    direct.append(LogPartition { log: LogKey(8), ..AT }, 1, "a").await?;

    for (age, remaining) in [(Duration::from_hours(1), 1), (Duration::ZERO, 0)] {
        let expiry = Expiry { deleted_logs: age, lanes: age };
        while direct.connection.clean(direct.call, expiry).await? == Progress::More {}
        assert_eq!(lanes(&table).await?, [remaining; 3]);
    }

    assert_eq!(direct.append(AT, 1, "b").await?, 1);
    assert_eq!(lanes(&table).await?, [0, 1, 0]);
    Ok(())
}
