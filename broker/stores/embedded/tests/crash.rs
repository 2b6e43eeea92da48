//! Recovery after the process is killed, and two processes that open one data directory.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use bytes::Bytes;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::conformance::Handles;
use tidemill_store::state::{CommitOutcome, StateWrite};
use tidemill_store::{Log, ReadEvent};
use tidemill_store_embedded::{Durability, EmbeddedStorage};
use tokio::sync::oneshot;

/// Tells a test that runs as the child of another one its data directory.
const CHILD_DIRECTORY: &str = "TIDEMILL_TEST_CHILD_DIRECTORY";
const APPENDERS: u16 = 4;

/// Held by each test that starts children: between fork and exec a child also holds the lock of every data directory
/// that another test has open.
static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

fn partitioning() -> Partitioning {
    Partitioning::new(APPENDERS, 2).expect("two groups of two partitions")
}

/// Runs the test `name` of this binary in a process of its own.
fn spawn_child(name: &str, directory: &Path) -> Child {
    Command::new(std::env::current_exe().expect("a test knows its binary"))
        .args(["--exact", name, "--nocapture", "--test-threads=1"])
        .env(CHILD_DIRECTORY, directory)
        .stdout(Stdio::piped())
        .spawn()
        .expect("a child can be started")
}

async fn append(log: &dyn Log, partition: Partition, bytes: String) -> Offset {
    let (answer, answered) = oneshot::channel();
    let bytes = Bytes::from(bytes);
    log.append(partition, &mut |_| bytes.clone(), Box::new(move |result| drop(answer.send(result))));
    answered.await.expect("every append is answered").expect("the append is committed")
}

/// The child of the test below: reports every acknowledged append and commit until it is killed. Without a parent it
/// does nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_appends_until_it_is_killed() {
    let Ok(path) = std::env::var(CHILD_DIRECTORY) else { return };
    let directory = DataDirectory::lock(Path::new(&path)).unwrap();
    let storage = EmbeddedStorage::open(&directory, partitioning(), Durability::Fsync).unwrap();
    let Handles { log, state, .. } = Handles::of(storage).await;
    let mut appenders = tokio::task::JoinSet::new();
    for partition in 0..APPENDERS {
        let log = Arc::clone(&log);
        appenders.spawn(async move {
            for number in 0_u64.. {
                let text = format!("{number} {}", "x".repeat(usize::try_from(number % 500).unwrap()));
                let offset = append(&*log, Partition(partition), text).await;
                // A single write, so that a line is reported whole or not at all.
                std::io::stdout()
                    .write_all(format!("append {partition} {offset} {number}\n").as_bytes())
                    .unwrap();
            }
        });
    }
    appenders.spawn(async move {
        let partitions = vec![Partition(0), Partition(2)];
        let mut opened = state.open(PartitionGroup(0), partitions).await.unwrap();
        for number in 0_u64.. {
            let value = Some(Bytes::from(number.to_string()));
            let write = StateWrite { partition: Partition(2), key: Bytes::from_static(b"n"), value };
            assert_eq!(opened.writer.commit(vec![write].into()).await, CommitOutcome::Committed);
            std::io::stdout().write_all(format!("commit {number}\n").as_bytes()).unwrap();
        }
    });
    while let Some(ended) = appenders.join_next().await {
        ended.unwrap();
    }
}

#[tokio::test]
async fn a_broker_killed_while_appending_loses_nothing_acknowledged() {
    let _alone = ALONE.lock().await;
    let temporary = tempfile::tempdir().unwrap();
    for round in 0..5 {
        let mut child = spawn_child("child_appends_until_it_is_killed", temporary.path());
        let mut told = Vec::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            told.push(line.unwrap());
            if told.len() == 300 {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(told.len() >= 300, "the child ended by itself: {told:?}");

        let directory = DataDirectory::lock(temporary.path()).unwrap();
        let storage = EmbeddedStorage::open(&directory, partitioning(), Durability::Fsync).unwrap();
        let Handles { log, state, .. } = Handles::of(storage).await;

        for partition in 0..APPENDERS {
            let records = read_all(&*log, Partition(partition)).await;
            for line in &told {
                let ["append", of, offset, number] = line.split(' ').collect::<Vec<_>>()[..] else {
                    continue;
                };
                if of != partition.to_string() {
                    continue;
                }
                let record = &records[offset.parse::<usize>().unwrap()];
                assert!(record.starts_with(&format!("{number} ")), "round {round}: {line}, but {record}");
            }
        }
        let committed =
            told.iter().filter_map(|line| line.strip_prefix("commit ")?.parse::<u64>().ok()).max().unwrap();
        let opened = state.open(PartitionGroup(0), vec![Partition(0), Partition(2)]).await.unwrap();
        let kept: u64 = std::str::from_utf8(&opened.entries[0].value).unwrap().parse().unwrap();
        assert!(kept >= committed, "round {round}: {committed} was committed, {kept} is there");
    }
}

async fn read_all(log: &dyn Log, partition: Partition) -> Vec<String> {
    let mut texts = Vec::new();
    let mut reader = log.reader(partition, 0);
    while let ReadEvent::Records(records) = reader.next().await.expect("the log can be read") {
        for record in records {
            assert_eq!(record.offset, texts.len() as u64, "offsets are contiguous");
            texts.push(String::from_utf8(record.bytes.to_vec()).expect("the child appended text"));
        }
    }
    texts
}

/// The child of the test below.
#[test]
fn child_tries_to_lock() {
    let Ok(path) = std::env::var(CHILD_DIRECTORY) else { return };
    match DataDirectory::lock(Path::new(&path)) {
        Ok(_) => println!("locked"),
        Err(error) => println!("refused: {error}"),
    }
}

#[test]
fn a_second_process_is_refused_and_told_who_has_the_directory() {
    let _alone = ALONE.blocking_lock();
    let temporary = tempfile::tempdir().unwrap();
    let try_to_lock = || {
        let output = spawn_child("child_tries_to_lock", temporary.path()).wait_with_output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };

    let held = DataDirectory::lock(temporary.path()).unwrap();
    let while_held = try_to_lock();
    drop(held);
    let afterwards = try_to_lock();

    let pid = std::process::id();
    let refused =
        format!("refused: data directory {} is in use by process {pid}", temporary.path().display());
    assert!(while_held.contains(&refused), "{while_held}");
    assert!(afterwards.contains("locked"), "{afterwards}");
}
