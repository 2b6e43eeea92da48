//! Third-party clients against three broker processes. Each connection goes to another broker than the one before.

#[allow(clippy::duplicate_mod, reason = "the suite runs against one broker and against a cluster")]
#[path = "interop/suite.rs"]
mod suite;

use tidemill_e2e::balancer::Balancer;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, unique};

struct World {
    balancer: Balancer,
    _cluster: Processes,
}

impl World {
    async fn start() -> Self {
        let cluster = Processes::start(&unique("interop"), 3).await.unwrap();
        cluster.wait_for_owners().await.unwrap();
        Self { balancer: Balancer::start(cluster.endpoints()).await.unwrap(), _cluster: cluster }
    }

    fn mqtt(&self) -> &Endpoint {
        &self.balancer.endpoint
    }
}
