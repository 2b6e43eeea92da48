//! An append that keeps losing the compare-and-set reserves its partition.

use super::direct::{AT, Direct, LOG_ROW};
use super::shared;
use anyhow::{Context, Result, bail};
use std::cell::Cell;
use std::time::Duration;
use tidemill_e2e::relay::LinkState;
use tidemill_e2e::stores::{Database, Section};
use tidemill_hbase::{Select, Table, Write};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(90);

async fn assert_reservation_is_cleared(table: &Table) -> Result<()> {
    let row = table.get(Select::columns(LOG_ROW, "h", vec!["w".into()])).await?;
    assert!(row.value(b"w").is_none_or(bytes::Bytes::is_empty), "{row:?}");
    Ok(())
}

#[tokio::test]
async fn a_writer_on_a_slow_link_appends_while_another_writer_appends_continuously() -> Result<()> {
    let (mut fast, table) = Direct::create("slow").await?;
    let route = shared().await.route(&table.name.to_string()).await?;
    let Section::Hbase(config) = route.section.clone() else { bail!("the route leads to another store") };
    let mut slow = Direct::open(config).await?;
    (route.set_state)(LinkState::Open(Duration::from_millis(100)));
    let (slow_appends, mut fast_appends) = (Cell::new(0), 0);

    let continuous = async {
        while slow_appends.get() < 5 {
            fast.append(AT, 1, "fast").await?;
            fast_appends += 1;
        }
        anyhow::Ok(())
    };
    let delayed = async {
        for count in 1..=5 {
            timeout(LIMIT, slow.append(AT, 1, "slow")).await.context("the slow writer is blocked")??;
            slow_appends.set(count);
        }
        Ok(())
    };
    tokio::try_join!(continuous, delayed)?;

    assert_eq!(fast.read(0).await?.bounds.end, fast_appends + 5);
    assert_reservation_is_cleared(&table).await
}

#[tokio::test]
async fn the_reservation_of_a_stopped_process_is_cleared_by_the_next_append() -> Result<()> {
    let (mut direct, table) = Direct::create("stopped").await?;
    table.write(Write::new(LOG_ROW).put("h", "w".into(), 1, vec![7; 8].into())).await?;

    assert_eq!(timeout(LIMIT, direct.append(AT, 1, "a")).await??, 0);

    assert_reservation_is_cleared(&table).await
}
