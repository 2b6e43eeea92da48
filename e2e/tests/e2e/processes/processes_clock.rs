//! Wrong clocks: one of three brokers is ahead, and the clock of a single broker is stepped.

use serde_json::json;
use std::path::Path;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::trouble::Affected;
use tidemill_e2e::broker::{Broker, READY_LIMIT, get};
use tidemill_e2e::mosquitto::publish;
use tidemill_e2e::processes::{Processes, client_of_each_group};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::until;
use tokio::process::Command;

/// Sessions of [`RawClient`] last for ten minutes.
const AHEAD: &str = "+2h";

/// librdkafka computes deadlines with `gettimeofday` and waits with `cnd_timedwait`, which libfaketime does not translate:
/// each wait would last for hours. The broker reads the time with `clock_gettime`, which stays wrong.
const TRUE_TIME_OF_DAY: &str = "#include <sys/syscall.h>
#include <unistd.h>
int gettimeofday(void *time, void *zone) { return syscall(SYS_gettimeofday, time, zone); }
";

#[tokio::test(flavor = "multi_thread")]
async fn nothing_expires_at_a_broker_whose_clock_is_ahead_from_its_start_or_jumps() {
    let folder = tempfile::tempdir().unwrap();
    let clock = folder.path().join("clock");
    let mut cluster = Processes::start(&format!("clock-{}", std::process::id()), 3).await.unwrap();

    leave_sessions(&cluster, "start").await;
    let expiring = ["-V", "5", "-r", "-D", "publish", "message-expiry-interval", "600"];
    publish(cluster.brokers[1].mqtt(), "state", "on", 1, &expiring).await.unwrap();
    set_clock(&clock, AHEAD);
    restart_with_clock(&mut cluster.brokers[0], &clock).await;
    cluster.wait_for_balance().await.unwrap();
    resume_sessions(&cluster, "start").await;
    assert_eq!(get(cluster.brokers[0].admin(), "/v1/retained/state").await.unwrap().0, 200);

    cluster.brokers[0].wait_for_status("the clock as a trouble", is_ahead).await.unwrap();
    assert!(!is_ahead(&cluster.brokers[1].status().await.unwrap()));
    set_clock(&clock, "+0");
    cluster.brokers[0].wait_for_status("the end of the trouble", |status| !is_ahead(status)).await.unwrap();

    leave_sessions(&cluster, "jump").await;
    set_clock(&clock, AHEAD);
    cluster.brokers[0].wait_for_status("the jump as a trouble", is_ahead).await.unwrap();
    resume_sessions(&cluster, "jump").await;
    // libfaketime leaves its shared memory behind if it is killed.
    cluster.brokers[0].terminate().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timestamps_of_a_stream_rise_and_stay_when_the_clock_goes_an_hour_back() {
    let folder = tempfile::tempdir().unwrap();
    let clock = folder.path().join("clock");
    let mut broker =
        Broker::with_json(json!({"streams": [{ "name": "s", "filters": ["t"] }]})).await.unwrap();
    set_clock(&clock, "+0");
    restart_with_clock(&mut broker, &clock).await;
    let mut sent = Vec::new();
    let mut last = send_and_check(&broker, "earliest", &mut sent).await;

    step_clock(&broker, &clock, "-1h").await;
    last = send_and_check(&broker, &last, &mut sent).await;

    for offset in ["-1h", "+0"] {
        broker.terminate().await.unwrap();
        set_clock(&clock, offset);
        broker.restart().await.unwrap();
        last = send_and_check(&broker, &last, &mut sent).await;
    }
    broker.terminate().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_single_broker_only_elapsed_time_counts_for_expiry() {
    let folder = tempfile::tempdir().unwrap();
    let clock = folder.path().join("clock");
    let config = json!({
        "streams": [{"name": "s", "filters": ["t"], "retention": {"time": "1h"}}],
        "sessions": {"queue": {"ageSecs": 600}},
    });
    let mut broker = Broker::with_json(config).await.unwrap();
    set_clock(&clock, "+0");
    restart_with_clock(&mut broker, &clock).await;
    let expiring = |secs| ["-V", "5", "-r", "-D", "publish", "message-expiry-interval", secs];
    RawClient::leave_session(broker.mqtt(), 5, "away", "t").await.unwrap();

    // What was stored before a step stays, and a short expiry that began before it still ends.
    let offsets = ["-14d", "+14d"];
    for offset in offsets {
        publish(broker.mqtt(), "t", offset, 1, &expiring("600")).await.unwrap();
        publish(broker.mqtt(), "short", "x", 1, &expiring("5")).await.unwrap();
        step_clock(&broker, &clock, offset).await;
        broker.wait_for_response("/v1/retained/short", 404).await.unwrap();
        assert_eq!(get(broker.admin(), "/v1/retained/t").await.unwrap().0, 200, "{offset}");
    }
    broker.terminate_and_restart().await.unwrap();

    let (mut away, is_present) = RawClient::connect(broker.mqtt(), 5, "away", false).await.unwrap();
    assert!(is_present);
    for offset in offsets {
        assert_eq!(away.next_delivery().await.unwrap().payload, offset.as_bytes());
    }
    assert_eq!(StreamClient::new(broker.admin(), "s").read("earliest", 2).await.unwrap().messages.len(), 2);
    broker.terminate().await.unwrap();
}

/// Returns when the broker has noticed the step.
async fn step_clock(broker: &Broker, clock: &Path, offset: &str) {
    const STEPPED: &str = "the system clock was stepped";
    let before = broker.log().unwrap().matches(STEPPED).count();
    set_clock(clock, offset);
    broker.wait_until_logged(STEPPED, before + 1).await.unwrap();
}

/// Adds three timestamps to `sent`, and reads from the start, from each timestamp and from `last`. Returns the next `last`.
async fn send_and_check(broker: &Broker, last: &str, sent: &mut Vec<String>) -> String {
    let client = StreamClient::new(broker.admin(), "s");
    let before = sent.len();
    let message =
        |number: usize| json!({ "topic": "t", "payload": "x", "idempotencyKey": number.to_string() });
    let messages: Vec<_> = (before..before + 3).map(message).collect();
    let stamped = || async { Ok(Some(client.send(&messages).await?).filter(|all| !all.is_empty())) };
    sent.extend(until("timestamps", READY_LIMIT, stamped).await.unwrap());
    assert!(sent.is_sorted_by(|one, next| one < next), "{sent:?}");

    let starts = ["earliest"].into_iter().chain(sent.iter().map(String::as_str)).enumerate();
    let mut next = String::new();
    for (skipped, start) in starts.chain([(before, last)]) {
        let read = client.read(start, sent.len() - skipped).await.unwrap();
        let timestamps: Vec<_> = read.messages.into_iter().map(|message| message.timestamp).collect();
        assert_eq!(timestamps, sent[skipped..], "from {start}");
        next = read.last;
    }
    next
}

fn is_ahead(status: &BrokerStatus) -> bool {
    status
        .troubles
        .iter()
        .any(|trouble| trouble.affected == Affected::Clock && trouble.reason.contains("ahead"))
}

/// Replaces the file as a whole, because the broker may read it at any moment.
pub(crate) fn set_clock(clock: &Path, offset: &str) {
    let next = clock.with_extension("next");
    std::fs::write(&next, offset).unwrap();
    std::fs::rename(next, clock).unwrap();
}

pub(crate) async fn restart_with_clock(broker: &mut Broker, clock: &Path) {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    assert!(Path::new(&library).exists(), "{library} is missing: run `deploy/local/packages.sh clocks`");
    let (source, exception) = (clock.with_extension("c"), clock.with_extension("so"));
    std::fs::write(&source, TRUE_TIME_OF_DAY).unwrap();
    let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&exception, &source]).status();
    assert!(built.await.unwrap().success());
    broker.terminate().await.unwrap();
    broker.set_variable("LD_PRELOAD", &format!("{} {library}", exception.display()));
    broker.set_variable("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap());
    broker.set_variable("FAKETIME_CACHE_DURATION", "1");
    broker.set_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    broker.restart().await.unwrap();
}

/// Makes sessions whose clients are away, and a message that waits for them.
async fn leave_sessions(cluster: &Processes, topic: &str) {
    let endpoint = cluster.brokers[1].mqtt();
    for client_id in client_of_each_group(topic) {
        RawClient::leave_session(endpoint, 5, &client_id, topic).await.unwrap();
    }
    let (mut publisher, _) = RawClient::connect(endpoint, 5, "publisher", true).await.unwrap();
    publisher.publish(topic, b"kept", 1, false).await.unwrap();
}

async fn resume_sessions(cluster: &Processes, topic: &str) {
    for client_id in client_of_each_group(topic) {
        let (mut client, is_present) =
            RawClient::connect(cluster.brokers[1].mqtt(), 5, &client_id, false).await.unwrap();
        assert!(is_present, "the session of {client_id} has expired");
        assert_eq!(client.next_delivery().await.unwrap().payload, b"kept");
    }
}
