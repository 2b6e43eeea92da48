//! The store on Valkey: conformance, rejected configurations, confirmation and one failover.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use tidemill_contract::config::{Valkey, ValkeyDurability};
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_e2e::stores::valkey::{PATIENCE, PERMISSIONS, ValkeyServers};
use tidemill_e2e::stores::{Audited, Database, Topology, store_name};
use tidemill_e2e::wait::until;
use tidemill_store_remote::adapter::{
    Adapter, Append, Call, CallError, Changes, Connection, Inspection, LogKey, LogPartition, NewEntry,
    Ownership, Progress, StoreRecord,
};
use tidemill_store_valkey::ValkeyAdapter;

mod conformance {
    use tidemill_e2e::stores::{Kind, store_name};

    tidemill_store_remote::adapter_conformance!((
        Kind::Valkey.shared().await.unwrap().section(&store_name("conformance")).adapter(),
        ()
    ));
}

pub(crate) const FIRST: LogPartition = LogPartition { log: LogKey::MESSAGES, partition: Partition(0) };
const OWNER: Ownership = Ownership { group: PartitionGroup(0), token: 7 };

async fn connect(config: &Valkey) -> Result<Box<dyn Connection>, CallError> {
    ValkeyAdapter::new(config, config.prefix.as_deref().unwrap_or_default()).connect().await
}

pub(crate) async fn inspect(config: &Valkey) -> Result<Inspection, CallError> {
    connect(config).await?.inspect(1).await
}

pub(crate) async fn expect_rejection(config: &Valkey, remedy: &str) -> Result<()> {
    match inspect(config).await {
        Err(CallError::Unusable(text)) if text.contains(remedy) => Ok(()),
        other => bail!("expected a rejection with {remedy:?}, got {other:?}"),
    }
}

/// One connection of the adapter, without retries.
pub(crate) struct Lane {
    pub(crate) connection: Box<dyn Connection>,
    number: u64,
}

impl Lane {
    pub(crate) async fn create(config: &Valkey) -> Result<Self> {
        let mut connection = connect(config).await?;
        connection.create(&StoreRecord { epoch: 1, document: "{}".into() }, Partitioning::new(1, 1)?).await?;
        Ok(Self { connection, number: 0 })
    }

    pub(crate) fn next_call(&mut self) -> Call {
        self.number += 1;
        Call { epoch: 1, process: 1, lane: 1, number: self.number, confirmed: 0 }
    }

    pub(crate) async fn append(&mut self, size: usize) -> Result<Option<Offset>, CallError> {
        let (call, entries) = (self.next_call(), vec![NewEntry { count: 1, bytes: vec![7; size].into() }]);
        Ok(self.connection.append(call, &[Append { at: FIRST, entries }]).await?[0])
    }

    async fn fence_and_commit(&mut self, keys: usize) -> Result<()> {
        let (fence, commit) = (self.next_call(), self.next_call());
        let number = self.connection.fence(fence, OWNER).await?.number + 1;
        let puts = (0..keys).map(|key| (format!("key{key}").into(), Bytes::new())).collect();
        Ok(self.connection.commit(commit, OWNER, &Changes { number, puts, ..Changes::default() }).await?)
    }
}

#[tokio::test]
async fn unsafe_settings_are_rejected_by_name() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let config = servers.config("settings");
    servers.run_on_all("CONFIG SET maxmemory-policy volatile-lru").await?;
    assert_eq!(inspect(&config).await?.warnings, [""; 0]);
    for (name, value, safe) in [
        ("maxmemory-policy", "allkeys-lru", "noeviction"),
        ("appendfsync", "everysec", "always"),
        ("no-appendfsync-on-rewrite", "yes", "no"),
        ("appendonly", "no", "yes"),
    ] {
        servers.run_on_all(&format!("CONFIG SET {name} {value}")).await?;
        expect_rejection(&config, &format!("set `{name} {safe}`")).await?;
        for durability in [ValkeyDurability::Replicas, ValkeyDurability::Server] {
            let result = inspect(&Valkey { durability, ..config.clone() }).await;
            assert_eq!(result.is_ok(), name != "maxmemory-policy", "{name}: {result:?}");
        }
        servers.run_on_all(&format!("CONFIG SET {name} {safe}")).await?;
    }

    servers.run_on_all("CONFIG SET maxmemory 0").await?;
    servers.run_on_all("ACL SETUSER tidemill -config").await?;
    let warnings = inspect(&config).await?.warnings.join("\n");
    assert!(
        warnings.contains("setting appendfsync") && warnings.contains("maxmemory is not set"),
        "{warnings}"
    );

    let result = inspect(&Valkey { min_replicas: None, ..config }).await;
    assert!(
        matches!(&result, Err(CallError::TooFewReplicas(text)) if text.contains("valkey.minReplicas")),
        "{result:?}"
    );
    Ok(())
}

#[tokio::test]
async fn wrong_credentials_and_missing_permissions_are_rejected() -> Result<()> {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/stores/valkey.md"))?;
    assert!(manual.contains(PERMISSIONS), "the tests must use the documented permissions");
    let servers = ValkeyServers::start(Topology::Single).await?;
    let config = servers.config("own");
    servers.run_on_all("ACL SETUSER tidemill resetkeys ~{own}:*").await?;
    assert_eq!(Lane::create(&config).await?.append(1).await?, Some(0));
    expect_rejection(&servers.config("other"), "ACL permissions").await?;
    servers.run_on_all("ACL SETUSER tidemill -xtrim").await?;
    expect_rejection(&config, "cannot run XTRIM").await?;
    servers.set_password("changed").await?;
    expect_rejection(&config, "rejected the username or password").await?;
    let default_user = Valkey { username: None, ..config };
    inspect(&default_user).await?;
    expect_rejection(&Valkey { password_file: None, ..default_user.clone() }, "set valkey.passwordFile")
        .await?;
    servers.run_on_all("ACL SETUSER default nopass").await?;
    expect_rejection(&default_user, "remove valkey.passwordFile").await
}

#[tokio::test]
async fn deleted_and_foreign_keys_are_reported() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let mut lane = Lane::create(&servers.config("part")).await?;
    lane.append(1).await?;
    lane.fence_and_commit(1).await?;
    servers.run_on_all("DEL {part}:log:0:0 {part}:state:0").await?;
    assert_eq!(lane.append(1).await?, Some(1), "a deleted partition must not block appends or reuse offsets");
    assert!(lane.fence_and_commit(1).await.unwrap_err().to_string().contains("lacks the key {part}:state:0"));
    servers.run_on_all("DEL {part}:heads").await?;
    expect_rejection(&servers.config("part"), "lacks the key {part}:heads of the store; restore").await?;
    servers.run_on_all("SET {foreign}:store text").await?;
    expect_rejection(&servers.config("foreign"), "change valkey.prefix").await
}

#[tokio::test]
async fn a_full_server_accepts_the_commit_and_the_trim_that_free_its_memory() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let mut lane = Lane::create(&servers.config("full")).await?;
    for _ in 0..64 {
        lane.append(256 << 10).await?;
    }
    servers.run_on_all("CONFIG SET maxmemory 12mb").await?;
    servers.run_on_all("SCRIPT FLUSH").await?;
    assert!(matches!(lane.append(1).await, Err(CallError::Full(text)) if text.contains("maxmemory")));
    let reason = lane.append(1).await.unwrap_err().to_string();
    assert!(reason.contains("largest: the queued messages") && !reason.contains("about 0 MiB"), "{reason}");

    // Control: the server rejects the same trim in a script without `allow-oom`.
    let trim = "EVAL #!lua\nredis.call('XTRIM',KEYS[1],'MINID',65) 1 {full}:log:0:0";
    let error = servers.run_on_all(trim).await.unwrap_err();
    assert!(format!("{error:#}").contains("OOM"), "{error:#}");

    lane.fence_and_commit(1).await?;
    let call = lane.next_call();
    assert_eq!(lane.connection.trim(call, FIRST, 64).await?.context("the partition")?.1, Progress::Done);
    assert_eq!(lane.append(1).await?, Some(64));
    Ok(())
}

/// The read buffer of the server has 16 or 20 KiB, depending on its allocator.
#[tokio::test]
async fn appends_near_the_size_of_the_read_buffer_are_confirmed() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let config = servers.config("sizes");
    let sizes = (15_800..16_400).chain(19_900..20_500).step_by(12);
    for (number, size) in (0..).zip(sizes) {
        let mut lane = Lane { number, ..Lane::create(&config).await? };
        let offset = tokio::time::timeout(PATIENCE, lane.append(size)).await.context(size)??;
        assert_eq!(offset, Some(number));
    }
    Ok(())
}

#[tokio::test]
async fn a_load_that_continues_on_another_server_process_omits_no_key() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let (config, node) = (servers.config("load"), &servers.nodes[0]);
    let mut lane = Lane::create(&config).await?;
    lane.fence_and_commit(10_000).await?;
    let call = lane.next_call();
    let mut page = lane.connection.load(call, OWNER, None).await?;
    assert!(page.next.is_some());
    node.process.kill()?;
    node.process.relaunch()?;
    let mut connection =
        until("the restart", PATIENCE, || async { Ok(Some(connect(&config).await?)) }).await?;
    let mut state: std::collections::BTreeSet<_> = page.entries.into_iter().collect();
    while page.next.is_some() {
        page = connection.load(call, OWNER, page.next).await?;
        state.extend(page.entries);
    }
    assert_eq!(state.len(), 10_000);
    Ok(())
}

#[tokio::test]
async fn dropping_a_connection_during_a_call_closes_its_socket() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let node = &servers.nodes[0];
    let mut lane = Lane::create(&servers.config("drop")).await?;
    node.run("CLIENT PAUSE 600000 WRITE").await?;
    tokio::select! {
        result = lane.append(1) => bail!("a paused server responded with {result:?}"),
        blocked = node.wait_for("INFO clients", "blocked_clients:1") => blocked?,
    }
    drop(lane);
    node.wait_for("INFO clients", "connected_clients:1\r").await
}

#[tokio::test]
async fn a_write_waits_for_a_replica_that_came_online_after_the_connect() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Single).await?;
    let second = ValkeyServers::start(Topology::Single).await?;
    let (primary, replica) = (&servers.nodes[0], &second.nodes[0]);
    primary.run("CONFIG SET repl-timeout 600").await?;
    let attach = async || {
        replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.address.port())).await?;
        primary.wait_for("INFO replication", "state=online").await
    };
    // The first replica changes the replication ID, which would close the connections of the adapter.
    attach().await?;
    replica.run("REPLICAOF NO ONE").await?;
    primary.wait_for("INFO replication", "connected_slaves:0").await?;
    let open =
        async |durability| Lane::create(&Valkey { durability, ..servers.config(&store_name("late")) }).await;
    let (mut fsync, mut memory) =
        (open(ValkeyDurability::Fsync).await?, open(ValkeyDurability::Replicas).await?);
    attach().await?;
    replica.process.freeze()?;
    for result in <[_; 2]>::from(tokio::join!(fsync.append(1), memory.append(1))) {
        assert!(matches!(result, Err(CallError::TooFewReplicas(_))), "{result:?}");
    }
    assert_eq!(open(ValkeyDurability::Server).await?.append(1).await?, Some(0));

    replica.process.thaw()?;
    replica.wait_for("INFO replication", "master_link_status:up").await?;
    replica.run("CONFIG SET appendonly no").await?;
    assert_eq!(memory.append(1).await?, Some(1));
    assert!(fsync.append(1).await.unwrap_err().to_string().contains("`appendonly yes`"));
    Ok(())
}

#[tokio::test]
async fn addresses_that_do_not_lead_to_the_primary_are_rejected() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Replicated).await?;
    let mut config = servers.config("addresses");
    let direct =
        |address| Valkey { address: Some(address), sentinel: None, username: None, ..config.clone() };
    let primary = servers.settled().await?;
    let [primary, replica] = [primary, (primary + 1) % 3].map(|number| servers.nodes[number].address);
    expect_rejection(&direct(replica.to_string()), "is a replica").await?;
    expect_rejection(&direct(servers.sentinels[0].address.to_string()), "is a Sentinel").await?;
    expect_rejection(&direct(format!("{primary},{replica}")), "requires cluster mode").await?;
    servers.sentinels[0].process.freeze()?;
    ensure!(inspect(&config).await?.replicas == Some(2), "two of three Sentinels are sufficient");
    servers.sentinels[0].process.kill()?;
    config.sentinel.as_mut().context("the Sentinels")?.primary_name = "other".into();
    expect_rejection(&config, "valkey.sentinel.primaryName").await?;
    config.sentinel.as_mut().context("the Sentinels")?.password_file = None;
    expect_rejection(&config, "valkey.sentinel.passwordFile").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_failover_loses_no_acknowledged_message() -> Result<()> {
    let servers = ValkeyServers::start(Topology::Replicated).await?;
    let mut run = Audited::start(servers.section(&store_name("failover"))).await?;
    servers.nodes[servers.settled().await?].process.kill()?;
    run.expect_flow("primary killed").await?;
    run.finish().await
}
