//! Clients at different brokers do things at the same moment, and see what they would see at one broker.

mod groups;
mod repeats;
mod retained;
mod stall;
mod subscriptions;
mod wills;

use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::raw_client::{Delivery, RawClient};

/// Three brokers that serve. Partition groups may move during the test, which no client must notice.
async fn start(name: &str) -> Processes {
    let cluster = Processes::start(&unique(name), 3).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    cluster
}

/// A clean session in MQTT 3.1.1, where a PUBACK cannot be a refusal.
async fn connect(endpoint: &Endpoint, client_id: &str) -> RawClient {
    RawClient::connect(endpoint, 4, client_id, true).await.unwrap().0
}

/// The number that is the payload of a message.
fn number(message: &Delivery) -> u32 {
    u32::from_be_bytes(message.payload[..].try_into().unwrap())
}

/// A series of races. Six run side by side: with the subscribers at each broker, clean and persistent.
struct Lane {
    name: String,
    clean: bool,
    /// Where its subscribers connect.
    here: Endpoint,
    elsewhere: [Endpoint; 2],
    races: u32,
}

impl Lane {
    fn all(cluster: &Processes) -> impl Iterator<Item = Self> {
        const LANES: u32 = 6;
        let races: u32 = if is_soak() { 10_000 } else { 300 };
        let at = |broker: u32| cluster.brokers[broker as usize % 3].mqtt().clone();
        (0..LANES).map(move |lane| Self {
            name: format!("{}-{}", if lane < 3 { "clean" } else { "persistent" }, lane % 3),
            clean: lane < 3,
            here: at(lane),
            elsewhere: [at(lane + 1), at(lane + 2)],
            races: races.div_ceil(LANES),
        })
    }

    /// A new session for each race, so that every partition group takes part.
    async fn subscriber(&self, race: u32) -> RawClient {
        RawClient::connect(&self.here, 5, &format!("{}-{race}", self.name), self.clean).await.unwrap().0
    }
}
