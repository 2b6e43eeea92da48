//! Replaces the Kafka producer in a build without the feature `kafka`. Such a broker rejects Kafka bridges.

use crate::outlet::SizedRecord;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_store::AppendDone;

/// This type has no values, so its methods cannot be called.
pub(crate) enum TopicWriter {}

impl TopicWriter {
    pub(crate) fn write(&self, _: Partition, _: Arc<SizedRecord>, _: AppendDone) {
        match *self {}
    }

    pub(crate) fn failure_after(&self, _: Instant) -> Option<String> {
        match *self {}
    }

    pub(crate) async fn close(self, _: Duration) {
        match self {}
    }
}
