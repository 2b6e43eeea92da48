//! The PostgreSQL adapter on real servers: conformance, rejected setups, locks, confirmation and one failover.

mod confirmation;
mod locks;
mod setups;
pub(crate) mod writer;

use anyhow::Result;
use tidemill_e2e::stores::postgres::PostgresServers;
use tidemill_e2e::stores::{Audited, Database, Topology, store_name};
use tokio::sync::OnceCell;

/// The server of the tests that change no server setting. The role has defaults that the adapter must override.
async fn shared() -> &'static PostgresServers {
    static SERVERS: OnceCell<PostgresServers> = OnceCell::const_new();
    SERVERS.get_or_try_init(|| with_unsuitable_defaults(Topology::Single)).await.unwrap()
}

async fn with_unsuitable_defaults(topology: Topology) -> Result<PostgresServers> {
    let servers = PostgresServers::start(topology).await?;
    let defaults = [
        "synchronous_commit = off",
        "client_min_messages = error",
        "default_transaction_isolation = serializable",
        "search_path = public",
        "statement_timeout = 1",
        "idle_session_timeout = 1",
    ];
    servers
        .primary()
        .execute(&defaults.map(|default| format!("ALTER USER tidemill SET {default};")).concat())
        .await?;
    Ok(servers)
}

mod conformance {
    use super::{Database, shared, store_name};

    tidemill_store_remote::adapter_conformance!((shared().await.section(&store_name("suite")).adapter(), ()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_loses_no_acknowledged_message() -> Result<()> {
    let mut servers = PostgresServers::start(Topology::Replicated).await?;
    let mut run = Audited::start(servers.section(&store_name("killed"))).await?;

    servers.primary().process().kill()?;
    servers.fail_over().await?;

    run.expect_flow("primary killed").await?;
    run.finish().await
}
