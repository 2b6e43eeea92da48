//! The store is unavailable or loses its data, or an owner is frozen.

use std::time::{Duration, Instant};
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::admin::trouble::Affected;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::relay::LinkState;
use tidemill_e2e::stores::{Audited, Kind, store_name};

const OUTAGE: Duration = Duration::from_secs(60);

pub(super) async fn clean_sessions_are_served_while_the_store_is_unavailable(kind: Kind) {
    let route = kind.shared().await.unwrap().route(&store_name("outage")).await.unwrap();
    (route.set_state)(LinkState::Cut);
    let infrastructure = Infrastructure::of(vec![route.section.into(); 3]).unwrap();
    let cluster = Processes::start_in(&unique("outage"), infrastructure).await.unwrap();
    for broker in &cluster.brokers {
        expect_unreachable(broker).await;
    }
    expect_live_delivery(&cluster.brokers[0], &cluster.brokers[1]).await;
    (route.set_state)(LinkState::HEALTHY);
    let mut run = Audited::on(cluster).await.unwrap();
    run.processes.wait_for_balance().await.unwrap();

    (route.set_state)(LinkState::Cut);
    let (started, brokers) = (Instant::now(), &run.processes.brokers);
    for broker in brokers {
        expect_unreachable(broker).await;
    }
    let (acknowledged, mut checks) = (run.load.acknowledged(), tokio::time::interval(OUTAGE / 30));
    while started.elapsed() < OUTAGE {
        expect_live_delivery(&brokers[1], &brokers[2]).await;
        checks.tick().await;
    }
    assert_eq!(run.load.acknowledged(), acknowledged, "acknowledged without the store");

    (route.set_state)(LinkState::HEALTHY);
    run.expect_flow("store unreachable for 60 s").await.unwrap();
    expect_no_troubles(&run).await;
    run.finish().await.unwrap();
}

pub(super) async fn a_broker_without_the_store_releases_its_groups(kind: Kind) {
    let (database, name) = (kind.shared().await.unwrap(), store_name("cut"));
    let route = database.route(&name).await.unwrap();
    let sections = [route.section, database.section(&name), database.section(&name)];
    let mut run = Audited::start_with(sections, |_, _| {}).await.unwrap();
    run.processes.wait_for_balance().await.unwrap();

    (route.set_state)(LinkState::Cut);
    let brokers = &run.processes.brokers;
    expect_unreachable(&brokers[0]).await;
    let acknowledged = run.load.acknowledged_by(0);
    brokers[0].wait_for_status("no groups", |status| status.partition_groups.is_empty()).await.unwrap();
    expect_live_delivery(&brokers[0], &brokers[1]).await;
    run.expect_flow("store unreachable for one broker").await.unwrap();
    assert_eq!(run.load.acknowledged_by(0), acknowledged, "acknowledged without the store");

    (route.set_state)(LinkState::HEALTHY);
    run.processes.wait_for_balance().await.unwrap();
    expect_no_troubles(&run).await;
    run.finish().await.unwrap();
}

pub(super) async fn a_frozen_owner_is_replaced_and_exits_when_it_is_thawed(kind: Kind) {
    let mut run = Audited::start(kind.shared().await.unwrap().section(&store_name("frozen"))).await.unwrap();
    let owner = run.processes.owner_of(0).await.unwrap();

    run.freeze_until_replaced(owner).await.unwrap();

    // The groups that move back are loaded from the store, so a late commit of the frozen owner would take effect.
    run.processes.wait_for_balance().await.unwrap();
    run.finish().await.unwrap();
}

pub(super) async fn an_emptied_store_restarts_all_brokers_and_is_reported(kind: Kind) {
    let (database, name) = (kind.shared().await.unwrap(), store_name("emptied"));
    let mut run = Audited::start(database.section(&name)).await.unwrap();
    let before = run.wait_for_state(0, StoreState::Reached).await.unwrap();

    database.empty(&name).await.unwrap();
    run.expect_loss("store emptied").await.unwrap();

    let after = run.wait_for_state(0, StoreState::Reached).await.unwrap();
    assert_ne!((after.id, after.generation), (before.id, before.generation));
    assert_eq!(run.processes.brokers[0].metric("tidemill_store_losses").await.unwrap(), 1.0);
    run.finish().await.unwrap();
}

async fn expect_unreachable(broker: &Broker) {
    broker.wait_for_store(StoreState::Unreachable).await.unwrap();
    let is_reported =
        |status: &BrokerStatus| status.troubles.iter().any(|trouble| trouble.affected == Affected::Storage);
    let status = broker.wait_for_status("the health issue", is_reported).await.unwrap();
    assert!(status.ready, "{status:?}");
}

pub(super) async fn expect_no_troubles(run: &Audited) {
    for broker in &run.processes.brokers {
        broker.wait_until_healthy().await.unwrap();
    }
}

/// Sends a QoS 0 message between two new clean sessions.
pub(super) async fn expect_live_delivery(from: &Broker, to: &Broker) {
    let mut subscriber = RawClient::subscriber(to.mqtt(), 5, &unique("live"), true, "news", 0).await.unwrap();
    let (mut publisher, _) = RawClient::connect(from.mqtt(), 5, &unique("live"), true).await.unwrap();
    publisher.publish("news", b"live", 0, false).await.unwrap();
    assert_eq!(subscriber.next_delivery().await.unwrap().payload, b"live");
}
