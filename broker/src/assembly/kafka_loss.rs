//! Reports the last data loss of Kafka in the status, the member lease and a metric, as a database store does.
//!
//! A broker without peers exits after a rollback, so the loss is also saved as JSON in the data directory.

use super::DataPath;
use prometheus::IntGauge;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidemill_admin::moment::rfc_3339;
use tidemill_cluster_api::Coordination;
use tidemill_contract::admin::store::{StoreLoss, StoreState, StoreStatus};
use tidemill_contract::config::Config;
use tidemill_runtime::clock::calendar_ms;
use tokio::sync::watch;

const FILE_NAME: &str = "last-loss";
/// Each partition group detects the same rollback. Detections within this time are one loss.
const SAME_LOSS_SECS: u64 = 60;

pub(super) struct KafkaLoss {
    pub(super) status: watch::Sender<StoreStatus>,
    time_secs: IntGauge,
    path: PathBuf,
    coordination: Arc<dyn Coordination>,
}

impl KafkaLoss {
    /// `None` if the config selects another store.
    pub(super) fn open(
        config: &Config,
        directory: &Path,
        data_path: &DataPath,
        coordination: &Arc<dyn Coordination>,
    ) -> Result<Option<Arc<Self>>, prometheus::Error> {
        if config.kafka.is_none() {
            return Ok(None);
        }
        let time_secs = IntGauge::new(
            "tidemill_store_last_loss_timestamp_seconds",
            "Unix time of the last loss of acknowledged data; 0 if there was none",
        )?;
        data_path.metrics.registry().register(Box::new(time_secs.clone()))?;
        let status = watch::Sender::new(StoreStatus {
            kind: "kafka".to_owned(),
            state: StoreState::Reached,
            reason: None,
            id: None,
            generation: None,
            version: None,
            replicas: None,
            warnings: Vec::new(),
            last_loss: None,
        });
        let loss = Self {
            status,
            time_secs,
            path: directory.join(FILE_NAME),
            coordination: Arc::clone(coordination),
        };
        let saved = std::fs::read(&loss.path).unwrap_or_default();
        if let Ok((secs, reason)) = serde_json::from_slice::<(u32, String)>(&saved) {
            loss.publish(secs.into(), &reason);
        }
        let loss = Arc::new(loss);
        let reporter = Arc::clone(&loss);
        data_path
            .registry
            .on_rollback(move || reporter.report("the message log reused the offsets of delivered records"));
        Ok(Some(loss))
    }

    pub(super) fn report(&self, reason: &str) {
        let secs = calendar_ms() / 1_000;
        if secs.abs_diff(self.time_secs.get().cast_unsigned()) < SAME_LOSS_SECS {
            return;
        }
        self.publish(secs, reason);
        if let Err(error) = std::fs::write(&self.path, json!([secs, reason]).to_string()) {
            tracing::warn!(path = %self.path.display(), %error, "cannot save the last data loss");
        }
    }

    fn publish(&self, secs: u64, reason: &str) {
        self.time_secs.set(secs.cast_signed());
        let member = self.coordination.view().borrow().own.id.to_string();
        let loss = StoreLoss { time: rfc_3339(secs * 1_000), member, reason: reason.to_owned() };
        self.status.send_modify(|status| status.last_loss = Some(loss));
        self.coordination.set_store_status(json!(*self.status.borrow()).to_string());
    }
}
