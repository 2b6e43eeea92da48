//! Stores the retained messages, sessions and queues of a Mosquitto snapshot through a running broker.
//!
//! A queue consists of the records that match a subscription after its start. The import therefore appends the queued
//! messages of a partition in publish order, and adds each subscription immediately before its first message.

mod sessions;

use anyhow::Context;
use futures::future::try_join_all;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::OwnerSide;
use tidemill_contract::config::Config;
use tidemill_core::member::Member;
use tidemill_core::message::Message;
use tidemill_core::partition::Partitioning;
use tidemill_import::snapshot::Snapshot;
use tidemill_server::router::{Publisher, RouteCache, Router};

/// The number of concurrent appends or session updates in one partition.
const BATCH: usize = 64;
/// The time limit of one batch.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// The entries that an import has stored so far.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportCounts {
    /// The number of retained messages.
    pub retained: u64,
    /// The number of persistent sessions.
    pub sessions: u64,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of queued messages, summed over all sessions.
    pub queued: u64,
    /// The number of entries that were not imported, by description.
    pub omitted: BTreeMap<&'static str, u64>,
}

/// One import into a broker that has no persistent sessions.
pub struct Importer {
    pub config: Arc<Config>,
    pub own: Member,
    pub partitioning: Partitioning,
    pub router: Arc<Router>,
    pub owner: Arc<dyn OwnerSide>,
    pub counts: Mutex<ImportCounts>,
}

impl Importer {
    /// After an error, the entries that were already stored remain.
    ///
    /// # Errors
    ///
    /// If the broker cannot store a part of the snapshot.
    pub async fn run(&self, snapshot: Snapshot) -> anyhow::Result<()> {
        self.counts.lock().omitted.clone_from(&snapshot.omitted);
        // Retained messages are first, so that the imported subscriptions do not receive them.
        for batch in snapshot.retained.chunks(BATCH) {
            let stored = tokio::time::timeout(STORE_TIMEOUT, self.retain(batch)).await;
            stored.context("the store is unavailable")?.context("cannot store a retained message")?;
        }
        try_join_all(
            self.partitioning.partitions().map(|partition| self.import_partition(partition, &snapshot)),
        )
        .await?;
        Ok(())
    }

    async fn retain(&self, batch: &[Arc<Message>]) -> anyhow::Result<()> {
        let (mut cache, mut pending) = (RouteCache::new(Publisher::Other), Vec::new());
        self.router.catch_up_retained().await;
        for message in batch.iter().filter(|message| self.accepts(message)) {
            if self.router.find_retained(&message.topic).is_some() {
                self.omit("retained messages whose topic already has one");
                continue;
            }
            while let Some(back_pressure) =
                self.router.back_pressure(message.qos, true, || Some(message.topic.clone()), &mut cache)
            {
                back_pressure.await;
            }
            pending.push((message, self.router.publish_internal(message, None, &mut cache)));
        }
        for (_, outcome) in &mut pending {
            outcome.await??;
        }
        self.router.catch_up_retained().await;
        for (message, _) in pending {
            match self.router.find_retained(&message.topic) {
                Some(_) => self.counts.lock().retained += 1,
                None => self.omit("retained messages that exceed limits.retainedBytes"),
            }
        }
        Ok(())
    }

    /// Counts an oversized message as omitted.
    fn accepts(&self, message: &Message) -> bool {
        let fits = message.bytes() as u64 <= u64::from(self.config.maximum_packet_bytes());
        if !fits {
            self.omit("messages that exceed limits.maximumPacketBytes");
        }
        fits
    }

    fn omit(&self, description: &'static str) {
        *self.counts.lock().omitted.entry(description).or_default() += 1;
    }
}
