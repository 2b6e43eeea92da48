//! Failures of Valkey and Redis under an audited load. A control shows that a client without the tested rule fails.

use crate::stores::store_valkey::{FIRST, Lane, expect_rejection, inspect};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::time::{Duration, Instant};
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::config::{StoreTls, Valkey};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::certificates::{Authority, store_tls};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::relay::{LinkState, Relay};
use tidemill_e2e::stores::valkey::{
    Bare, Mode, Node, PASSWORD, PATIENCE, PERMISSIONS, Product, ValkeyServers,
};
use tidemill_e2e::stores::{Audited, BareClient, Database, Section, Topology, store_name};
use tidemill_e2e::wait::until;
use tidemill_store_remote::adapter::{Adapter, Append, Call, CallError, NewEntry, Read};
use tidemill_store_valkey::ValkeyAdapter;

mod redis_conformance {
    use tidemill_e2e::stores::Database;
    use tidemill_e2e::stores::valkey::{Mode, Product, ValkeyServers};

    tidemill_store_remote::adapter_conformance!({
        let servers = ValkeyServers::start_with(Product::Redis, Mode::Single).await.unwrap();
        (servers.section("conformance").adapter(), servers)
    });
}

/// A fixed name, so that its slot belongs to the first shard of a Cluster.
const STORE: &str = "audited";
static ONE_BATCH: [(u16, Bytes); 1] = [(0, Bytes::from_static(b"control"))];

async fn start(product: Product, mode: Mode) -> Result<(ValkeyServers, Audited)> {
    let servers = ValkeyServers::start_with(product, mode).await?;
    let run = Audited::start(servers.section(STORE)).await?;
    Ok((servers, run))
}

/// The primary and its two replicas.
async fn roles(servers: &ValkeyServers) -> Result<[&Node; 3]> {
    let primary = servers.settled().await?;
    Ok([0, 1, 2].map(|distance| &servers.nodes[(primary + distance) % 3]))
}

async fn disconnect(primary: &Node, replica: &Node) -> Result<()> {
    let (_, user): (String, String) = replica.query("CONFIG GET masteruser").await?;
    primary.block(&user).await
}

async fn kill_and_freeze_the_primary(servers: &ValkeyServers, run: &mut Audited) -> Result<()> {
    let [primary, ..] = roles(servers).await?;
    primary.process.kill()?;
    run.expect_flow("primary killed").await?;
    primary.process.relaunch()?;
    let [primary, ..] = roles(servers).await?;
    run.expect_flow("previous primary rejoined").await?;
    primary.process.freeze()?;
    run.expect_flow("primary frozen").await?;
    primary.process.thaw()?;
    primary.wait_for("INFO replication", "role:slave").await?;
    servers.settled().await?;
    run.expect_flow("previous primary thawed").await.map(drop)
}

/// The control is a client that waits for only one of the two replicas.
async fn force_a_failover(servers: &ValkeyServers, run: &mut Audited) -> Result<()> {
    let ([primary, ..], name) = (roles(servers).await?, store_name("control"));
    let mut control = Bare::connect(primary, &name, 1).await?;
    servers.sentinels[0].wait_for("SENTINEL FAILOVER main", "OK").await?;
    let mut acknowledged = 0;
    let write = async {
        while control.write(&ONE_BATCH).await.is_ok() {
            acknowledged += 1;
        }
    };
    tokio::time::timeout(PATIENCE, write).await?;
    let [promoted, ..] = roles(servers).await?;
    run.expect_flow("SENTINEL FAILOVER").await?;
    let stored: u64 = promoted.query(&format!("XLEN {{{name}}}:bare:0")).await?;
    println!("control: {stored} of {acknowledged} acknowledged writes remain");
    ensure!(stored < acknowledged, "the control lost nothing");
    Ok(())
}

async fn sentinel_failovers(product: Product) -> Result<()> {
    let (servers, mut run) = start(product, Mode::Sentinel).await?;
    kill_and_freeze_the_primary(&servers, &mut run).await?;
    force_a_failover(&servers, &mut run).await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_failovers_of_valkey_lose_nothing() -> Result<()> {
    sentinel_failovers(Product::Valkey).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_failovers_of_redis_lose_nothing() -> Result<()> {
    sentinel_failovers(Product::Redis).await
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_and_replica_failures_lose_nothing() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Sentinel).await?;
    let [primary, ..] = roles(&servers).await?;
    servers.sentinels[0].wait_for("SENTINEL FAILOVER main COORDINATED", "OK").await?;
    primary.wait_for("INFO replication", "role:slave").await?;
    let [primary, ..] = roles(&servers).await?;
    run.expect_flow("coordinated failover").await?;

    primary.process.kill()?;
    primary.process.relaunch()?;
    run.expect_flow("primary restarted with its files").await?;

    let [_, replica, _] = roles(&servers).await?;
    replica.process.kill()?;
    run.expect_flow("replica killed").await?;
    replica.process.relaunch()?;
    let [_, replica, _] = roles(&servers).await?;
    run.expect_flow("replica rejoined").await?;
    replica.process.freeze()?;
    run.expect_flow("replica frozen").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_failovers_and_a_slot_migration_lose_nothing() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Cluster).await?;
    kill_and_freeze_the_primary(&servers, &mut run).await?;
    let [primary, replica, _] = roles(&servers).await?;
    replica.run("CLUSTER FAILOVER").await?;
    primary.wait_for("INFO replication", "role:slave").await?;
    let [source, replica, _] = roles(&servers).await?;
    run.expect_flow("CLUSTER FAILOVER").await?;
    replica.process.kill()?;
    run.expect_flow("replica killed").await?;

    let (target, slot) = (&servers.nodes[3], source.query::<u16>(&format!("CLUSTER KEYSLOT {STORE}")).await?);
    let (from, to): (String, String) =
        (source.query("CLUSTER MYID").await?, target.query("CLUSTER MYID").await?);
    target.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {from}")).await?;
    source.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {to}")).await?;
    while let Some(key) = source.query::<Vec<String>>(&format!("CLUSTER GETKEYSINSLOT {slot} 1")).await?.pop()
    {
        source
            .run(&format!("MIGRATE 127.0.0.1 {} {key} 0 10000 AUTH {PASSWORD}", target.address.port()))
            .await?;
    }
    for node in [target, source] {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {to}")).await?;
    }
    run.expect_flow("slot migrated").await?;
    run.finish().await
}

/// Kills the primary and the second replica. The second replica returns after the promotion of the first.
async fn promote_the_stale_replica([primary, stale, current]: [&Node; 3]) -> Result<()> {
    primary.process.kill()?;
    current.process.kill()?;
    stale.wait_for("INFO replication", "role:master").await?;
    current.process.relaunch()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_promotion_of_a_briefly_disconnected_replica_loses_nothing() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Sentinel).await?;
    let nodes @ [primary, stale, _] = roles(&servers).await?;
    let mut control = Bare::connect(primary, "control", 1).await?;
    disconnect(primary, stale).await?;
    let disconnected = Instant::now();
    let newcomer = inspect(&servers.config(STORE)).await;
    assert!(
        matches!(newcomer, Err(CallError::TooFewReplicas(_))),
        "a new broker must also wait: {newcomer:?}"
    );
    while disconnected.elapsed() < Duration::from_millis(1_500) {
        control.write(&ONE_BATCH).await?;
    }
    promote_the_stale_replica(nodes).await?;
    assert_eq!(stale.query::<u64>("XLEN {control}:bare:0").await?, 0, "the control loses its writes");
    run.expect_flow("two nodes killed 1.5 s after the third disconnected").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_promotion_of_a_replica_that_missed_writes_is_reported_as_a_loss() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Sentinel).await?;
    let nodes @ [primary, stale, _] = roles(&servers).await?;
    disconnect(primary, stale).await?;
    run.expect_flow("replica disconnected").await?;
    promote_the_stale_replica(nodes).await?;
    run.expect_loss("stale replica promoted").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_restarts_without_its_files_is_reported_as_a_loss() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Sentinel).await?;
    for sentinel in &servers.sentinels {
        sentinel.run("SENTINEL SET main down-after-milliseconds 60000").await?;
    }
    let [primary, ..] = roles(&servers).await?;
    primary.process.kill()?;
    std::fs::remove_dir_all(primary.directory.join("appendonlydir"))?;
    primary.process.relaunch()?;
    run.expect_loss("primary restarted without its files").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_minority_side_of_a_partition_acknowledges_nothing() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Replicated).await?;
    servers.run_on_all(&format!("ACL SETUSER minority on >{PASSWORD} ~* {PERMISSIONS}")).await?;
    let relays =
        futures::future::try_join_all(servers.sentinels.iter().map(|node| Relay::open(node.address))).await?;
    let mut minority = Valkey { username: Some("minority".into()), ..servers.config(STORE) };
    minority.sentinel.as_mut().context("the Sentinels")?.addresses =
        relays.iter().map(|relay| relay.address.to_string()).collect();
    let sections = [Section::Valkey(minority), servers.section(STORE), servers.section(STORE)];
    let mut run = Audited::start_with(sections, |_, _| {}).await?;

    let [primary, near, far] = roles(&servers).await?;
    relays.iter().for_each(|relay| relay.set(LinkState::Cut));
    disconnect(primary, far).await?;
    for user in ["sentinel", "tidemill"] {
        near.block(user).await?;
        primary.block(user).await?;
    }
    run.wait_for_state(0, StoreState::Unreachable).await?;
    let (acknowledged, since) = (run.load.acknowledged_by(0), Instant::now());
    far.wait_for("INFO replication", "role:master").await?;
    // The control gets confirmations from this side for twice the time after which a missing replica stops counting.
    until("the end of the partition", PATIENCE, || async {
        Bare::connect(primary, "control", 1).await?.write(&ONE_BATCH).await?;
        Ok((since.elapsed() > Duration::from_secs(10)).then_some(()))
    })
    .await?;
    assert_eq!(run.load.acknowledged_by(0), acknowledged);

    for user in ["sentinel", "tidemill"] {
        servers.run_on_all(&format!("ACL SETUSER {user} on")).await?;
    }
    relays.iter().for_each(|relay| relay.set(LinkState::HEALTHY));
    run.expect_flow("partition healed").await?;
    assert_eq!(far.query::<u64>("XLEN {control}:bare:0").await?, 0, "the control loses its writes");
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreplicated_record_is_neither_acknowledged_nor_read_and_is_stored_once() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Sentinel).await?;
    let ([primary, replicas @ ..], config) = (roles(&servers).await?, servers.config("retry"));
    primary.run("CONFIG SET repl-timeout 600").await?;
    let (call, adapter) = (Lane::create(&config).await?.next_call(), ValkeyAdapter::new(&config, "retry"));
    let appends = [Append { at: FIRST, entries: vec![NewEntry { count: 1, bytes: "record".into() }] }];
    let reads = [Read { at: FIRST, from: 0, bytes: 1_000, confirmed_end: Some(0) }];
    let append = || async { adapter.connect().await?.append(call, &appends).await };
    let read = || async { adapter.connect().await?.read(Call { lane: 2, ..call }, &reads).await };

    replicas.iter().try_for_each(|replica| replica.process.freeze())?;
    assert!(matches!(append().await, Err(CallError::TooFewReplicas(_))));
    let acknowledged = run.load.acknowledged();
    let retried = tokio::join!(append(), read());
    assert!(
        matches!(retried, (Err(CallError::TooFewReplicas(_)), Err(CallError::TooFewReplicas(_)))),
        "{retried:?}"
    );
    assert_eq!(run.load.acknowledged(), acknowledged);

    // Control: a connection that writes nothing finds the record, and WAITAOF reports that both replicas have synced.
    let mut control = redis::pipe();
    control.cmd("XLEN").arg("{retry}:log:0:0").cmd("WAITAOF").arg(&[1, 2, 1_000]);
    assert_eq!(control.query_async::<(u64, (u16, u16))>(&mut primary.connect().await?).await?, (1, (1, 2)));

    // The restart discards the data in the socket buffers of the replicas.
    primary.process.kill()?;
    for replica in replicas {
        replica.process.kill()?;
        replica.process.relaunch()?;
    }
    run.expect_flow("replica promoted without the record").await?;
    assert_eq!(read().await?[0].as_ref().context("the partition")?.entries.len(), 0);
    assert_eq!([append().await?, append().await?], [[Some(0)], [Some(0)]]);
    assert_eq!(read().await?[0].as_ref().context("the partition")?.entries.len(), 1);
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn publishes_resume_after_a_script_flush_and_after_maxmemory() -> Result<()> {
    let (servers, mut run) = start(Product::Valkey, Mode::Single).await?;
    servers.run_on_all("SCRIPT FLUSH").await?;
    run.expect_flow("SCRIPT FLUSH").await?;
    servers.run_on_all("CONFIG SET maxmemory 1").await?;
    servers.nodes[0].wait_for("INFO errorstats", "errorstat_OOM").await?;
    until("the memory warning", PATIENCE, || async {
        let status = run.wait_for_state(0, StoreState::Refused).await?;
        Ok(status.warnings.into_iter().find(|warning| warning.contains("80 %")))
    })
    .await?;
    servers.run_on_all("CONFIG SET maxmemory 2gb").await?;
    run.expect_flow("maxmemory raised").await?;
    run.wait_for_state(0, StoreState::Reached).await?;
    run.finish().await
}

async fn median(mut write: impl AsyncFnMut() -> Result<()>) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..9 {
        let start = Instant::now();
        write().await?;
        times.push(start.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

#[tokio::test]
async fn an_append_on_an_idle_server_does_not_wait_for_the_periodic_acknowledgment() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Replicated).await?;
    let mut lane = Lane::create(&servers.config("idle")).await?;
    let adapter = median(async || Ok(lane.append(200).await.map(drop)?)).await?;
    // The control sends WAITAOF without WAIT.
    let (mut pipeline, mut connection) = (redis::pipe(), roles(&servers).await?[0].connect().await?);
    pipeline.cmd("INCR").arg("control").cmd("WAITAOF").arg(&[1, 2, 10_000]);
    let control = median(async || Ok(pipeline.exec_async(&mut connection).await?)).await?;
    assert!(adapter < control, "{adapter:?} and {control:?}");
    if is_soak() {
        println!("median append: {adapter:?}; control: {control:?}");
        assert!((adapter..control).contains(&Duration::from_millis(100)));
    }
    Ok(())
}

/// Creates a new CA with both certificates, and closes the connections that use the previous ones.
async fn issue_certificates(node: &Node, port: u16) -> Result<StoreTls> {
    let authority = Authority::create(&node.directory)?;
    authority.member("127.0.0.1")?;
    let client = authority.member("broker")?;
    let files = "tls-cert-file 127.0.0.1.crt tls-key-file 127.0.0.1.key tls-ca-cert-file ca.crt";
    node.run(&format!("CONFIG SET {files} tls-port {port}")).await?;
    node.run("CLIENT KILL USER tidemill").await?;
    Ok(store_tls(client))
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_verified_and_certificates_are_rotated_without_a_restart() -> Result<()> {
    let (servers, port) = (ValkeyServers::start(Topology::Single).await?, free_port()?);
    let tls = issue_certificates(&servers.nodes[0], port).await?;
    let config = |host, tls| Valkey { address: Some(format!("{host}:{port}")), tls, ..servers.config(STORE) };
    expect_rejection(&config("localhost", Some(tls.clone())), "valkey.tls").await?;
    expect_rejection(&config("127.0.0.1", Some(StoreTls { ca_file: None, ..tls.clone() })), "valkey.tls")
        .await?;
    for incomplete in [None, Some(StoreTls { certificate_file: None, key_file: None, ..tls.clone() })] {
        let error = inspect(&config("127.0.0.1", incomplete)).await.unwrap_err();
        assert!(error.to_string().contains("valkey.tls"), "{error}");
    }

    let mut run = Audited::start(Section::Valkey(config("127.0.0.1", Some(tls)))).await?;
    issue_certificates(&servers.nodes[0], port).await?;
    run.expect_flow("CA and certificates replaced").await?;
    run.finish().await
}
