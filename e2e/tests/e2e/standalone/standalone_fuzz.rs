//! Whatever connections send, the broker keeps running, sends only what a broker may send, disturbs no other client,
//! and does not fill its memory.
//!
//! `TIDEMILL_FUZZ_CASES` connections use successive seeds from `TIDEMILL_FUZZ_SEED` on; `make soak` sets both. Add a
//! seed that failed to `KEPT`.

mod hostile;

use hostile::{Script, attack};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::number;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tokio::task::JoinSet;

/// Seeds that once found a bug; they run first.
const KEPT: [u64; 1] = [
    // CONNACK was larger than the client accepts, and the broker sent DISCONNECT instead.
    76,
];
/// Connections at the same time.
const CONCURRENT: usize = 8;
/// What the broker may keep in memory afterwards: retained messages, persistent sessions with their queues, and buffers
/// of the allocator.
const RESIDENT_BYTES_MAX: f64 = 192.0 * 1024.0 * 1024.0;

/// A reader and a writer that exchange messages at every QoS until `stop` is set. Returns the number of messages.
async fn bystanders(endpoint: Endpoint, stop: Arc<AtomicBool>) -> u64 {
    let (mut reader, _) = RawClient::connect(&endpoint, 5, "bystander-r", false).await.unwrap();
    let (mut writer, _) = RawClient::connect(&endpoint, 4, "bystander-w", true).await.unwrap();
    reader.subscribe("bystander/+", 2).await.unwrap();
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        for qos in 0..3 {
            sent += 1;
            writer.publish("bystander/x", format!("{sent}").as_bytes(), qos, false).await.unwrap();
        }
        // Messages of a persistent session go through the log.
        let mut got = Vec::new();
        while got.len() < 3 {
            reader.round_trip().await.unwrap();
            got.extend(reader.take_deliveries());
        }
        let mut numbers: Vec<u64> =
            got.iter().map(|one| String::from_utf8_lossy(&one.payload).parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (sent - 2..=sent).collect::<Vec<_>>());
    }
    sent
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_connections_send_the_broker_stays_upright_and_others_undisturbed() {
    let broker = Broker::standalone(Config::default()).await.unwrap();
    let first = number("TIDEMILL_FUZZ_SEED", 1).unwrap();
    let cases = number("TIDEMILL_FUZZ_CASES", 2_000).unwrap();
    println!("TIDEMILL_FUZZ_SEED={first}, {cases} connections");
    let stop = Arc::new(AtomicBool::new(false));
    let undisturbed = tokio::spawn(bystanders(broker.mqtt().clone(), Arc::clone(&stop)));

    let mut attacks = JoinSet::new();
    let mut failed = Vec::new();
    for seed in KEPT.into_iter().chain(first..first.saturating_add(cases)) {
        while attacks.len() >= CONCURRENT {
            failed.extend(attacks.join_next().await.unwrap().unwrap());
        }
        // A few failures say more than one, but thousands say no more than a few.
        if failed.len() > 10 {
            break;
        }
        let endpoint = broker.mqtt().clone();
        attacks.spawn(async move {
            let outcome = attack(&endpoint, &Script::new(seed)).await;
            outcome.err().map(|error| format!("seed {seed}: {error:#}"))
        });
    }
    failed.extend(attacks.join_all().await.into_iter().flatten());
    stop.store(true, Ordering::Relaxed);
    let exchanged = undisturbed.await.unwrap();

    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(exchanged > 0);
    broker.wait_for_status("only the test's own look", |status| status.connections == 0).await.unwrap();
    assert!(!broker.log().unwrap().contains("panicked"), "{}", broker.log().unwrap());
    let resident = broker.resident_bytes().unwrap();
    println!("{exchanged} messages of bystanders; {:.0} MiB resident", resident / 1_048_576.0);
    assert!(resident < RESIDENT_BYTES_MAX, "{resident} bytes are resident");
}
