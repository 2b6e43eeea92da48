//! Dumps and restores a database without the adapters of the broker.
//!
//! - PostgreSQL: the output of `pg_dump`, which includes the routines.
//! - Valkey: one line for each key, with its name and the hexadecimal result of `DUMP`.
//! - HBase: the output of `TableDump.java`.

use crate::processes::released_kafka::topics::{from_hex, lines, to_hex};
use crate::stores::store_hbase::shared as hbase;
use serde_json::{Value, json};
use std::path::Path;
use tidemill_e2e::site::output_of;
use tidemill_e2e::stores::postgres::PostgresServers;
use tidemill_e2e::stores::valkey::ValkeyServers;
use tidemill_e2e::stores::{Database, Kind, Topology};
use tokio::process::Command;
use tokio::sync::OnceCell;

/// The config of a broker on the store `name`.
pub(super) async fn config(kind: Kind, name: &str) -> Value {
    match kind {
        Kind::Postgres => json!({"postgres": postgres().await.config(name)}),
        Kind::Valkey => {
            json!({"valkey": valkey().await.config(name), "sessions": {"queue": {"ageSecs": u32::MAX}}})
        }
        Kind::Hbase => json!({"hbase": hbase().await.config(name)}),
    }
}

pub(super) async fn read(kind: Kind, name: &str) -> String {
    match kind {
        Kind::Postgres => {
            let url = format!("postgres://admin@{}/postgres", postgres().await.primary().address);
            let script =
                output_of(Command::new("pg_dump").args(["--inserts", "--schema", name, &url])).await.unwrap();
            // Only psql accepts meta-commands.
            script.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect()
        }
        Kind::Valkey => {
            let (node, mut text) = (&valkey().await.nodes[0], String::new());
            for key in valkey_keys(name, "*").await {
                let value = to_hex(node.query(&format!("DUMP {key}")).await.unwrap());
                text.extend([&key, " ", &value, "\n"]);
            }
            text
        }
        Kind::Hbase => run_table_dump("dump", name).await,
    }
}

pub(super) async fn restore(kind: Kind, file: &Path) {
    let text = std::fs::read_to_string(file).unwrap();
    match kind {
        Kind::Postgres => {
            postgres().await.primary().client().await.unwrap().batch_execute(&text).await.unwrap()
        }
        Kind::Valkey => {
            let mut pipeline = redis::pipe();
            for (key, value) in text.lines().map(|line| line.split_once(' ').unwrap()) {
                pipeline.cmd("RESTORE").arg(key).arg(0).arg(from_hex(value).unwrap());
            }
            pipeline.exec_async(&mut valkey().await.nodes[0].connect().await.unwrap()).await.unwrap();
        }
        Kind::Hbase => drop(run_table_dump("restore", file.to_str().unwrap()).await),
    }
}

pub(crate) async fn database(kind: Kind) -> &'static dyn Database {
    match kind {
        Kind::Postgres => postgres().await,
        Kind::Valkey => valkey().await,
        Kind::Hbase => hbase().await,
    }
}

pub(super) async fn delete(kind: Kind, name: &str) {
    database(kind).await.empty(name).await.unwrap();
}

/// The hexadecimal keys and values of the state entries.
pub(super) async fn read_state(kind: Kind, name: &str) -> Vec<(String, String)> {
    let mut entries: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    match kind {
        Kind::Postgres => {
            let client = postgres().await.primary().client().await.unwrap();
            let rows = client.query(&format!("SELECT key, value FROM {name}.state"), &[]).await.unwrap();
            entries.extend(rows.iter().map(|row| (row.get(0), row.get(1))));
        }
        Kind::Valkey => {
            for key in valkey_keys(name, "state:*").await {
                entries.append(&mut valkey().await.nodes[0].query(&format!("HGETALL {key}")).await.unwrap());
            }
        }
        Kind::Hbase => {
            let text = read(kind, name).await;
            let cells = lines(&text, "cell").filter(|cell| cell[2] == "s");
            entries.extend(cells.filter_map(|cell| from_hex(cell[3]).zip(from_hex(cell[5]))));
        }
    }
    // In a database, a key starts with its partition.
    entries
        .into_iter()
        .map(|(key, value)| (to_hex(key.get(2..).map(Vec::from)), to_hex(Some(value))))
        .collect()
}

async fn postgres() -> &'static PostgresServers {
    static SERVERS: OnceCell<PostgresServers> = OnceCell::const_new();
    SERVERS.get_or_try_init(|| Box::pin(PostgresServers::start(Topology::Single))).await.unwrap()
}

async fn valkey() -> &'static ValkeyServers {
    static SERVERS: OnceCell<ValkeyServers> = OnceCell::const_new();
    SERVERS.get_or_try_init(|| Box::pin(ValkeyServers::start(Topology::Single))).await.unwrap()
}

async fn valkey_keys(name: &str, pattern: &str) -> Vec<String> {
    valkey().await.nodes[0].query(&format!("KEYS {{{name}}}:{pattern}")).await.unwrap()
}

async fn run_table_dump(action: &str, argument: &str) -> String {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/stores/released_stores/TableDump.java");
    let servers = hbase().await.config("").bootstrap_servers;
    let jars = format!("{}/*", std::env::var("TIDEMILL_E2E_HBASE").unwrap());
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "--add-opens=java.base/java.nio=ALL-UNNAMED"]);
    output_of(java.args(["-cp", &jars, source, &servers, action, argument]).kill_on_drop(true)).await.unwrap()
}
