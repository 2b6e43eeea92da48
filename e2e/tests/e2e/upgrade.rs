//! Upgrades from the last release and rollbacks to it, with a real build of that release. Only `make soak` runs this file.

use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_contract::names::ENV_ALLOW_ROLLBACK;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::environment::{binary, kafka};
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

fn released() -> PathBuf {
    let directory =
        std::env::var_os("TIDEMILL_E2E_RELEASED").expect("run the test with `make e2e T=upgrade`");
    Path::new(&directory).join("tidemill-broker")
}

fn current() -> PathBuf {
    binary("tidemill-broker").unwrap()
}

async fn replace(broker: &mut Broker, program: &Path, allow_rollback: bool) {
    broker.terminate().await.unwrap();
    broker.set_program(program);
    broker.set_variable(ENV_ALLOW_ROLLBACK, &allow_rollback.to_string());
    broker.restart().await.unwrap();
}

/// Waits until the broker writes `format`, and gives these reasons for it.
async fn expect_format(broker: &Broker, format: u16, waiting_for: &[&str]) {
    let matches = || async {
        let status = broker.status().await?.storage_format.unwrap();
        let has_reasons = status.waiting_for.len() == waiting_for.len()
            && status.waiting_for.iter().zip(waiting_for).all(|(reason, part)| reason.contains(part));
        anyhow::ensure!(status.active == format && has_reasons, "{status:?}");
        Ok(Some(()))
    };
    until("the storage format", READY_LIMIT, matches).await.unwrap();
}

/// Starts the released broker on a store that has switched, and checks that it exits with the documented message.
async fn expect_rejection(broker: &mut Broker, message: &str) {
    let logged = broker.log().unwrap().len();
    broker.set_program(&released());
    broker.relaunch().unwrap();
    assert!(!broker.wait_for_end(READY_LIMIT).await.unwrap().success());
    let log = broker.log().unwrap().split_off(logged);
    assert!(log.contains(message), "{log}");
    assert!(include_str!("../../../docs/upgrades.md").contains(message));
    broker.set_program(&current());
}

async fn queue_message(broker: &Broker, payload: &[u8]) {
    let (mut reader, _) = RawClient::connect(broker.mqtt(), 4, "reader", false).await.unwrap();
    reader.subscribe("kept", 1).await.unwrap();
    reader.disconnect().await.unwrap();
    let (mut writer, _) = RawClient::connect(broker.mqtt(), 4, "writer", true).await.unwrap();
    writer.publish("kept", payload, 1, false).await.unwrap();
}

async fn expect_message(broker: &Broker, payload: &[u8]) {
    let connect = || async { RawClient::connect(broker.mqtt(), 4, "reader", false).await.map(Some) };
    let (mut reader, _) = until("a connection", READY_LIMIT, connect).await.unwrap();
    assert_eq!(reader.next_delivery().await.unwrap().payload, payload);
    reader.disconnect().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_can_be_rolled_back_until_it_has_started_without_allow_rollback() {
    let folder = tempfile::tempdir().unwrap();
    let mut broker = Broker::spawn_program(&released(), folder.path(), Config::default(), &[]).unwrap();
    broker.wait_until_ready().await.unwrap();

    replace(&mut broker, &current(), true).await;
    expect_format(&broker, 1, &["allowRollback"]).await;
    queue_message(&broker, b"before the rollback").await;
    replace(&mut broker, &released(), true).await;
    expect_message(&broker, b"before the rollback").await;

    replace(&mut broker, &current(), false).await;
    expect_format(&broker, 2, &[]).await;
    queue_message(&broker, b"after the switch").await;
    broker.terminate().await.unwrap();
    expect_rejection(&mut broker, "it has version 2, this program reads up to 1").await;

    broker.set_variable(ENV_ALLOW_ROLLBACK, "true");
    broker.restart().await.unwrap();
    expect_format(&broker, 2, &[]).await;
    expect_message(&broker, b"after the switch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_rolls_forward_and_back_under_load_and_then_keeps_older_brokers_out() {
    let surroundings = Surroundings::on(vec![kafka().unwrap(); 3]).unwrap();
    let mut cluster =
        Processes::start_program(&released(), &unique("upgrade"), surroundings, |_, _| {}).await.unwrap();
    let load = Load { name: "upgrade".into(), publishers: 4, pause: Duration::from_millis(20) };
    let audit = Audit::start(cluster.endpoints(), load).await.unwrap();

    for (program, allow_rollback) in [(current(), true), (released(), true), (current(), false)] {
        for number in 0..3 {
            replace(&mut cluster.brokers[number], &program, allow_rollback).await;
            audit.wait_for_progress(50, READY_LIMIT).await.unwrap();
            if program == current() && (allow_rollback, number) == (true, 2) {
                expect_format(&cluster.brokers[0], 1, &["allowRollback"; 3]).await;
            } else if (allow_rollback, number) == (false, 1) {
                expect_format(&cluster.brokers[0], 1, &["-2 runs an older release"]).await;
            }
        }
    }
    for broker in &cluster.brokers {
        expect_format(broker, 2, &[]).await;
    }
    cluster.brokers[2].terminate().await.unwrap();
    expect_rejection(&mut cluster.brokers[2], "membership ended: Expired").await;
    cluster.brokers[2].restart().await.unwrap();
    let verdict = audit.finish(Duration::from_secs(40)).await.unwrap();
    assert_eq!((verdict.lost, verdict.reordered), (vec![], vec![]));

    queue_message(&cluster.brokers[0], b"after the switch").await;
    for broker in &mut cluster.brokers {
        broker.terminate().await.unwrap();
    }
    expect_rejection(&mut cluster.brokers[0], "was written for 0 partitions instead of").await;

    // The leases are empty now, so only the store knows the format.
    cluster.brokers[0].set_variable(ENV_ALLOW_ROLLBACK, "true");
    cluster.brokers[0].restart().await.unwrap();
    expect_format(&cluster.brokers[0], 2, &[]).await;
    expect_message(&cluster.brokers[0], b"after the switch").await;
}
