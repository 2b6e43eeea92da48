//! One of three brokers has a clock that is ahead.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::Path;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::trouble::Affected;
use tidemill_core::partition::Partitioning;
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::mosquitto::publish;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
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

fn is_ahead(status: &BrokerStatus) -> bool {
    status
        .troubles
        .iter()
        .any(|trouble| trouble.affected == Affected::Clock && trouble.reason.contains("ahead"))
}

/// Replaces the file as a whole, because the broker may read it at any moment.
fn set_clock(clock: &Path, offset: &str) {
    let next = clock.with_extension("next");
    std::fs::write(&next, offset).unwrap();
    std::fs::rename(next, clock).unwrap();
}

async fn restart_with_clock(broker: &mut Broker, clock: &Path) {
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

/// One client id in each partition group, so that every broker owns some.
fn client_ids(topic: &str) -> Vec<String> {
    let partitioning = Partitioning::new(8, 6).unwrap();
    let ids = || (0..1_000).map(|number| format!("{topic}-{number}"));
    let of_group = |group| ids().find(|id| partitioning.group_of_client(id) == group).unwrap();
    partitioning.groups().map(of_group).collect()
}

/// Makes sessions whose clients are away, and a message that waits for them.
async fn leave_sessions(cluster: &Processes, topic: &str) {
    let endpoint = cluster.brokers[1].mqtt();
    for client_id in client_ids(topic) {
        let (mut client, _) = RawClient::connect(endpoint, 5, &client_id, false).await.unwrap();
        assert_eq!(client.subscribe(topic, 1).await.unwrap(), 1);
        client.disconnect().await.unwrap();
    }
    let (mut publisher, _) = RawClient::connect(endpoint, 5, "publisher", true).await.unwrap();
    publisher.publish(topic, b"kept", 1, false).await.unwrap();
}

async fn resume_sessions(cluster: &Processes, topic: &str) {
    for client_id in client_ids(topic) {
        let (mut client, is_present) =
            RawClient::connect(cluster.brokers[1].mqtt(), 5, &client_id, false).await.unwrap();
        assert!(is_present, "the session of {client_id} has expired");
        assert_eq!(client.next_delivery().await.unwrap().payload, b"kept");
    }
}
