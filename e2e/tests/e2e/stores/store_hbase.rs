//! The HBase adapter on a single-process server: conformance, rejected setups and the stored rows.

pub(crate) mod direct;
mod reservations;
mod rows;
mod setups;

use tidemill_e2e::stores::Topology;
use tidemill_e2e::stores::hbase::HbaseServers;
use tokio::sync::OnceCell;

pub(crate) async fn shared() -> &'static HbaseServers {
    static SERVERS: OnceCell<anyhow::Result<HbaseServers>> = OnceCell::const_new();
    SERVERS.get_or_init(|| HbaseServers::start(Topology::Single)).await.as_ref().unwrap()
}

mod conformance {
    use tidemill_e2e::stores::{Database, store_name};

    tidemill_store_remote::adapter_conformance!((
        super::shared().await.section(&store_name("suite")).adapter(),
        ()
    ));
}
