//! The append rate and the read rate of the message log on a database, without brokers.

use crate::clients::on_own_thread;
use crate::servers::Run;
use crate::table::{Figures, rotation};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_e2e::stores::{Database, Section, store_name};
use tidemill_store::logs::{LogId, Logs};
use tidemill_store::{Log, ReadEvent};
use tidemill_store_remote::{RemoteStore, Settings};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The size of a record, and of an MQTT payload.
pub(crate) const RECORD_BYTES: usize = 200;
const WRITERS: usize = 3;
/// A writer spreads this many records over all partitions, and waits until they are confirmed.
const ROUND_RECORDS: usize = 512;
/// Limits the data of one run to about 60 MB, because Valkey keeps it in memory.
const ROUNDS_MAX: usize = 200;
/// The time that a run may take in addition to its appends. The store retries without a limit.
const PATIENCE: Duration = Duration::from_secs(120);

/// In records per second.
#[derive(Default)]
struct Rates {
    append: f64,
    read: f64,
}

pub(crate) fn partitioning(section: &Section) -> Result<Partitioning> {
    let config = section.config();
    Ok(Partitioning::new(config.partition_count(), config.group_count())?)
}

/// Compares the store with a bare client.
pub(crate) async fn compare(run: &Run) -> Result<Figures> {
    let (database, number, duration) = (Arc::clone(run.database()?), run.number, run.duration);
    // On one thread, the store cannot send a call before a writer has submitted all records of its round.
    on_own_thread(async move || {
        let measure = || timeout(2 * duration + PATIENCE, measure(&*database, number, duration));
        if number == 0 {
            measure().await.context("the database does not respond")?.context("warm-up")?;
        }
        measure().await.context("the database does not respond")?
    })
    .await
}

async fn measure(database: &dyn Database, run: u32, duration: Duration) -> Result<Figures> {
    let section = database.section(&store_name("bench"));
    let batches = batches(partitioning(&section)?.partition_count());
    let (mut store, mut bare) = (Rates::default(), Rates::default());
    for side in rotation(run, 2) {
        match side {
            0 => store = measure_store(&section, &batches, duration).await?,
            _ => bare = measure_bare(database, &batches, duration).await?,
        }
    }
    Ok(vec![
        ("appended records per second", store.append),
        ("append rate / bare rate", store.append / bare.append),
        ("catch-up records per second", store.read),
        ("catch-up rate / bare rate", store.read / bare.read),
    ])
}

/// The records of one round. They are random, so that no server can compress them.
fn batches(partitions: u16) -> Vec<(u16, Bytes)> {
    let (mut numbers, bytes) =
        (fastrand::Rng::with_seed(1), ROUND_RECORDS / usize::from(partitions) * RECORD_BYTES);
    (0..partitions).map(|partition| (partition, (0..bytes).map(|_| numbers.u8(..)).collect())).collect()
}

async fn measure_bare(
    database: &dyn Database,
    batches: &[(u16, Bytes)],
    duration: Duration,
) -> Result<Rates> {
    let (name, mut clients) = (store_name("bare"), Vec::new());
    for _ in 0..WRITERS {
        clients.push(database.bare_client(&name).await?);
    }
    let (records, append) = write(&mut clients, duration, async |client| client.write(batches).await).await?;
    let read = read(batches, records, async |partition| clients[0].read_all(partition).await).await?;
    Ok(Rates { append, read })
}

async fn measure_store(section: &Section, batches: &[(u16, Bytes)], duration: Duration) -> Result<Rates> {
    let (mut stores, mut logs) = (Vec::new(), Vec::new());
    for number in 0..=WRITERS {
        let settings = Settings::new("bench", &format!("bench-{number}"), partitioning(section)?);
        let store = RemoteStore::start(section.adapter(), settings);
        store.set_peer_ids(Vec::new());
        let log = Arc::clone(&store).open_log(LogId::Cluster).await?;
        tidemill_e2e::wait::until("the store", PATIENCE, || async {
            Ok(Some(log.bounds(Partition(0)).await?))
        })
        .await?;
        stores.push(store);
        logs.push(log);
    }
    let (reader, writers) = logs.split_first_mut().context("a log")?;
    let (records, append) = write(writers, duration, async |log| append_round(&**log, batches).await).await?;
    let read = read(batches, records, async |partition| read_all(&**reader, partition).await).await?;
    for store in stores {
        store.close().await;
    }
    Ok(Rates { append, read })
}

/// Returns the number of stored records, and the rate. The first round opens the connections and is not measured.
async fn write<W>(
    writers: &mut [W],
    duration: Duration,
    round: impl AsyncFn(&mut W) -> Result<()>,
) -> Result<(usize, f64)> {
    try_join_all(writers.iter_mut().map(|writer| round(writer))).await?;
    let started = Instant::now();
    let rounds = try_join_all(writers.iter_mut().map(async |writer| {
        let mut rounds = 0;
        while rounds < ROUNDS_MAX && started.elapsed() < duration {
            round(writer).await?;
            rounds += 1;
        }
        anyhow::Ok(rounds)
    }));
    let records = rounds.await?.iter().sum::<usize>() * ROUND_RECORDS;
    Ok((records + WRITERS * ROUND_RECORDS, records as f64 / started.elapsed().as_secs_f64()))
}

/// Reads one partition at a time, and returns the rate. An initial read opens the connections and is not measured.
async fn read(
    batches: &[(u16, Bytes)],
    records: usize,
    mut read_all: impl AsyncFnMut(u16) -> Result<usize>,
) -> Result<f64> {
    read_all(0).await?;
    let (started, mut bytes) = (Instant::now(), 0);
    for (partition, _) in batches {
        bytes += read_all(*partition).await?;
    }
    ensure!(bytes == records * RECORD_BYTES, "read {bytes} bytes of {records} records");
    Ok(records as f64 / started.elapsed().as_secs_f64())
}

async fn append_round(log: &dyn Log, batches: &[(u16, Bytes)]) -> Result<()> {
    let mut results = Vec::with_capacity(ROUND_RECORDS);
    for (partition, batch) in batches {
        for record in batch.chunks(RECORD_BYTES) {
            let (done, result) = oneshot::channel();
            let done = Box::new(move |outcome| drop(done.send(outcome)));
            log.append(Partition(*partition), &mut |_| batch.slice_ref(record), done);
            results.push(result);
        }
    }
    for result in results {
        result.await??;
    }
    Ok(())
}

async fn read_all(log: &dyn Log, partition: u16) -> Result<usize> {
    let (mut reader, mut bytes) = (log.reader(Partition(partition), 0), 0);
    while let ReadEvent::Records(records) = reader.next().await? {
        bytes += records.iter().map(|record| record.bytes.len()).sum::<usize>();
    }
    Ok(bytes)
}
