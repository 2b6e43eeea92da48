//! Third-party clients against the broker of `make run`.

mod examples;
#[allow(clippy::duplicate_mod, reason = "the suite runs against one broker and against a cluster")]
mod suite;

use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::mosquitto::Endpoint;

struct World {
    broker: Broker,
}

impl World {
    async fn start() -> Self {
        Self { broker: Broker::standalone(Config::default()).await.unwrap() }
    }

    fn mqtt(&self) -> &Endpoint {
        self.broker.mqtt()
    }
}
