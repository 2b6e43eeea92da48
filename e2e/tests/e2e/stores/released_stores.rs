//! Opens the data that released brokers stored in each database, and their bans and bridges in every store.
//! `broker/tests/data/released/README.md` describes the fixtures.

mod bans;
mod bridges;
mod dump;
mod fixture;
mod kafka_proxy;
mod remote_broker;

use crate::processes::released_kafka::{address, fences};
use fixture::{Fixture, Store};
use serde_json::json;
use tidemill_e2e::environment::binary;
use tidemill_e2e::stores::Kind;
use tidemill_testkit::released::{find, fixtures, scenario, streams, write};

const DATABASES: [Store; 3] =
    [Store::Database(Kind::Postgres), Store::Database(Kind::Valkey), Store::Database(Kind::Hbase)];

#[test]
fn sessions_retained_messages_and_wills_are_kept_in_each_database() {
    for_each_fixture("sessions", &DATABASES, async |fixture| {
        if let Some(writer) = fixture.writer().await {
            write::write(writer.start(json!({}), &[]).await, scenario::Store::Remote).await;
            writer.pack().await;
        }

        let restored = fixture.restore().await;
        let mut broker = restored.start(json!({}), &[]).await;
        find::find_everything(address(broker.mqtt()), scenario::Store::Remote).await;
        broker.terminate().await.unwrap();
    });
}

#[test]
fn streams_are_kept_in_each_database() {
    for_each_fixture("streams", &DATABASES, async |fixture| {
        if let Some(writer) = fixture.writer().await {
            streams::write(writer.start(json!({}), &[]).await, writer.site.path()).await;
            writer.pack().await;
        }

        let restored = fixture.restore().await;
        streams::prepare(restored.path());
        let mut broker = restored.start(json!({}), &[]).await;
        let admin = address(broker.admin());
        streams::find_everything(address(broker.mqtt()), admin, restored.path()).await;
        broker.kill().await.unwrap();

        broker.restart().await.unwrap();
        streams::find_messages(admin, restored.path(), 1).await;
        broker.terminate().await.unwrap();
    });
}

#[test]
fn fenced_qos_2_publishes_arrive_once_from_each_database() {
    for_each_fixture("fences", &DATABASES, async |fixture| {
        let Store::Database(kind) = fixture.store else { unreachable!() };
        // A database rejects the brokers of a cluster with another name.
        let cluster = fixture.name().replace('_', "-");
        for _ in 0..fences::ATTEMPTS {
            let Some(writer) = fixture.writer().await else { break };
            fences::kill_during_publishes(&writer.binary, &cluster, &writer.site.config).await;
            if fences::is_interrupted(&dump::read_state(kind, &fixture.name()).await) {
                writer.pack().await;
            } else {
                dump::delete(kind, &fixture.name()).await;
            }
        }

        let restored = fixture.restore().await;
        let current = binary("tidemill-broker").unwrap();
        let member = fences::Member::create(&current, &cluster, &restored.config).await;
        let broker = member.start().await;
        fences::find(broker.mqtt).await;
        broker.kill().await;
    });
}

#[test]
fn bans_bridge_buffers_and_bridge_positions_are_kept_in_each_store() {
    let stores = [&[Store::Embedded, Store::Kafka][..], &DATABASES].concat();
    for_each_fixture("bridges", &stores, async |fixture| {
        if let Some(writer) = fixture.writer().await {
            let targets = bridges::Targets::create(fixture.number).await;
            let broker = writer.start(targets.released_config(), &bridges::USER).await;
            bans::write(broker.admin, writer.site.path()).await;
            targets.write(broker, writer.site.path()).await;
            writer.pack().await;
        }

        let restored = fixture.restore().await;
        let targets = bridges::Targets::restore(&restored).await;
        let mut broker = restored.start(targets.config(), &bridges::USER).await;
        bans::find(&broker, restored.path()).await;
        targets.find(&broker).await;
        broker.terminate().await.unwrap();

        if matches!(fixture.store, Store::Database(Kind::Postgres)) {
            bans::find_in_cache(fixture.unpack().path()).await;
        }
    });
}

/// Tests the fixtures concurrently, because they mostly wait. A panic message has the fixture as its thread name.
fn for_each_fixture(scenario: &'static str, stores: &[Store], test: impl AsyncFn(Fixture) + Sync) {
    let (runtime, test) = (&tokio::runtime::Runtime::new().unwrap(), &test);
    let all = fixtures::releases_since("77a21fb")
        .flat_map(|commit| stores.iter().map(move |store| (commit, *store)));
    std::thread::scope(|scope| {
        for (number, (commit, store)) in (0..).zip(all) {
            let fixture = Fixture { store, scenario, commit, number };
            let thread = std::thread::Builder::new().name(fixture.name());
            thread.spawn_scoped(scope, move || runtime.block_on(test(fixture))).unwrap();
        }
    });
}
