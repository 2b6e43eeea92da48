use crate::config::Config;
use crate::names::default_schema;
use crate::yaml::parse_config;
use std::collections::BTreeSet;

const VALKEY: &str = "valkey: {address: 'v:6379'";
const POSTGRES: &str = "postgres: {address: 'p:5432', database: app, username: app";
const HBASE: &str = "hbase: {bootstrapServers: 'a:16000, [::1]:16000'";

fn load(yaml: &str) -> Result<Config, String> {
    let yaml = format!("sessions: {{queue: {{ageSecs: 60}}}}\n{yaml}");
    let config = parse_config(&yaml).map_err(|fault| fault.message)?;
    config.check().map_err(|error| error.to_string())?;
    Ok(config)
}

fn section(start: &str, keys: &str) -> Result<Config, String> {
    load(&format!("{start}, {keys}}}"))
}

#[test]
fn each_database_has_its_defaults() {
    for (start, counts, name) in
        [(VALKEY, (32, 16), "mq.demo"), (POSTGRES, (32, 16), "tidemill_mq_demo"), (HBASE, (8, 8), "mq.demo")]
    {
        let config = section(start, "").unwrap();

        assert!(config.has_shared_store() && start.starts_with(config.store().kind()));
        assert_eq!((config.partition_count(), config.group_count()), counts);
        assert_eq!(config.maximum_packet_bytes(), 1 << 20);
        assert_eq!(config.store().name(Some("mq"), "demo").as_deref(), Some(name));
        let packets = |bytes: u32| load(&format!("{start}}}\nlimits: {{maximumPacketBytes: {bytes}}}"));
        assert!(packets(8 << 20).is_ok());
        assert!(packets((8 << 20) + 1).unwrap_err().contains("128 to 8388608"));
    }
}

#[test]
fn an_invalid_key_is_rejected_by_name() {
    for (start, keys, expected) in [
        (VALKEY, "sentinel: {}", "valkey.sentinel: cannot be combined"),
        (VALKEY, "username: u", "valkey.passwordFile is missing"),
        (VALKEY, "prefix: 'a}b'", "valkey.prefix is 'a}b'"),
        (VALKEY, "durability: server, minReplicas: 1", "valkey.minReplicas: has no effect"),
        (VALKEY, "partitions: 65", "valkey.partitions is 65"),
        (VALKEY, "tls: null", "valkey.tls: the key has no value"),
        (POSTGRES, "usernameFile: f", "postgres.usernameFile: cannot be combined"),
        (POSTGRES, "passwordFile: ~/f", "postgres.passwordFile: ~ is not expanded"),
        (POSTGRES, "schema: pg_a", "postgres.schema is 'pg_a'"),
        (POSTGRES, "schema: 'a; b'", "postgres.schema is 'a; b'"),
        (POSTGRES, "schema: ''", "postgres.schema is ''"),
        (POSTGRES, "tls: {keyFile: k}", "postgres.tls: certificateFile and keyFile"),
        (HBASE, "table: 'hbase:meta'", "hbase.table is 'hbase:meta'"),
        (HBASE, "table: 'a-b:c'", "hbase.table is 'a-b:c'"),
        (HBASE, "user: ''", "hbase.user: must be"),
        (HBASE, "partitionGroups: 9", "hbase.partitionGroups is 9, but must be 1 to hbase.partitions"),
    ] {
        let error = section(start, keys).unwrap_err();
        assert!(error.starts_with(expected), "{keys}: {error}");
    }
}

#[test]
fn an_incomplete_or_ambiguous_store_is_rejected() {
    for (yaml, expected) in [
        ("redis: {}", "unknown field 'redis'; use the section valkey"),
        ("valkey:", "valkey: the key has no value"),
        ("valkey: {}", "valkey.address is missing"),
        ("valkey: {address: v}", "valkey.address: each address must be host:port"),
        ("valkey: {sentinel: {addresses: ['s:1']}}", "valkey.sentinel.primaryName is missing"),
        (
            "valkey: {sentinel: {addresses: ['s:1', 'S:1']}}",
            "valkey.sentinel.addresses: contains an address twice",
        ),
        ("postgres: {address: 'p:1'}", "postgres.database is missing"),
        ("postgres: {address: 'p:1', database: d}", "postgres.username is missing"),
        ("hbase: {}", "hbase.bootstrapServers is missing"),
        ("valkey: {}\npostgres: {}", "postgres: cannot be combined with valkey"),
        ("hbase: {}\nembedded: {}", "embedded: cannot be combined with hbase"),
    ] {
        let error = load(yaml).unwrap_err();
        assert!(error.starts_with(expected), "{yaml}: {error}");
    }
}

#[test]
fn valkey_requires_an_age_limit_for_queues() {
    let error = parse_config("valkey: {address: 'v:6379'}").unwrap().check().unwrap_err().to_string();

    assert!(error.starts_with("sessions.queue.ageSecs is missing: Valkey"), "{error}");
}

#[test]
fn errors_do_not_contain_passwords() {
    for yaml in [
        "valkey: 'redis://:hunter2@v:6379'",
        "valkey: {address: 'redis://:hunter2@v:6379'}",
        "valkey: {address: 'v:6379,password=hunter2'}",
        "valkey: {address: 'v:6379:hunter2'}",
        "valkey: {address: 'v:6379', password: hunter2}",
        "valkey: {sentinel: {addresses: 'redis://:hunter2@s:1'}}",
        "valkey: {sentinel: {addresses: ['hunter2@s:1']}}",
        "postgres: {address: 'host=p password=hunter2'}",
        "postgres: {address: 'p:1', database: 'postgres://u:hunter2@p/d'}",
    ] {
        let error = load(yaml).unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn default_schemas_are_valid_and_distinct() {
    let long = "n".repeat(63);
    let clusters = [
        (Some("a"), "b"),
        (None, "a_b"),
        (None, "a.b"),
        (None, "A_b"),
        (Some("a-b"), "c"),
        (Some("a"), "b-c"),
        (Some(&*long), "a"),
        (Some(&*long), "b"),
    ];

    let schemas = BTreeSet::from(clusters.map(|(namespace, cluster)| default_schema(namespace, cluster)));

    assert_eq!(schemas.len(), clusters.len());
    assert!(
        schemas.iter().all(|schema| section(POSTGRES, &format!("schema: {schema}")).is_ok()),
        "{schemas:?}"
    );
    // Existing clusters depend on this derivation.
    assert!(schemas.contains(&format!("tidemill_a_b_c__{:016x}", xxhash_rust::xxh3::xxh3_64(b"a-b/c"))));
}

#[test]
fn the_guarantee_depends_on_the_settings() {
    for (start, safe, weak) in [
        (VALKEY, "", "minReplicas: 0"),
        (VALKEY, "", "durability: replicas"),
        (VALKEY, "", "durability: server"),
        (POSTGRES, "", "minReplicas: 0"),
        (HBASE, "durability: fsync", ""),
        ("kafka: {bootstrapServers: 'k:1'", "", "replicationFactor: 1, minInSyncReplicas: 1"),
        ("embedded: {partitions: 1", "", "durability: none"),
    ] {
        let can_lose = |keys| section(start, keys).unwrap().store().guarantee().contains("can lose");
        assert!(!can_lose(safe) && can_lose(weak), "{start}, {weak}");
    }
}

#[test]
fn a_change_of_the_store_needs_a_restart() {
    let (before, after) = (section(POSTGRES, "").unwrap(), section(POSTGRES, "minReplicas: 2").unwrap());

    assert_eq!(before.restart_keys(&after), ["postgres.minReplicas"]);
}
