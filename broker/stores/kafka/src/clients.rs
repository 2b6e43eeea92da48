//! The Kafka clients that all logs of a store share.

use super::KafkaSettings;
use super::leaders::Leaders;
use super::metrics::KafkaMetrics;
use super::topic_ids::{IdError, TopicIds};
use parking_lot::RwLock;
use rdkafka::error::KafkaResult;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::topics::TopicId;
use tidemill_kafka::{Admin, Consumer, serve, watermark_probe};

/// Bound of one request that deletes records.
const REQUEST_MAX: Duration = Duration::from_secs(5);

pub(super) struct SharedClients {
    settings: Arc<KafkaSettings>,
    present: RwLock<Clients>,
    ids: TopicIds,
    pub(super) log_leaders: Arc<Leaders>,
    metrics: KafkaMetrics,
}

struct Clients {
    /// Is asked for high watermarks.
    probe: Arc<Consumer>,
    admin: Arc<Admin>,
}

impl SharedClients {
    pub(super) fn connect(settings: Arc<KafkaSettings>) -> KafkaResult<Self> {
        let present = RwLock::new(Clients::connect(&settings)?);
        Ok(Self {
            settings,
            present,
            ids: TopicIds::default(),
            log_leaders: Arc::default(),
            metrics: KafkaMetrics::new(),
        })
    }

    pub(super) fn metrics(&self) -> &KafkaMetrics {
        &self.metrics
    }

    pub(super) fn probe(&self) -> Arc<Consumer> {
        let probe = Arc::clone(&self.present.read().probe);
        serve(&probe);
        probe
    }

    pub(super) fn admin(&self) -> Arc<Admin> {
        Arc::clone(&self.present.read().admin)
    }

    /// As [`TopicIds::identity`].
    pub(super) fn identity(&self) -> Option<String> {
        self.ids.identity()
    }

    /// As [`TopicIds::confirm`].
    pub(super) async fn confirm_topics(&self) -> Result<Option<TopicId>, IdError> {
        self.ids.confirm(&self.admin(), &self.settings.topics).await
    }

    /// Replaces the clients. Requests under way end with the former ones. Can block for some milliseconds.
    pub(super) fn renew(&self) -> KafkaResult<()> {
        let clients = Clients::connect(&self.settings)?;
        let former = std::mem::replace(&mut *self.present.write(), clients);
        drop(former);
        Ok(())
    }
}

impl Clients {
    fn connect(settings: &KafkaSettings) -> KafkaResult<Self> {
        let probe = watermark_probe(&settings.client, settings.message_bytes_max())?;
        let admin = Admin::connect(&settings.client, "admin", REQUEST_MAX)?;
        Ok(Self { probe, admin: Arc::new(admin) })
    }
}
