//! Many idle clients behind one address. Each reconnects at once when it is disconnected.

use crate::latencies::Latencies;
use crate::mosquitto::Endpoint;
use crate::raw_client::RawClient;
use crate::wait::until;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const RETRY: Duration = Duration::from_millis(100);

/// The clients. They are closed when this value is dropped.
pub struct Crowd {
    tasks: JoinSet<()>,
    tally: Arc<Mutex<Tally>>,
}

#[derive(Default)]
struct Tally {
    disconnects: usize,
    failed_attempts: usize,
    offline_micros: Vec<u32>,
}

/// What the clients have seen.
#[derive(Debug, Clone, Copy)]
pub struct Reconnects {
    /// The mean number of disconnects of a client.
    pub per_client: f64,
    /// Attempts to connect that failed or were rejected.
    pub failed_attempts: usize,
    /// The 99th percentile of the time from a disconnect to the next CONNACK.
    pub offline_p99_millis: f64,
}

impl Crowd {
    /// Connects `clients` clean sessions.
    ///
    /// # Errors
    ///
    /// When a client cannot connect.
    pub async fn connect(endpoint: &Endpoint, clients: usize) -> Result<Self> {
        crate::usage::raise_descriptor_limit()?;
        let mut crowd = Self { tasks: JoinSet::new(), tally: Arc::default() };
        let connect = async |number| Ok::<_, anyhow::Error>((number, open(endpoint, number).await?));
        let mut connected = std::pin::pin!(stream::iter(0..clients).map(connect).buffer_unordered(50));
        while let Some((number, client)) = connected.try_next().await? {
            crowd.tasks.spawn(stay_connected(client, endpoint.clone(), number, Arc::clone(&crowd.tally)));
        }
        Ok(crowd)
    }

    /// The disconnects of all clients so far.
    #[must_use]
    pub fn disconnects(&self) -> usize {
        self.tally.lock().disconnects
    }

    /// Waits until every disconnected client has reconnected, and closes the clients.
    ///
    /// # Errors
    ///
    /// When a client is still offline after `limit`.
    pub async fn finish(self, limit: Duration) -> Result<Reconnects> {
        let complete = || async {
            let tally = self.tally.lock();
            Ok((tally.offline_micros.len() == tally.disconnects).then(|| Reconnects {
                per_client: tally.disconnects as f64 / self.tasks.len() as f64,
                failed_attempts: tally.failed_attempts,
                offline_p99_millis: Latencies::new(tally.offline_micros.clone()).micros(99) / 1e3,
            }))
        };
        until("all clients have reconnected", limit, complete).await
    }
}

async fn open(endpoint: &Endpoint, number: usize) -> Result<RawClient> {
    let mut client = RawClient::log_in(endpoint, &format!("crowd-{number}"), None).await?;
    client.set_patience(Duration::MAX);
    Ok(client)
}

async fn stay_connected(mut client: RawClient, endpoint: Endpoint, number: usize, tally: Arc<Mutex<Tally>>) {
    loop {
        while client.next_delivery().await.is_ok() {}
        drop(client);
        let closed = Instant::now();
        tally.lock().disconnects += 1;
        client = loop {
            match open(&endpoint, number).await {
                Ok(client) => break client,
                Err(_) => tally.lock().failed_attempts += 1,
            }
            tokio::time::sleep(RETRY).await;
        };
        tally.lock().offline_micros.push(closed.elapsed().as_micros().try_into().unwrap_or(u32::MAX));
    }
}
