//! Third-party clients against the broker of `make run`.

mod examples;
#[allow(clippy::duplicate_mod, reason = "the suite runs against one broker and against a cluster")]
mod suite;

use tempfile::TempDir;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::mosquitto::Endpoint;

struct World {
    broker: Broker,
    _folder: TempDir,
}

impl World {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let broker = Broker::start(folder.path(), Config::default(), &[]).await.unwrap();
        Self { broker, _folder: folder }
    }

    fn mqtt(&self) -> &Endpoint {
        self.broker.mqtt()
    }
}
