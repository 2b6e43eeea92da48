//! The binary that users run, with its embedded log.

use crate::client::{Client, connect};
use crate::process::{PATIENCE, Process, command};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use tidemill_core::packet::{Connect, QoS, Version};
use tidemill_core::partition::{Partitioning, QueueKind};

fn session(version: Version, clean_start: bool) -> Connect {
    Connect { clean_start, ..connect(version, "keeper").persistent(3_600) }
}

#[tokio::test]
async fn a_qos_1_message_for_a_client_that_is_away_survives_kill_9() {
    for version in [Version::V3_1_1, Version::V5] {
        let data = tempfile::tempdir().unwrap();
        let (broker, address) = Process::start(data.path()).await;
        let mut keeper = address.attach(session(version, false), false).await;
        assert_eq!(keeper.subscribe(&[("k/#", QoS::AtLeastOnce)]).await.body.last(), Some(&1));
        keeper.disconnect().await;
        let mut publisher = Client::connect(address, Version::V3_1_1, "publisher").await;
        for id in 1..=10_u16 {
            publisher.publish_acked("k/x", &id.to_be_bytes(), id).await;
        }

        broker.end(rustix::process::Signal::KILL).await;
        let (broker, address) = Process::start(data.path()).await;

        let mut keeper = address.attach(session(version, false), true).await;
        let mut received = Vec::new();
        while received.len() < 10 {
            let packet = keeper.receive().await;
            assert_eq!(packet.first_byte & 0xF6, 0x32);
            received.push(u16::from_be_bytes(*packet.body.last_chunk().unwrap()));
            keeper.puback(u16::from_be_bytes([packet.body[5], packet.body[6]])).await;
        }
        assert_eq!(received, (1..=10).collect::<Vec<_>>());
        assert!(broker.end(rustix::process::Signal::TERM).await.success());
    }
}

#[tokio::test]
async fn allocated_memory_stays_under_30_mb_while_50_000_durable_messages_pass() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    let mut keeper = address.subscriber_with(session(Version::V3_1_1, false), "k/#", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(address, Version::V3_1_1, "publisher").await;

    for _ in 0..100 {
        for id in 1..=500 {
            publisher.publish("k/x", &[0; 64], Some(id)).await;
        }
        for _ in 1..=500 {
            publisher.receive().await;
            keeper.receive_acked().await;
        }
    }

    // The mapped code of a debug build is most of the resident memory, and its size depends on the page cache.
    let peak_kib = broker.status("VmHWM") - broker.status("RssFile");
    assert!(peak_kib * 1_024 < 30_000_000, "{peak_kib} KiB");
    // What huge pages would add to the peak depends on the machine.
    assert_eq!(broker.status("THP_enabled"), 0);
}

#[tokio::test]
async fn a_data_directory_in_use_and_a_taken_port_are_named() {
    let data = tempfile::tempdir().unwrap();
    let (_broker, address) = Process::start(data.path()).await;
    let path = data.path().to_str().unwrap();
    let other = tempfile::tempdir().unwrap();
    let url = format!("mqtt://{address}");

    let same_data = command(&["--listen", "mqtt://127.0.0.1:0", "--admin", "127.0.0.1:0", "--data", path]);
    let same_port =
        command(&["--listen", &url, "--admin", "127.0.0.1:0", "--data", other.path().to_str().unwrap()]);
    for (mut command, expected) in [(same_data, "is in use by process"), (same_port, "cannot listen on")] {
        let output = tokio::time::timeout(PATIENCE, command.output()).await.unwrap().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && said.contains(expected), "{said}");
    }
}

#[tokio::test]
async fn check_config_names_the_line_and_the_flags_are_as_documented() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("broker.yaml");
    std::fs::write(&file, "limits:\n  connections: 10\n").unwrap();
    let good = command(&["check-config", file.to_str().unwrap()]).output().await.unwrap();
    assert!(good.status.success(), "{good:?}");
    std::fs::write(&file, "limits:\n  conections: 10\n").unwrap();
    let bad = command(&["check-config", file.to_str().unwrap()]).output().await.unwrap();
    assert!(!bad.status.success());
    let said = String::from_utf8(bad.stderr).unwrap();
    assert!(said.contains("line 2") && said.contains("conections"), "{said}");

    let open = command(&["--listen", "mqtt://0.0.0.0:0"]).output().await.unwrap();
    assert!(String::from_utf8(open.stderr).unwrap().contains("--allow-anonymous"));
    let help = command(&["serve", "--help"]).output().await.unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    for flag in ["--config", "--listen", "--admin", "--data", "--allow-anonymous", "--set"] {
        assert!(help.contains(flag), "{flag}: {help}");
    }
}

/// MQTT-3.8.4-4, over a real socket: the queue delivers what it still holds; later messages come from memory at QoS 0.
#[tokio::test]
async fn a_subscription_that_is_lowered_to_qos_0_loses_none_of_its_messages() {
    let data = tempfile::TempDir::new().unwrap();
    let (process, address) = Process::start(data.path()).await;
    let mut client = address.reader(session(Version::V5, true).with_receive_maximum(1), "t").await;
    let mut publisher = Client::connect(address, Version::V3_1_1, "publisher").await;
    for id in 1..=3 {
        publisher.publish_acked("t", &[id], u16::from(id)).await;
    }
    let first = client.receive().await;

    let suback = client.subscribe(&[("t", QoS::AtMostOnce)]).await;
    assert_eq!(suback.body, [0, 1, 0, 0]);
    publisher.publish_acked("t", &[4], 4).await;

    let live = client.receive().await;
    // The payload comes after an empty list of properties.
    assert_eq!(live.message(), ("t".into(), None, vec![0, 4]));
    let mut got = vec![first];
    while got.len() < 3 {
        let id = got.last().and_then(|last| last.message().1).unwrap();
        client.puback(id).await;
        got.push(client.receive().await);
    }
    let payloads: Vec<_> = got.iter().map(|one| one.message().2).collect();
    assert_eq!(payloads, [[0, 1], [0, 2], [0, 3]]);
    assert!(process.end(rustix::process::Signal::TERM).await.success());
}

/// If a connection dies with the broker, its will waits for 30 s, and a reconnect cancels it. A delay that was already
/// running continues.
#[tokio::test]
async fn wills_survive_kill_9() {
    for version in [Version::V3_1_1, Version::V5] {
        let data = tempfile::tempdir().unwrap();
        let (broker, address) = Process::start(data.path()).await;
        let _watcher = address.subscriber_with(session(version, false), "will/#", QoS::AtLeastOnce).await;
        let with_will = |client_id: &str, delay_secs| {
            let topic = format!("will/{client_id}");
            let mut connect = connect(Version::V5, client_id).persistent(3_600).with_will(&topic, delay_secs);
            // The delay can pass while the watcher is offline, and its session does not keep a message at QoS 0.
            connect.will.as_mut().unwrap().qos = QoS::AtLeastOnce;
            connect
        };
        let (_connected, _) = Client::connect_with(address, with_will("connected", 0)).await;
        let (mut delayed, _) = Client::connect_with(address, with_will("delayed", 1)).await;
        delayed.send_raw(b"\xe0\x01\x04").await;
        assert_eq!(delayed.receive_or_end().await, None);
        // Stored together with the attach of another client whose session has the same owner.
        let group = |client_id: &str| {
            let partitioning = Partitioning::new(32, 16).unwrap();
            partitioning.group_of(partitioning.partition_of(QueueKind::Session, client_id))
        };
        let mut names = (0..).map(|number| format!("neighbour-{number}"));
        let name = names.find(|name| group(name) == group("delayed")).unwrap();
        let (_neighbour, _) = Client::connect_with(address, with_will(&name, 3_600)).await;

        broker.end(rustix::process::Signal::KILL).await;
        let (broker, address) = Process::start(data.path()).await;

        let (_back, _) = Client::connect_with(address, with_will("connected", 0)).await;
        let (mut watcher, _) = Client::connect_with(address, session(version, false)).await;
        let published = watcher.receive().await;
        assert_eq!(published.message().0, "will/delayed");
        assert!(broker.end(rustix::process::Signal::TERM).await.success());
    }
}

#[tokio::test]
async fn a_start_after_a_kill_reports_an_incident_and_one_after_a_shutdown_does_not() {
    use rustix::process::Signal;
    let data = tempfile::tempdir().unwrap();
    for (incident, end) in [(None, Signal::KILL), (Some("brokerLost"), Signal::TERM), (None, Signal::TERM)] {
        let broker = Process::spawn(data.path(), &[]);
        let (_, admin) = broker.addresses().await;

        let overview = crate::http::request(admin, "GET", "/v1/overview").await.json();

        assert_eq!(overview["incidents"][0]["kind"].as_str(), incident);
        broker.end(end).await;
    }
}
