//! Streams on a file system that is full. Mounting it needs root.

use serde_json::json;
use std::fs::{self, File};
use std::io;
use std::process::Command;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::streams::{Refused, StreamClient};

struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=400m", "tmpfs"])
            .arg(folder.path())
            .output()
            .unwrap();
        assert!(mount.status.success(), "{mount:?}");
        Self(folder)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

fn assert_names_disk(error: &anyhow::Error) {
    assert_eq!(Refused::status_of(error), Some(503), "{error:#}");
    assert!(format!("{error:#}").contains("the disk is full"), "{error:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_the_status_of_a_stream_name_a_full_disk_until_there_is_space() {
    let disk = SmallDisk::mount();
    let streams = serde_json::from_value(json!([{"name": "s", "filters": ["s"]}])).unwrap();
    let mut broker =
        Broker::start(disk.0.path(), Config { streams, ..Config::default() }, &[]).await.unwrap();
    let client = StreamClient::new(broker.admin(), "s");
    let message = [json!({"topic": "s", "payload": "a"})];
    let sent = client.send(&message).await.unwrap();
    let received = client.receive(json!({"consumer": "c"})).await.unwrap();
    let ids = [received.messages[0].id.as_str()];

    let path = disk.0.path().join("filler");
    let mut filler = File::create(&path).unwrap();
    assert_eq!(io::copy(&mut io::repeat(0), &mut filler).unwrap_err().kind(), io::ErrorKind::StorageFull);
    // The output of the broker is on the same file system.
    filler.set_len(filler.metadata().unwrap().len() - (8 << 20)).unwrap();

    let (send, ack) = tokio::join!(client.send(&message), client.ack("c", &ids));
    assert_names_disk(&send.unwrap_err());
    assert_names_disk(&ack.unwrap_err());
    let status = client.status().await.unwrap().to_string();
    assert!(status.contains("the disk is full"), "{status}");

    broker.kill_and_restart().await.unwrap();
    let client = StreamClient::new(broker.admin(), "s");
    assert_names_disk(&client.receive(json!({"consumer": "new"})).await.unwrap_err());

    fs::write(&path, "").unwrap();
    client.wait_until_served().await.unwrap();
    client.send(&message).await.unwrap();
    assert_eq!(client.read("earliest", 2).await.unwrap().messages[0].timestamp, sent[0]);
}
