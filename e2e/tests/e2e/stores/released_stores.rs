//! Opens the data that released brokers stored in each database, their bans, bridges and users in every store, and their
//! backups. `broker/tests/data/released/README.md` describes the fixtures.

mod bans;
mod bridges;
pub(crate) mod dump;
mod fixture;
mod kafka_proxy;
mod remote_broker;
pub(crate) mod site;
mod users;

use crate::processes::released_kafka::fences;
use fixture::Fixture;
use remote_broker::RemoteBroker;
use serde_json::{Value, json};
use site::Store;
use std::path::Path;
use tidemill_e2e::backups::{Installation, run};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::binary;
use tidemill_e2e::stores::Kind;
use tidemill_testkit::released::fixtures::{self, NEWEST};
use tidemill_testkit::released::{find, scenario, streams, write};
use tokio::process::Command;

const DATABASES: [Store; 3] =
    [Store::Database(Kind::Postgres), Store::Database(Kind::Valkey), Store::Database(Kind::Hbase)];
const ALL_STORES: [Store; 5] = [Store::Embedded, Store::Kafka, DATABASES[0], DATABASES[1], DATABASES[2]];
/// The first release with databases, bans and bridges.
const FIRST: &str = "77a21fb";
/// The first release with stored users and backups.
const FIRST_WITH_USERS: &str = "cacbbd75";

#[test]
fn sessions_retained_messages_and_wills_are_kept_in_each_database() {
    for_each_fixture("sessions", NEWEST, &DATABASES, open_sessions);
}

#[test]
fn streams_are_kept_in_each_database() {
    for_each_fixture("streams", NEWEST, &DATABASES, open_streams);
}

#[test]
fn fenced_qos_2_publishes_arrive_once_from_each_database() {
    for_each_fixture("fences", NEWEST, &DATABASES, open_fences);
}

#[test]
fn bans_bridge_buffers_and_bridge_positions_are_kept_in_each_store() {
    for_each_fixture("bridges", NEWEST, &ALL_STORES, open_bridges);
}

#[test]
fn users_tenants_kept_messages_and_client_events_are_kept_in_each_store() {
    for commit in fixtures::releases_since(FIRST_WITH_USERS) {
        for_each_fixture("users", commit, &ALL_STORES, open_users);
    }
}

#[test]
fn the_data_of_earlier_releases_is_kept_in_each_store() {
    for commit in fixtures::releases_since(FIRST).filter(|commit| *commit != NEWEST) {
        for_each_fixture("sessions", commit, &DATABASES, open_sessions);
        for_each_fixture("streams", commit, &DATABASES, open_streams);
        for_each_fixture("fences", commit, &DATABASES, open_fences);
        for_each_fixture("bridges", commit, &ALL_STORES, open_bridges);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_a_released_broker_is_restored() {
    if let Some((commit, binary)) = fixtures::wanted("backup") {
        write_backup(&commit, &binary).await;
    }

    for fixture in fixtures::unpack_since("backup", FIRST_WITH_USERS) {
        let remote = RemoteBroker::listen(free_port().unwrap()).await;
        // An import requires the users that the tenant had.
        let mut target = Installation::new(users::released_config(&remote)).unwrap();
        let backup = fixture.path().join("backup");
        let import = target.command(&["import", "--bridges", "--from", backup.to_str().unwrap()]);
        run(import.unwrap()).await.unwrap();
        target.config = serde_json::from_value(users::config(&remote)).unwrap();

        users::find(&target.start().await.unwrap().loaded().await.unwrap(), &remote, fixture.path()).await;
    }
}

/// Runs the scenario `users` on the embedded log, and exports the result.
async fn write_backup(commit: &str, binary: &Path) {
    let [source, fixture] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (config, data) = (source.path().join("broker.yaml"), source.path().join("data"));
    let remote = RemoteBroker::listen(free_port().unwrap()).await;
    std::fs::write(&config, users::released_config(&remote).to_string()).unwrap();
    let mut broker = Command::new(binary);
    broker.arg("--config").arg(&config);
    users::write(write::Released::start(broker, &data).await, &remote, fixture.path()).await;

    let mut export = Command::new(binary);
    export.args(["backup", "export", "--set", "member=broker-0", "--config"]).arg(config);
    export.arg("--data").arg(data).arg("--to").arg(fixture.path().join("backup"));
    run(export).await.unwrap();
    fixtures::pack(fixture.path(), "backup", commit);
}

async fn open_sessions(fixture: Fixture) {
    if let Some(writer) = fixture.writer().await {
        write::write(writer.start(json!({}), &[]).await, scenario::Store::Remote).await;
        writer.pack().await;
    }

    let restored = fixture.restore().await;
    let mut broker = restored.start(json!({}), &[]).await;
    find::find_everything(broker.mqtt().address(), scenario::Store::Remote).await;
    broker.terminate().await.unwrap();
}

async fn open_streams(fixture: Fixture) {
    if let Some(writer) = fixture.writer().await {
        streams::write(writer.start(json!({}), &[]).await, writer.site.path()).await;
        writer.pack().await;
    }

    let restored = fixture.restore().await;
    streams::prepare(restored.path());
    let mut broker = restored.start(json!({}), &[]).await;
    let admin = broker.admin().address();
    streams::find_everything(broker.mqtt().address(), admin, restored.path()).await;
    broker.kill_and_restart().await.unwrap();
    streams::find_messages(admin, restored.path(), 1).await;
    broker.terminate().await.unwrap();
}

async fn open_fences(fixture: Fixture) {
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
}

async fn open_bridges(fixture: Fixture) {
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
}

async fn open_users(fixture: Fixture) {
    if let Some(writer) = fixture.writer().await {
        let remote = RemoteBroker::listen(free_port().unwrap()).await;
        let broker = writer.start(users::released_config(&remote), &[]).await;
        users::write(broker, &remote, writer.site.path()).await;
        writer.pack().await;
    }

    let (restored, remote) = (fixture.restore().await, RemoteBroker::listen(free_port().unwrap()).await);
    restored.expect_no_migration(users::config(&remote)).await;
    let mut broker = restored.start(users::config(&remote), &[]).await;
    users::find(&broker, &remote, restored.path()).await;
    broker.terminate().await.unwrap();
}

/// Tests the fixtures concurrently, because they mostly wait. A panic message has the fixture as its thread name.
fn for_each_fixture(
    scenario: &'static str,
    commit: &'static str,
    stores: &[Store],
    test: impl AsyncFn(Fixture) + Sync,
) {
    let (runtime, test) = (&tokio::runtime::Runtime::new().unwrap(), &test);
    let earlier = fixtures::releases_since(FIRST).take_while(|other| *other != commit).count() * stores.len();
    std::thread::scope(|scope| {
        for (number, store) in (0..).skip(earlier).zip(stores) {
            let fixture = Fixture { store: *store, scenario, commit, number };
            let thread = std::thread::Builder::new().name(fixture.name());
            thread.spawn_scoped(scope, move || runtime.block_on(test(fixture))).unwrap();
        }
    });
}

/// The response `current` must have every field that the released broker returned for the `length` elements of `list`.
fn expect_listed(released: &Path, current: &Value, list: &str, length: usize) {
    let released: Value = serde_json::from_slice(&std::fs::read(released).unwrap()).unwrap();
    let [released, current] = [&released, current].map(|response| response[list].as_array().unwrap());
    assert_eq!((released.len(), current.len()), (length, length), "{list}");
    for (released, current) in released.iter().zip(current) {
        for (field, value) in released.as_object().unwrap() {
            assert_eq!(&current[field], value, "{field} of {current}");
        }
    }
}
