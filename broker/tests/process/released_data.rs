//! Data directories that released brokers wrote, opened by this one. `data/released/README.md` describes how to create
//! them.

use crate::process::{Process, command};
use rustix::process::Signal;
use scenario::Store;
use std::net::SocketAddr;
use std::path::Path;
use tidemill_testkit::released::{find, fixtures, scenario, streams, write};
use tokio::process::Command;
use write::Released;

#[tokio::test]
async fn all_that_a_released_broker_left_in_its_data_directory_is_found() {
    if let Some((commit, binary)) = fixtures::wanted("") {
        let data = tempfile::tempdir().unwrap();
        write::write(Released::start(Command::new(binary), data.path()).await, Store::DataDirectory).await;
        fixtures::pack(data.path(), "", &commit);
    }

    // Concurrently, because each fixture waits 30 s for a will.
    let open = async |data: tempfile::TempDir| {
        check_log(data.path()).await;
        let (broker, mqtt) = Process::start(data.path()).await;

        find::find_everything(mqtt, Store::DataDirectory).await;

        assert!(broker.end(Signal::TERM).await.success());
        check_log(data.path()).await;
    };
    futures::future::join_all(fixtures::unpack_since("", "7b06457").into_iter().map(open)).await;
}

#[tokio::test]
async fn released_streams_keep_their_messages_timestamps_tokens_and_consumers() {
    if let Some((commit, binary)) = fixtures::wanted("streams") {
        let fixture = tempfile::tempdir().unwrap();
        let broker = Released::start(Command::new(binary), &fixture.path().join("data")).await;
        streams::write(broker, fixture.path()).await;
        fixtures::pack(fixture.path(), "streams", &commit);
    }

    for fixture in fixtures::unpack_since("streams", "d4fde9e") {
        streams::prepare(fixture.path());
        let (broker, mqtt, admin) = start(fixture.path()).await;
        streams::find_everything(mqtt, admin, fixture.path()).await;
        broker.end(Signal::KILL).await;

        let (broker, _, admin) = start(fixture.path()).await;
        streams::find_messages(admin, fixture.path(), 1).await;
        assert!(broker.end(Signal::TERM).await.success());
    }
}

#[tokio::test]
async fn an_idempotency_key_that_a_released_broker_stored_is_recognised() {
    if let Some((commit, binary)) = fixtures::wanted("idempotency") {
        let fixture = tempfile::tempdir().unwrap();
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        assert!(Path::new(&library).exists(), "{library} is missing: run `deploy/local/packages.sh clocks`");
        let mut command = Command::new(binary);
        command.envs([
            ("LD_PRELOAD", &*library),
            ("FAKETIME", "+70y"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]);
        streams::write_key(Released::start(command, &fixture.path().join("data")).await, fixture.path())
            .await;
        fixtures::pack(fixture.path(), "idempotency", &commit);
    }

    for fixture in fixtures::unpack_since("idempotency", "d4fde9e") {
        let (broker, _, admin) = start(fixture.path()).await;
        streams::find_key(admin, fixture.path()).await;
        assert!(broker.end(Signal::TERM).await.success());
    }
}

/// Starts today's broker on a fixture of streams. Returns its MQTT address and its admin address.
async fn start(fixture: &Path) -> (Process, SocketAddr, SocketAddr) {
    let broker = Process::spawn(&fixture.join("data"), &[]);
    let (listeners, admin) = broker.addresses().await;
    (broker, listeners[0], admin)
}

/// `log check` finds a sealed segment and no damage.
async fn check_log(data: &Path) {
    let checked = command(&["log", "check", "--data", data.to_str().unwrap()]).output().await.unwrap();
    let said = String::from_utf8(checked.stdout).unwrap();
    assert!(checked.status.success(), "{said}");
    assert!(said.contains("log/00000000000000000001.index: whole"), "{said}");
}
