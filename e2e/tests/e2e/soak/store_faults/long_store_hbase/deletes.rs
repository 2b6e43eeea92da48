//! The effects of delete markers. Each test includes a control that omits the rule of the adapter.

use crate::stores::store_hbase::direct::{AT, Direct, GROUP_ROW, LOG_ROW};
use anyhow::Result;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, PartitionGroup};
use tidemill_e2e::environment::is_soak;
use tidemill_hbase::{Operation, Select, Write};
use tidemill_store_remote::adapter::{Changes, Ownership};

/// HBase replaces this timestamp with its own time.
const SERVER_TIME: u64 = i64::MAX.cast_unsigned();
const KEY: Bytes = Bytes::from_static(b"key");

#[tokio::test]
async fn a_put_directly_after_a_delete_is_visible() -> Result<()> {
    let (Direct { mut connection, call }, table) = Direct::create("put").await?;
    let owner = Ownership { group: PartitionGroup(0), token: 1 };
    connection.fence(call, owner).await?;

    for round in 0..300 {
        let delete = Changes { number: 2 * round + 1, deletes: vec![KEY], ..Changes::default() };
        let put = Changes {
            number: 2 * round + 2,
            puts: vec![(KEY, round.to_string().into())],
            ..Changes::default()
        };
        connection.commit(call, owner, &delete).await?;
        connection.commit(call, owner, &put).await?;
        assert_eq!(connection.load(call, owner, None).await?.entries, put.puts);
    }
    let stored = table.get(Select::columns(GROUP_ROW, "s", vec![KEY])).await?;
    assert_eq!(stored.cells[0].timestamp, 600);

    // The control sends both writes in one request, so that they arrive in the same millisecond on any machine.
    for (row, deleted_at, put_at, visible) in
        [("numbers", 1, 2, 1), ("server time", SERVER_TIME, SERVER_TIME, 0)]
    {
        let delete = Write::new(row.into()).delete("s", KEY, deleted_at);
        let put = Write::new(row.into()).put("s", KEY, put_at, KEY);
        table.execute(vec![Operation::Write(delete), Operation::Write(put)]).await?;
        assert_eq!(
            table.get(Select::columns(row.into(), "s", vec![KEY])).await?.cells.len(),
            visible,
            "{row}"
        );
    }
    Ok(())
}

/// The fastest of several reads of the last entry.
async fn time_read(direct: &mut Direct, last: Offset) -> Result<Duration> {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let started = Instant::now();
        assert_eq!(direct.read(last).await?.entries.len(), 1);
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest)
}

#[tokio::test]
async fn a_read_at_the_end_skips_150_000_trimmed_entries() -> Result<()> {
    let (mut direct, table) = Direct::create("anchor").await?;
    direct.append(AT, 1, "a").await?;
    let before = time_read(&mut direct, 0).await?;
    for _ in 0..30 {
        direct.append(AT, 5_000, "a").await?;
    }

    direct.connection.trim(direct.call, AT, 150_000).await?;
    let after = time_read(&mut direct, 150_000).await?;
    table.write(Write::new(LOG_ROW).delete("l", vec![0].into(), 1 << 62)).await?;
    let without_anchor = time_read(&mut direct, 150_000).await?;

    println!(
        "read at the end: {before:?} before, {after:?} after the trim, {without_anchor:?} without the anchor"
    );
    assert!(!is_soak() || after <= 10 * before && without_anchor > 10 * after);
    Ok(())
}
