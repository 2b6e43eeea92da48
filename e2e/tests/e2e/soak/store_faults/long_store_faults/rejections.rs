//! The password, the settings or the identity of the store do not match the config of a broker.

use super::outages::{expect_live_delivery, expect_no_troubles};
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::store::StoreState;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::stores::{Audited, Kind, Topology, store_name};

const PASSWORDS: [&str; 3] = ["first-7f3a", "second-91bc", "third-d04e"];

pub(super) async fn a_broker_with_another_store_is_not_ready(kind: Kind) {
    let database = kind.shared().await.unwrap();
    let (name, other) = (store_name("right"), store_name("mistyped"));
    let mut run = Audited::start(database.section(&name)).await.unwrap();
    let id = run.wait_for_state(0, StoreState::Reached).await.unwrap().id.unwrap();
    let config = std::fs::read_to_string(run.processes.brokers[2].config_file()).unwrap();

    restart_with(&mut run.processes.brokers[2], &config.replace(&name, &other)).await;

    assert!(!expect_rejection(&run.processes.brokers[2], &id).await.ready);
    run.expect_flow("one broker has another store").await.unwrap();
    assert!(!run.processes.brokers[2].status().await.unwrap().ready);
    let mut connection = database.section(&other).adapter().connect().await.unwrap();
    assert_eq!(connection.inspect(1).await.unwrap().record, None, "the broker created a second store");

    restart_with(&mut run.processes.brokers[2], &config).await;
    run.processes.wait_until_ready().await.unwrap();
    run.finish().await.unwrap();
}

pub(super) async fn an_unsafe_setting_blocks_publishes_and_new_brokers(kind: Kind) {
    let (database, name) = (kind.start(Topology::Single).await.unwrap(), store_name("unsafe"));
    let mut run = Audited::start(database.section(&name)).await.unwrap();

    let setting = database.set_unsafe(&name, true).await.unwrap();
    expect_blocked_cluster(&mut run, setting).await;

    database.set_unsafe(&name, false).await.unwrap();
    expect_recovery(&mut run, "unsafe setting").await;
    run.finish().await.unwrap();
}

pub(super) async fn a_password_is_rotated_without_a_restart_and_a_wrong_one_is_reported(kind: Kind) {
    let (database, directory) = (kind.start(Topology::Single).await.unwrap(), tempfile::tempdir().unwrap());
    let (mut section, file) = (database.section(&store_name("password")), directory.path().join("password"));
    *section.password_file().unwrap() = Some(file.clone());
    std::fs::write(&file, PASSWORDS[0]).unwrap();
    database.set_password(PASSWORDS[0]).await.unwrap();
    let mut run = Audited::start(section).await.unwrap();

    std::fs::write(&file, PASSWORDS[1]).unwrap();
    database.set_password(PASSWORDS[1]).await.unwrap();
    run.expect_flow("password rotated").await.unwrap();

    database.set_password(PASSWORDS[2]).await.unwrap();
    expect_blocked_cluster(&mut run, "password").await;

    std::fs::write(&file, PASSWORDS[2]).unwrap();
    expect_recovery(&mut run, "wrong password").await;
    for broker in &run.processes.brokers {
        let log = broker.log().unwrap();
        assert!(!PASSWORDS.iter().any(|password| log.contains(password)), "a password was logged");
    }
    run.finish().await.unwrap();
}

/// Running brokers stay ready, but acknowledge no durable publish. A broker that starts now is not ready.
async fn expect_blocked_cluster(run: &mut Audited, text: &str) {
    for broker in &run.processes.brokers {
        assert!(expect_rejection(broker, text).await.ready);
    }
    expect_live_delivery(&run.processes.brokers[0], &run.processes.brokers[1]).await;
    let acknowledged = run.load.acknowledged();

    let restarted = &mut run.processes.brokers[2];
    restarted.kill().await.unwrap();
    restarted.relaunch().unwrap();
    expect_rejection(restarted, text).await;
    let has_joined = |status: &BrokerStatus| status.members.iter().filter(|peer| peer.reachable).count() == 3;
    let status = restarted.wait_for_status("links to all brokers", has_joined).await.unwrap();

    assert!(!status.ready && status.waiting_for.iter().any(|reason| reason.contains("store")), "{status:?}");
    assert_eq!(run.load.acknowledged(), acknowledged, "acknowledged on a rejected store");
}

async fn expect_recovery(run: &mut Audited, fault: &str) {
    run.processes.wait_until_ready().await.unwrap();
    run.expect_flow(fault).await.unwrap();
    expect_no_troubles(run).await;
}

/// Waits until the store status and a health issue both contain `text`.
async fn expect_rejection(broker: &Broker, text: &str) -> BrokerStatus {
    let reason = broker.wait_for_store(StoreState::Refused).await.unwrap().reason.unwrap();
    println!("{reason}");
    assert!(reason.contains(text), "the reason does not contain {text:?}");
    broker.wait_for_issue(text).await.unwrap()
}

async fn restart_with(broker: &mut Broker, config: &str) {
    broker.terminate().await.unwrap();
    std::fs::write(broker.config_file(), config).unwrap();
    broker.relaunch().unwrap();
}
