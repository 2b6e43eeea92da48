//! The storage that abandoned sessions keep beside delivered traffic.

use super::backlog::{Backlog, backlog};
use crate::clients::{Publishers, concurrently, persistent, server};
use crate::servers::{Run, Store};
use crate::table::{Figures, MIB};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;
use tidemill_load::peer::Peer;
use tokio::time::sleep;

const RECEIVERS: u64 = 100;
const PAYLOAD_BYTES: usize = 10_000;
/// Kafka needs the age of a segment, its retention check and its deletion delay.
const CLEANING_MAX: Duration = Duration::from_mins(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// 100 sessions keep one message each, while 100 others receive 2 GB. It ends when the store has a tenth of that.
pub(crate) async fn stored_bytes(run: &Run) -> Result<Figures> {
    let broker = run.standalone(json!({"sessions": {"parkAfterSecs": 1}})).await?;
    let directory = match run.backends.setup.store {
        Store::Embedded => broker.config_file().parent().context("the config has a directory")?.to_owned(),
        Store::Kafka { .. } | Store::Database(_) => {
            run.kafka()?.own.as_ref().context("it needs its own Kafka")?.data(1)
        }
    };
    let (server, before) = (server(broker.mqtt()), used_bytes(&directory));
    let abandoned = Backlog { publishers: 1, ..backlog(100, 100) };
    abandoned.create_sessions(&server, 100).await?;
    abandoned.fill(&server).await?;

    let (topics, each) =
        (Vec::from_iter((0..RECEIVERS).map(|number| format!("bench/live/{number}"))), run.size(2_000));
    let subscribe = |number: u64| {
        let (client, topic) =
            (persistent(&server, format!("bench-live{number}")), topics[number as usize].clone());
        async move { Peer::subscribe(&client, &[topic], 1, |_| Ok(())).await }
    };
    let mut peers = concurrently(RECEIVERS, 100, subscribe).await?;
    let (count, pace) = (each * RECEIVERS, Pace::Window(90));
    let messages =
        Messages { topics: topics.into(), payload_bytes: PAYLOAD_BYTES, pace, count, ..Messages::to("") };
    let mut publishers = Publishers::connect(std::slice::from_ref(&server), 1).await?;
    tokio::try_join!(
        publishers.send(&messages),
        try_join_all(peers.iter_mut().map(|peer| peer.receive(each)))
    )?;

    let (traffic, started) = (count * PAYLOAD_BYTES as u64, Instant::now());
    let stored = || used_bytes(&directory).saturating_sub(before);
    while stored() > traffic / 10 && started.elapsed() < CLEANING_MAX {
        sleep(CHECK_INTERVAL).await;
    }
    let seconds = started.elapsed().as_secs_f64();
    // The store is in the middle of its deletions.
    sleep(2 * CHECK_INTERVAL).await;
    let bytes = stored() as f64;
    abandoned.resume(&server).await?.receive(1).await?;
    Ok(vec![
        ("stored share of the traffic", bytes / traffic as f64),
        ("stored, MiB", bytes / MIB),
        ("seconds until then", seconds),
    ])
}

/// Kafka's index files are sparse, so it counts blocks. Files can disappear meanwhile.
fn used_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let own = path.symlink_metadata().map_or(0, |metadata| metadata.blocks() * 512);
    own + path.read_dir().into_iter().flatten().flatten().map(|entry| used_bytes(&entry.path())).sum::<u64>()
}
