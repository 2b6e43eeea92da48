//! A stream of which nine tenths are in a local archive, read from its start.

use super::load::{self, BATCH, Check, PAYLOAD_BYTES, rate};
use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tidemill_archive::Archive;
use tidemill_contract::config::Config;
use tidemill_contract::streams::StreamArchive;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::partition::Partition;
use tidemill_core::stream::entry::{Entry, Place, Run};
use tidemill_core::stream::segment::{Segment, SegmentName};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wire::{Arrival, put_ack};
use tokio::process::Command;

const ARCHIVE_READS: &str = "tidemill_stream_archive_reads_total{stream=\"old\"}";
/// About 32 MiB.
const SEGMENT_MESSAGES: usize = 110_000;

pub(super) async fn speed(count: usize) -> Result<Vec<Figure>> {
    let mut figures = vec![read_segment(count.min(SEGMENT_MESSAGES)).await?];
    let Filled { broker, client, _folder } = &mut fill(count, &mut figures).await?;

    let end = client.read("latest", 0).await?.last;
    client.send(&vec![json!({ "topic": "old/hot", "payload": "hot" }); BATCH]).await?;
    let peak_before = peak(broker)?;
    // Empties the caches.
    broker.terminate().await?;
    broker.restart().await?;
    client.wait_until_served().await?;
    let before = broker.metric(ARCHIVE_READS).await?;
    client.read(&end, BATCH).await?;
    let after = broker.metric(ARCHIVE_READS).await?;

    let archived = count / 10 * 9;
    let took =
        read(archived, async |request| client.call("POST", "/receive", request.to_string()).await).await?;
    figures.extend([
        megabytes("MB of payload per second from the archive over HTTP", archived, took),
        Figure::new("reads of the archive for that", broker.metric(ARCHIVE_READS).await? - after),
        Figure::new("reads of the archive for a hot position", after - before),
        Figure { value: peak(broker)?.value.max(peak_before.value), ..peak_before },
    ]);
    Ok(figures)
}

pub(super) async fn history(count: usize) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let Filled { broker, client, _folder } = &fill(count, &mut figures).await?;
    let took = read(count, async |request| curl(client, request).await).await?;
    figures.push(rate("messages per second to `curl` in a loop", count, took));
    figures.push(rate(
        "messages per second to an MQTT client, QoS 1",
        count,
        subscribe(broker, count).await?,
    ));
    figures.push(peak(broker)?);
    Ok(figures)
}

struct Filled {
    broker: Broker,
    client: StreamClient,
    _folder: TempDir,
}

async fn fill(count: usize, figures: &mut Vec<Figure>) -> Result<Filled> {
    let folder = tempfile::tempdir()?;
    let hot_bytes = count * PAYLOAD_BYTES / 10;
    ensure!(hot_bytes >= 1 << 20, "a tenth of {count} messages is less than the least `hotBytes`");
    let archive = archive_in(&folder.path().join("archive"));
    let streams = json!([{ "name": "old", "filters": ["old/#"], "hotBytes": hot_bytes, "archive": archive }]);
    let config = Config { streams: serde_json::from_value(streams)?, ..Config::default() };
    let broker = Broker::start(folder.path(), config, &[]).await?;
    let client = StreamClient::new(broker.admin(), "old");
    client.wait_until_served().await?;
    figures.push(Figure::new("messages", count as f64));
    figures.push(load::append(&client, "old", count).await?);
    for tenths in 1..=9 {
        client.wait_until_archived((count / 10 * tenths) as u64).await?;
    }
    figures.push(Figure::new("messages in the archive", client.total("archivedMessages").await? as f64));
    Ok(Filled { broker, client, _folder: folder })
}

fn archive_in(folder: &Path) -> StreamArchive {
    StreamArchive { url: format!("file://{}", folder.display()), ..StreamArchive::default() }
}

/// The time includes the client's parsing and checking, because the broker reads ahead meanwhile.
async fn read(count: usize, receive: impl AsyncFn(Value) -> Result<Bytes>) -> Result<Duration> {
    let (mut check, mut last, started) = (Check::default(), "earliest".to_owned(), Instant::now());
    while check.count() < count {
        let max = (count - check.count()).min(10 * BATCH);
        last = check.answer(&receive(json!({ "last": last, "max": max, "wait": "20s" })).await?)?.last;
    }
    Ok(started.elapsed())
}

async fn curl(client: &StreamClient, request: Value) -> Result<Bytes> {
    let mut command = Command::new("curl");
    command.args([
        "-sS",
        "--fail",
        "--noproxy",
        "*",
        "--max-time",
        "90",
        "-H",
        "content-type: application/json",
    ]);
    command.args(["-d", &request.to_string(), &format!("{}/receive", client.url())]);
    let output = command.output().await.context("start curl")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout.into())
}

async fn subscribe(broker: &Broker, count: usize) -> Result<Duration> {
    let (mut check, started) = (Check::default(), Instant::now());
    let mut connection = Connection::open(broker.mqtt(), "reader", true).await?;
    connection.subscribe(&["$stream/old/@earliest"], 1).await?;
    while check.count() < count {
        let packet = match connection.input.next_packet() {
            Some(packet) => packet,
            None => connection.exchange().await?,
        };
        let message = Arrival::parse(packet, false)?;
        ensure!(message.qos == 1, "a delivery at QoS {}", message.qos);
        check.message(&message.payload)?;
        put_ack(&mut connection.output, 0x40, message.packet_id);
    }
    Ok(started.elapsed())
}

/// Without a broker: fetches, verifies and decodes the row groups of one segment, one after the other.
async fn read_segment(count: usize) -> Result<Figure> {
    const TIMES: usize = 5;
    let (folder, partition, end) = (tempfile::tempdir()?, Partition(0), count as u64);
    let archive = || Archive::new(&archive_in(folder.path()), "bench", "old");
    let entries = (0..count).map(entry).collect::<Result<Vec<_>>>()?;
    let last = entries.last().context("a message")?.timestamp;
    let name = SegmentName { first: 0, end, epoch: 1, identity: 1, number: 1 };
    let seal = archive().write(partition, name, vec![Arc::new(Run { offsets: 0..end, entries })]).await?;
    let (segment, mut took) = (Segment { name, seal, messages: end, last }, Duration::ZERO);
    for _ in 0..TIMES {
        let (archive, mut check) = (archive(), Check::default());
        while check.count() < count {
            let started = Instant::now();
            let run = archive.read(partition, &segment, Place::At(check.count() as u64)).await?;
            took += started.elapsed();
            ensure!(!run.entries.is_empty(), "an empty row group");
            run.entries.iter().try_for_each(|entry| check.message(&entry.message.payload))?;
        }
    }
    Ok(megabytes("MB of payload per second at the reader of segments", TIMES * count, took))
}

fn entry(sequence: usize) -> Result<Entry> {
    let offset = sequence as u64;
    let message = Message {
        topic: TopicName::parse("old/0")?,
        payload: Bytes::copy_from_slice(&load::payload(0, sequence)),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: None,
        publisher: "bench".into(),
        publish_time_ms: offset / 100,
        skips_group_queues: false,
    };
    let timestamp = Timestamp::new(offset / 100, offset, Partition(0), offset * 0x9E37_79B9 % (1 << 26));
    Ok(Entry { offset, timestamp, message: Arc::new(message) })
}

fn megabytes(name: &'static str, count: usize, took: Duration) -> Figure {
    Figure::new(name, (count * PAYLOAD_BYTES) as f64 / 1e6 / took.as_secs_f64())
}

fn peak(broker: &Broker) -> Result<Figure> {
    Ok(Figure::new("peak memory of the broker, MiB", broker.peak_bytes()? / f64::from(1 << 20)))
}
