//! The embedded log as a user sees it: the broker warns about what a power failure may destroy, and `log check` and
//! `log dump` explain what is in a data directory.

use crate::client;
use crate::client::{Client, connect};
use crate::http::{is_ready, request};
use crate::process::{PATIENCE, Process, command};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint, metric_in};
use bytes::Bytes;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tidemill_core::packet::Version;
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::ReadEvent;
use tidemill_store::conformance::Handles;
use tidemill_store_embedded::{Durability, EmbeddedStorage};
use tokio::sync::oneshot;

/// Exit code, standard output and standard error of `tidemill-broker log …`.
async fn log_command(arguments: &[&str]) -> (i32, String, String) {
    let output = command(&[&["log"], arguments].concat()).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Names and contents of the files of a log.
fn files(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let log = std::fs::read_dir(data.join("log")).unwrap().map(|entry| entry.unwrap().path());
    log.chain([data.join("lock"), data.join("partitioning")])
        .map(|path| (path.clone(), std::fs::read(&path).unwrap()))
        .collect()
}

/// Starts a broker and waits until it knows who wants a message: before that it stores one for partitions that do not.
async fn start_ready(data: &Path) -> (Process, SocketAddr) {
    let broker = Process::spawn(data, &[]);
    let (listeners, admin) = broker.addresses().await;
    broker
        .0
        .wait_for("a ready broker", PATIENCE, async || is_ready(admin).await.then_some(()))
        .await
        .unwrap();
    (broker, listeners[0])
}

#[tokio::test]
async fn the_log_of_a_killed_broker_is_checked_and_dumped_but_not_while_it_runs() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().to_str().unwrap();
    let (broker, address) = start_ready(data.path()).await;
    let _subscriber = address.reader(connect(Version::V3_1_1, "subscriber").persistent(600), "t/#").await;
    let mut publisher = Client::connect(address, Version::V3_1_1, "publisher \"1\"").await;
    for id in 1..=3_u16 {
        publisher.publish_acked(&format!("t/{id}"), format!("payload {id}\n").as_bytes(), id).await;
    }

    let (code, _, error) = log_command(&["check", "--data", path]).await;
    assert_eq!(code, 2);
    let pid = std::fs::read_to_string(data.path().join("lock")).unwrap();
    assert!(error.contains(&format!("is in use by process {}", pid.trim())), "{error}");
    assert_eq!(log_command(&["dump", "--data", path]).await.0, 2);

    broker.end(Signal::KILL).await;
    let before = files(data.path());
    let (code, report, error) = log_command(&["check", "--data", path]).await;
    assert_eq!((code, &*error), (0, ""), "{report}");
    assert!(report.contains("log/00000000000000000001.segment: whole: "), "{report}");
    assert!(report.contains("3 records, 0 copies\nfine\n"), "{report}");

    let (code, dump, error) = log_command(&["dump", "--data", path]).await;
    assert_eq!((code, &*error), (0, ""));
    let lines: Vec<_> = dump.lines().collect();
    assert_eq!(lines.len(), 3, "{dump}");
    for (offset, line) in lines.iter().enumerate() {
        let number = offset + 1;
        assert!(line.contains(&format!(" offset={offset} time=2")), "{line}");
        let sent = format!(
            "topic=\"t/{number}\" qos=1 retain=false publisher=\"publisher \\\"1\\\"\" payloadBytes=10"
        );
        assert!(line.ends_with(&sent), "{line}");
    }
    let partition = lines[0].split(['=', ' ']).nth(1).unwrap();
    let chosen =
        ["dump", "--data", path, "--partition", partition, "--from", "1", "--limit", "1", "--payload"];
    let (_, dump, _) = log_command(&chosen).await;
    assert_eq!(dump.lines().count(), 1);
    assert!(dump.contains(" offset=1 ") && dump.ends_with("payload=\"payload 2\\n\"\n"), "{dump}");
    assert!(files(data.path()) == before, "nothing was written");

    let (code, dump, error) = log_command(&["dump", "--data", path, "--partition", "99"]).await;
    assert_eq!((code, &*dump), (2, ""));
    assert!(error.contains("partition 99 does not exist; valid partitions are 0 to 31"), "{error}");
}

/// Appends `records` of 1 MiB each to a broker's log; a segment takes 16 of them.
async fn fill(data: &Path, records: u16) {
    let directory = DataDirectory::lock(data).unwrap();
    let partitioning = Partitioning::new(32, 16).unwrap();
    let storage = EmbeddedStorage::open(&directory, partitioning, Durability::Fsync).unwrap();
    let Handles { logs, log, .. } = Handles::of(storage).await;
    let mut record = client::record("large", "");
    std::sync::Arc::make_mut(&mut record.message).payload = Bytes::from(vec![b'x'; 1 << 20]);
    let bytes = record.encode();
    for number in 0..records {
        let (done, is_done) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.append(Partition(number % 4), &mut |_| bytes.clone(), done);
        is_done.await.unwrap().unwrap();
    }
    logs.close().await;
}

/// Flips a bit in the second to last record of a segment, so that it has intact records on both sides. Returns the
/// position.
fn damage(path: &Path) -> u64 {
    let mut bytes = std::fs::read(path).unwrap();
    let at = bytes.len() - (3 << 19);
    bytes[at] ^= 1;
    std::fs::write(path, &bytes).unwrap();
    at as u64
}

#[tokio::test]
async fn damage_in_a_sealed_and_in_the_last_segment_is_named_with_its_place() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().to_str().unwrap();
    fill(data.path(), 22).await;
    let sealed = data.path().join("log/00000000000000000001.segment");
    let last = data.path().join("log/00000000000000000002.segment");

    let place = damage(&sealed);
    let (code, report, _) = log_command(&["check", "--data", path]).await;
    assert_eq!(code, 1, "{report}");
    let named = |report: &str, file: &str| {
        let line = report.lines().find(|line| line.starts_with(file)).unwrap().to_owned();
        let (_, at) = line.split_once("DAMAGED: ").unwrap().1.split_once("corrupt at byte ").unwrap();
        at.split(':').next().unwrap().parse::<u64>().unwrap()
    };
    let at = named(&report, "log/00000000000000000001.segment");
    assert!(at < place && place < at + (1 << 20) + 200, "{at} {place}");
    // The broker starts, because only readers of that record are affected.
    let (broker, _) = Process::start(data.path()).await;
    assert!(broker.end(Signal::TERM).await.success());

    let place = damage(&last);
    let (code, report, _) = log_command(&["check", "--data", path]).await;
    assert_eq!(code, 1, "{report}");
    let at = named(&report, "log/00000000000000000002.segment");
    assert!(at < place && place < at + (1 << 20) + 200, "{at} {place}");
    assert!(report.ends_with("damaged\n"), "{report}");
    // Then the broker does not start, and says why.
    let broker = Process::spawn(data.path(), &[]);
    let refusal = broker.line_with("is corrupt").await;
    assert!(refusal.contains(last.to_str().unwrap()) && refusal.contains(&format!("at position {at}")));
    assert_eq!(broker.wait().await.code(), Some(1));

    let (code, dump, errors) = log_command(&["dump", "--data", path]).await;
    assert_eq!(code, 1);
    assert_eq!(dump.lines().count(), 20);
    assert_eq!(errors.lines().count(), 2, "{errors}");
    assert!(errors.contains(&format!("damaged: {}, bytes {at} to ", last.display())), "{errors}");
}

#[tokio::test]
async fn a_directory_that_is_none_of_a_broker_cannot_be_checked_and_stays_empty() {
    let data = tempfile::tempdir().unwrap();

    let (code, _, error) = log_command(&["check", "--data", data.path().to_str().unwrap()]).await;

    assert_eq!(code, 2);
    assert!(error.contains("not the data directory"), "{error}");
    assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_broker_that_does_not_sync_says_so_and_a_kill_takes_nothing() {
    for (durability, warning) in [("interval", "durability is interval"), ("none", "durability is none")] {
        let data = tempfile::tempdir().unwrap();
        let setting = format!("embedded.durability={durability}");
        let broker = Process::spawn(data.path(), &["--set", &setting]);
        broker.line_with(warning).await;
        let (listeners, admin) = broker.addresses().await;
        let address = listeners[0];
        let session = connect(Version::V3_1_1, "subscriber").persistent(600);
        let _subscriber = address.reader(session.clone(), "t").await;
        let mut publisher = Client::connect(address, Version::V3_1_1, "publisher").await;
        for id in 1..=20_u16 {
            publisher.publish_acked("t", id.to_string().as_bytes(), id).await;
        }
        let metrics = request(admin, "GET", "/metrics").await.body;
        let value = |name: &str| metric_in(&metrics, &format!("tidemill_{name} "));
        assert!(value("log_record_bytes_total") > 20 * 20, "{metrics}");
        assert!(value("log_written_bytes_total") > value("log_record_bytes_total"));
        assert_eq!((value("log_waits_for_space"), value("state_waits_for_space")), (0, 0));
        broker.end(Signal::KILL).await;

        let (broker, address) = Process::start(data.path()).await;
        let (mut subscriber, _) = Client::connect_with(address, session).await;
        for id in 1..=20_u16 {
            assert_eq!(subscriber.receive().await.message().2, id.to_string().as_bytes(), "{durability}");
        }
        assert!(broker.end(Signal::TERM).await.success());
    }
}

#[tokio::test]
async fn what_is_dumped_is_what_is_read() {
    let data = tempfile::tempdir().unwrap();
    fill(data.path(), 10).await;
    let directory = DataDirectory::lock(data.path()).unwrap();
    let partitioning = Partitioning::new(32, 16).unwrap();
    let storage = EmbeddedStorage::open(&directory, partitioning, Durability::Fsync).unwrap();
    let log = Handles::of(storage).await.log;
    let mut reader = log.reader(Partition(1), 0);
    let mut read = Vec::new();
    while let ReadEvent::Records(records) = reader.next().await.unwrap() {
        read.extend(records.into_iter().map(|record| (record.offset, record.bytes.len())));
    }
    drop((log, reader, directory));

    let path = data.path().to_str().unwrap();
    let (_, dump, _) = log_command(&["dump", "--data", path, "--partition", "1"]).await;

    let shown: Vec<_> = dump
        .lines()
        .map(|line| {
            let value = |key: &str| {
                let rest = line.split_once(key).unwrap().1;
                rest.split(' ').next().unwrap().parse::<u64>().unwrap()
            };
            (value("offset="), usize::try_from(value(" bytes=")).unwrap())
        })
        .collect();
    assert_eq!(shown, read);
    assert_eq!(shown.len(), 3);
}

#[tokio::test]
async fn a_backup_without_segments_is_incomplete() {
    let data = tempfile::tempdir().unwrap();
    let strict = ["check", "--data", data.path().to_str().unwrap(), "--strict"];
    start_ready(data.path()).await.0.end(Signal::KILL).await;
    assert_eq!(log_command(&strict).await.0, 0);

    std::fs::remove_file(data.path().join("log/00000000000000000001.segment")).unwrap();

    let (code, report, _) = log_command(&strict[..3]).await;
    assert!(code == 0 && report.ends_with("\nincomplete\n"), "{code}: {report}");
    assert_eq!(log_command(&strict).await.0, 1);
}
