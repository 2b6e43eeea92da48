//! Credentials, privileges, settings and incomplete schemas.

use super::shared;
use super::writer::{Writer, assert_rejected, at, entries, inspect, record};
use anyhow::Result;
use bytes::Bytes;
use tidemill_contract::config::{Postgres, StoreTls};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_e2e::stores::postgres::PostgresServers;
use tidemill_e2e::stores::{Topology, store_name};
use tidemill_store_remote::adapter::{CallError, Changes, Ownership, StoredBlock};

#[tokio::test]
async fn a_wrong_config_is_rejected_with_the_remedy() {
    let good = shared().await.config(&store_name("config"));
    for (config, remedy) in [
        (Postgres { username: Some("other".into()), ..good.clone() }, "correct the user or the password"),
        (Postgres { password_file: None, ..good.clone() }, "set postgres.passwordFile"),
        (Postgres { database: "other".into(), ..good.clone() }, "correct postgres.database"),
        (Postgres { min_replicas: None, ..good.clone() }, "set synchronous_standby_names"),
        (Postgres { tls: Some(StoreTls::default()), ..good.clone() }, "set ssl = on"),
    ] {
        assert_rejected(&config, remedy).await;
    }
}

#[tokio::test]
async fn unsafe_server_settings_are_reported_by_name() -> Result<()> {
    let servers = PostgresServers::start(Topology::Single).await?;
    let config = servers.config("settings");
    for (name, bad, good) in [("fsync", "off", "on"), ("default_transaction_read_only", "on", "off")] {
        servers.primary().set(name, bad).await?;
        assert_rejected(&config, &format!("set {name} = {good}")).await;
        servers.primary().set(name, good).await?;
    }
    assert!(inspect(&config).await?.warnings.is_empty());
    servers.primary().set("autovacuum", "off").await?;
    assert!(inspect(&config).await?.warnings[0].contains("set autovacuum = on"));
    Ok(())
}

#[tokio::test]
async fn a_scram_user_needs_only_its_own_schema() -> Result<()> {
    let (servers, name) = (shared().await, store_name("plain"));
    let config = Postgres { username: Some(name.clone()), ..servers.config(&name) };
    let password = std::fs::read_to_string(config.password_file.as_ref().unwrap())?;
    let user = format!("SET password_encryption = 'scram-sha-256'; CREATE USER {name} PASSWORD '{password}'");
    servers.primary().execute(&user).await?;
    assert_rejected(&config, "CREATE on the database").await;

    servers.primary().execute(&format!("CREATE SCHEMA {name}")).await?;
    assert_rejected(&config, "must own postgres.schema").await;

    servers.primary().execute(&format!("ALTER SCHEMA {name} OWNER TO {name}")).await?;
    assert_eq!(Writer::create(&config).await?.append_one().await?, 0);
    Ok(())
}

#[tokio::test]
async fn schema_names_are_quoted() -> Result<()> {
    let servers = shared().await;
    for name in ["select", r#"Tëam "a", b's \ $$.%I"#] {
        let config = servers.config(name);
        Writer::create(&config).await?.append_one().await?;
        assert_eq!(inspect(&config).await?.record, Some(record(1)));
        let rows = format!("count(*) FROM \"{}\".batches WHERE log = 0", name.replace('"', "\"\""));
        assert_eq!(servers.primary().value::<i64>(&rows).await?, 1);
    }
    Ok(())
}

#[tokio::test]
async fn a_missing_routine_is_recreated_and_missing_data_is_reported() -> Result<()> {
    let (servers, name) = (shared().await, store_name("missing"));
    let (config, primary) = (servers.config(&name), servers.primary());
    let mut writer = Writer::create(&config).await?;
    writer.append_one().await?;

    primary.execute(&format!("DROP FUNCTION {name}.v1_check")).await?;
    assert_eq!(writer.append_one().await, Err(CallError::Changed));
    inspect(&config).await?;
    assert_eq!(writer.append_one().await, Ok(1));

    // In reverse order of the checks.
    for table in ["state", "heads", "blocks", "batches", "groups", "logs", "store"] {
        let rows = if table == "heads" { "part = 3" } else { "true" };
        primary.execute(&format!("DELETE FROM {name}.{table} WHERE {rows}")).await?;
        assert_rejected(&config, &format!("lacks rows in the table {table}; restore")).await;
    }

    primary.execute(&format!("DROP TABLE {name}.batches")).await?;
    assert_eq!(writer.append_one().await, Err(CallError::Changed));
    assert_rejected(&config, "lacks the table batches; restore").await;

    primary.execute(&format!("DROP SCHEMA {name} CASCADE")).await?;
    assert_eq!(inspect(&config).await?.record, None);
    Ok(())
}

#[tokio::test]
async fn only_a_deletion_by_another_program_is_recorded_as_a_loss() -> Result<()> {
    let (servers, name) = (shared().await, store_name("deleted"));
    let (config, primary) = (servers.config(&name), servers.primary());
    let mut writer = Writer::create(&config).await?;
    // The schema of release 0.2.0 has no trigger.
    primary.execute(&format!("DROP FUNCTION {name}.v1_report_deletion CASCADE")).await?;
    inspect(&config).await?;
    let rows = format!(
        "INSERT INTO {name}.state VALUES (0, 'k', 'k', 'v');
         INSERT INTO {name}.batches VALUES (1, 0, 1, 0, 'a'), (1, 0, 2, 0, 'b')"
    );
    primary.execute(&rows).await?;

    writer.connection.forget(writer.call, &[1]).await?;
    assert_eq!(inspect(&config).await?.record, Some(record(1)));

    for (table, rows) in [("state", "key = 'k'"), ("batches", "log = 1")] {
        primary.execute(&format!("DELETE FROM {name}.{table} WHERE {rows}")).await?;
        let document = inspect(&config).await?.record.unwrap().document;
        assert!(document.contains(&format!("deleted rows from the table {table}")), "{document}");
    }
    Ok(())
}

/// A trigger raises the error of a full disk.
#[tokio::test]
async fn an_append_is_repeated_on_the_same_connection_after_a_disk_full_error() -> Result<()> {
    let (servers, name) = (shared().await, store_name("full"));
    let mut writer = Writer::create(&servers.config(&name)).await?;
    let fill = format!(
        "CREATE FUNCTION {name}.fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
         CREATE TRIGGER fail BEFORE INSERT ON {name}.batches EXECUTE FUNCTION {name}.fail()"
    );
    servers.primary().execute(&fill).await?;
    let result = writer.append_one().await;
    assert!(
        matches!(&result, Err(CallError::Full(text)) if text.contains("enlarge the volume")),
        "{result:?}"
    );

    servers.primary().execute(&format!("DROP FUNCTION {name}.fail CASCADE")).await?;
    writer.call.number -= 1;
    assert_eq!(writer.append_one().await, Ok(0));
    Ok(())
}

#[tokio::test]
async fn plans_for_empty_tables_do_not_scan_large_tables() -> Result<()> {
    const ROWS: u64 = 5_000;
    let (servers, name) = (shared().await, store_name("plans"));
    let mut writer = Writer::create(&servers.config(&name)).await?;
    servers.primary().execute(&format!("VACUUM ANALYZE {name}.batches, {name}.state, {name}.blocks")).await?;
    let (call, owner) = (writer.next_call(), Ownership { group: PartitionGroup(0), token: 1 });
    writer.connection.fence(call, owner).await?;
    let key = |offset: u64| Bytes::from(format!("key {offset}"));

    for number in 1..=12 {
        let count = if number == 9 { ROWS } else { 2 };
        let first = writer.append(&[entries(0, count.try_into()?, 10)]).await?;
        let (added, last) = (first + 1..=first + count, first + count - 1);
        assert_eq!(writer.read(last).await?.entries.len(), 1);
        let changes = Changes {
            number,
            puts: added.clone().map(|end| (key(end), key(end))).collect(),
            deletes: vec![key(first)],
            trims: vec![(Partition(0), number)],
            blocks: added.map(|end| (Partition(0), StoredBlock { end, bytes: key(end) })).collect(),
        };
        let calls = [(); 4].map(|()| writer.next_call());
        writer.connection.commit(calls[0], owner, &changes).await?;
        writer.connection.blocks(calls[1], owner.group, Partition(0), last).await?;
        writer.connection.forget(calls[2], &[number]).await?;
        writer.connection.trim(calls[3], at(0), number).await?;
    }

    // A backend reports its statistics when it exits.
    drop(writer);
    let tables = format!("FROM pg_stat_user_tables WHERE schemaname = '{name}'");
    servers.primary().wait_for(&format!("n_tup_del = 12 {tables} AND relname = 'batches'")).await?;
    let read: i64 =
        servers.primary().value(&format!("sum(seq_tup_read + idx_tup_fetch)::bigint {tables}")).await?;
    assert!(read.cast_unsigned() < ROWS, "{read} rows were read");
    Ok(())
}

#[tokio::test]
async fn a_pooler_that_drops_the_session_settings_is_rejected() -> Result<()> {
    let servers = PostgresServers::start(Topology::Single).await?;
    let defaults =
        "ALTER USER tidemill SET search_path = pooled; ALTER USER tidemill SET synchronous_commit = off";
    servers.primary().execute(defaults).await?;
    for mode in ["session", "transaction"] {
        let (address, _pooler) = servers.start_pooler(mode).await?;
        let config = Postgres { address: address.to_string(), ..servers.config("pooled") };

        assert_rejected(&config, "ignored the startup option synchronous_commit").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_schema_is_not_used_until_its_restore_is_complete() -> Result<()> {
    let servers = PostgresServers::start(Topology::Single).await?;
    let (config, primary, dump) =
        (servers.config("restored"), servers.primary(), tempfile::NamedTempFile::new()?);
    let dump = dump.path().to_str().unwrap();
    Writer::create(&config).await?.append_one().await?;
    primary.run_client("pg_dump", &["--format=custom", "--schema=restored", "--file", dump]).await?;
    primary.execute("DROP SCHEMA restored CASCADE").await?;

    for section in ["pre-data", "data"] {
        primary.run_client("pg_restore", &["--section", section, dump]).await?;
        assert_rejected(&config, "wait for a running restore").await;
    }
    primary.run_client("pg_restore", &["--section", "post-data", dump]).await?;

    assert_eq!(inspect(&config).await?.record, Some(record(1)));
    Ok(())
}

#[tokio::test]
async fn the_table_of_another_application_is_not_reported_as_a_damaged_store() -> Result<()> {
    let (servers, name) = (shared().await, store_name("foreign"));
    let foreign = format!("CREATE SCHEMA {name} AUTHORIZATION tidemill; CREATE TABLE {name}.groups ()");
    servers.primary().execute(&foreign).await?;

    assert_rejected(&servers.config(&name), "a schema that only Tidemill uses").await;
    Ok(())
}
