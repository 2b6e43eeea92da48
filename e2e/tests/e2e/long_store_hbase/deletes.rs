//! The effects of delete markers. Each test includes a control that omits the rule of the adapter.

use crate::store_hbase::direct::{AT, Direct, LOG_ROW};
use anyhow::Result;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, PartitionGroup};
use tidemill_e2e::environment::is_soak;
use tidemill_hbase::{Select, Write};
use tidemill_store_remote::adapter::{Changes, Ownership};

/// HBase replaces this timestamp with its own time.
const SERVER_TIME: u64 = i64::MAX.cast_unsigned();
const KEY: Bytes = Bytes::from_static(b"key");

#[tokio::test]
async fn a_put_directly_after_a_delete_is_visible() -> Result<()> {
    let (Direct { mut connection, call }, table) = Direct::create("put").await?;
    let owner = Ownership { group: PartitionGroup(0), token: 1 };
    connection.fence(call, owner).await?;
    let (mut rounds, mut hidden) = (0, 0);

    while rounds < 300 || hidden < 10 && rounds < 10_000 {
        let delete = Changes { number: 2 * rounds + 1, deletes: vec![KEY], ..Changes::default() };
        let put = Changes {
            number: 2 * rounds + 2,
            puts: vec![(KEY, rounds.to_string().into())],
            ..Changes::default()
        };
        connection.commit(call, owner, &delete).await?;
        connection.commit(call, owner, &put).await?;
        assert_eq!(connection.load(call, owner, None).await?.entries, put.puts);

        table.write(Write::new("control".into()).delete("s", KEY, SERVER_TIME)).await?;
        table.write(Write::new("control".into()).put("s", KEY, SERVER_TIME, KEY)).await?;
        hidden +=
            u64::from(table.get(Select::columns("control".into(), "s", vec![KEY])).await?.cells.is_empty());
        rounds += 1;
    }

    println!("with the time of the server, {hidden} of {rounds} puts were hidden");
    assert!(hidden > 0, "the control never wrote twice in one millisecond");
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
