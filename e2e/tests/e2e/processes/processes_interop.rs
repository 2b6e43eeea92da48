//! Third-party clients against three broker processes. Each connection goes to another broker than the one before.

#[allow(clippy::duplicate_mod, reason = "the suite runs against one broker and against a cluster")]
#[path = "../interop/interop/suite.rs"]
mod suite;

use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::relay::Relay;

struct World {
    endpoint: Endpoint,
    _balancer: Relay,
    _cluster: Processes,
}

impl World {
    async fn start() -> Self {
        let cluster = Processes::start(&unique("interop"), 3).await.unwrap();
        cluster.wait_for_owners().await.unwrap();
        let brokers = cluster.brokers.iter().map(|broker| broker.mqtt().address());
        let balancer = Relay::balance(brokers.collect()).await.unwrap();
        let endpoint = Endpoint::new("127.0.0.1", balancer.address.port());
        Self { endpoint, _balancer: balancer, _cluster: cluster }
    }

    fn mqtt(&self) -> &Endpoint {
        &self.endpoint
    }
}

#[tokio::test]
async fn a_cluster_imports_a_mosquitto_database() {
    use crate::interop::interop_listeners::mosquitto_import::{assert_resumed, upload, write_database};
    let site = tidemill_e2e::site::Site::create().unwrap();
    write_database(&site).await;
    let cluster = Processes::start(&unique("import"), 2).await.unwrap();
    cluster.wait_for_balance().await.unwrap();

    upload(&site, cluster.brokers[0].admin()).await;

    assert_resumed(&site, cluster.brokers[1].mqtt().port).await;
}
