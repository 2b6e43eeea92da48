//! The process with its own owner and log: signals, races for a client id, and what it reports about its sessions.

use crate::client::{Client, connect};
use crate::process;
use crate::process::Process;
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use tidemill_core::packet::{Connect, Packet, QoS, Version};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

fn session(client_id: &str) -> Connect {
    connect(Version::V3_1_1, client_id).persistent(600)
}

/// Subscribes a persistent session and disconnects.
async fn leave_a_subscription(address: SocketAddr, client_id: &str, filter: &str) {
    address.reader(session(client_id), filter).await.disconnect().await;
}

#[tokio::test]
async fn sigterm_writes_what_is_queued_tells_5_0_clients_0x8b_and_exits_with_0() {
    for signal in [Signal::TERM, Signal::INT] {
        let data = tempfile::tempdir().unwrap();
        let (broker, address) = Process::start(data.path()).await;
        let mut subscriber = address.subscriber(Version::V5, "subscriber", "t", QoS::AtMostOnce).await;
        let mut publisher = Client::connect(address, Version::V3_1_1, "publisher").await;
        publisher.publish("t", &vec![b'x'; 900_000], None).await;
        publisher.ping().await;

        broker.signal(signal);

        assert_eq!(subscriber.receive().await.body.len(), 900_004);
        assert_eq!(subscriber.disconnect_reason().await, 0x8B);
        assert_eq!(publisher.receive_or_end().await, None);
        drop((subscriber, publisher));
        assert!(broker.wait().await.success());
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
    }
}

#[tokio::test]
async fn a_second_signal_ends_the_broker_at_once_with_1() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    // This client neither reads nor closes, so the broker has to wait for it.
    let _silent = Client::connect(address, Version::V5, "silent").await;

    broker.signal(Signal::TERM);
    broker.line_with("stopping").await;
    broker.signal(Signal::TERM);

    assert_eq!(broker.wait().await.code(), Some(1));
}

#[tokio::test]
async fn a_signal_ends_a_broker_that_still_waits_for_kafka() {
    let kafka = "kafka={bootstrapServers: '127.0.0.1:1'}";
    for moment in ["connecting to Kafka", "starting without Kafka"] {
        let data = tempfile::tempdir().unwrap();
        let broker = Process::spawn(data.path(), &["--set", kafka]);
        broker.line_with(moment).await;

        assert!(broker.end(Signal::TERM).await.success(), "{moment}");
    }
}

/// A container runtime that restarts does that.
#[tokio::test]
async fn a_broker_goes_on_when_nobody_reads_its_log_any_more() {
    let data = tempfile::tempdir().unwrap();
    let mut command =
        process::command(&["--listen", "mqtt://127.0.0.1:0", "--admin", "127.0.0.1:0", "--data"]);
    let mut broker = command.arg(data.path()).spawn().unwrap();
    let mut log = BufReader::new(broker.stderr.take().unwrap()).lines();
    let address = loop {
        if let Some((_, rest)) = log.next_line().await.unwrap().unwrap().split_once("\"addresses\":\"[") {
            break rest.split_once(']').unwrap().0.parse().unwrap();
        }
    };
    let mut client = Client::connect(address, Version::V5, "client").await;

    drop(log);

    assert_eq!(client.ping().await, []);
    drop(client);
    // It logs that it stops.
    kill_process(Pid::from_raw(broker.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(timeout(process::PATIENCE, broker.wait()).await.unwrap().unwrap().success());
}

#[tokio::test]
async fn a_broker_that_cannot_read_its_password_for_kafka_does_not_say_that_it_starts() {
    let data = tempfile::tempdir().unwrap();
    let kafka = TcpListener::bind("127.0.0.1:0").unwrap();
    let section = format!(
        "kafka={{bootstrapServers: '{}', sasl: {{mechanism: PLAIN, username: u, passwordFile: none}}}}",
        kafka.local_addr().unwrap()
    );
    let arguments = ["--listen", "mqtt://127.0.0.1:0", "--admin", "127.0.0.1:0", "--set", &section, "--data"];

    let mut command = process::command(&arguments);
    let output = command.arg(data.path()).output().await.unwrap();

    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("kafka.sasl.passwordFile: none cannot be read"), "{said}");
    assert!(!said.contains("starting without Kafka"), "{said}");
}

/// docs/decisions/0009-delay-wills-when-broker-disconnects.md
#[tokio::test]
async fn the_will_of_a_broker_that_stops_is_called_off_by_a_client_that_comes_back_to_the_next_one() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    leave_a_subscription(address, "mourner", "will/#").await;
    let willing = |topic: &str, delay_secs| {
        let mut willing = connect(Version::V5, "willing").with_will(topic, delay_secs);
        willing.session_expiry_secs = Some(3_600);
        willing.will.as_mut().unwrap().qos = QoS::AtLeastOnce;
        willing
    };
    let (first, _) = Client::connect_with(address, willing("will/first", 0)).await;

    assert!(broker.end(Signal::TERM).await.success());
    drop(first);
    let (broker, address) = Process::start(data.path()).await;
    let (second, _) = Client::connect_with(address, willing("will/second", 0)).await;
    drop(second);

    let (mut mourner, _) = Client::connect_with(address, session("mourner")).await;
    assert_eq!(mourner.receive().await.message().0, "will/second", "that of a client that is gone");
    assert_eq!(mourner.ping().await, []);
    assert!(broker.end(Signal::TERM).await.success());
}

/// MQTT-3.1.4-3: one connection per client id remains. The losers of the race are told according to their state: 0x8E
/// after CONNACK, or 0x89 instead of it.
#[tokio::test]
async fn of_many_connections_that_race_for_a_client_id_one_stays_and_the_others_are_told() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;

    let racing = (0..12).map(|_| Client::connect_with(address, connect(Version::V5, "wanted")));
    let racers = futures::future::join_all(racing).await;

    let mut staying = 0;
    for (mut racer, connack) in racers {
        if connack.body[1] != 0 {
            assert_eq!(connack.body[1], 0x89);
            assert_eq!(racer.receive_or_end().await, None);
            continue;
        }
        racer.send(Packet::PingReq).await;
        let mut last = None;
        let mut is_served = false;
        while let Some(received) = racer.receive_or_end().await {
            if received.first_byte == 0xD0 {
                // The remaining connection must answer once more after all others have closed.
                is_served = !is_served;
                if !is_served {
                    break;
                }
                racer.send(Packet::PingReq).await;
                continue;
            }
            last = Some((received.first_byte, received.body[0]));
        }
        match last {
            None => staying += 1,
            Some(told) => assert_eq!(told, (0xE0, 0x8E)),
        }
    }
    assert_eq!(staying, 1);
    assert!(broker.end(Signal::TERM).await.success());
}

#[tokio::test]
async fn sys_counts_the_sessions_of_clients_that_are_away() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start_with(data.path(), &["--set", "mqtt.sysIntervalSecs=1"]).await;
    for client_id in ["away-1", "away-2"] {
        leave_a_subscription(address, client_id, "t").await;
    }
    let (_here, _) = Client::connect_with(address, session("here")).await;
    let mut watcher =
        address.subscriber(Version::V3_1_1, "watcher", "$SYS/broker/clients/+", QoS::AtMostOnce).await;

    let mut figures = BTreeMap::new();
    // The owner learns of the end of a connection a moment after the client.
    while figures.get("$SYS/broker/clients/disconnected") != Some(&"2".to_owned())
        || !figures.contains_key("$SYS/broker/clients/expired")
    {
        let (topic, _, payload) = watcher.receive().await.message();
        figures.insert(topic, String::from_utf8(payload).unwrap());
    }

    assert_eq!(figures["$SYS/broker/clients/connected"], "2");
    assert_eq!(figures["$SYS/broker/clients/expired"], "0");
    assert!(broker.end(Signal::TERM).await.success());
}

/// MQTT-3.14.2-2 and section 3.1.2.11.2: the DISCONNECT decides how long the session lives.
#[tokio::test]
async fn a_disconnect_may_end_a_session_that_connect_wanted_kept() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    let kept = || connect(Version::V5, "kept").persistent(3_600);

    for (bytes, is_present) in [(&b"\xe0\0"[..], 1), (b"\xe0\x07\0\x05\x11\0\0\0\0", 0)] {
        let (mut client, _) = Client::connect_with(address, kept()).await;
        client.send_raw(bytes).await;
        assert_eq!(client.receive_or_end().await, None);
        let (mut back, connack) = Client::connect_with(address, kept()).await;
        assert_eq!(connack.body[..2], [is_present, 0]);
        back.send_raw(b"\xe0\0").await;
        assert_eq!(back.receive_or_end().await, None);
    }
    assert!(broker.end(Signal::TERM).await.success());
}

#[tokio::test]
async fn new_and_existing_data_files_are_private_in_a_directory_that_everybody_can_read() {
    use std::os::unix::fs::PermissionsExt;
    let data = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let output =
            std::process::Command::new("sh").args(["-c", script]).current_dir(&data).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    shell("chmod 755 . && touch notes && chmod 644 notes");

    for client_id in ["first", "second"] {
        let (broker, address) = Process::start(data.path()).await;
        leave_a_subscription(address, client_id, "t").await;
        assert!(broker.end(Signal::TERM).await.success());

        assert_eq!(shell("find . -mindepth 1 -perm /077"), "./notes\n");
        shell("chmod -R go+rX log state");
    }
    assert_eq!(data.path().metadata().unwrap().permissions().mode() & 0o777, 0o755);
}
