//! Slows a publisher by not reading from it: for the rates of the config, and while the broker is short of memory.

use super::Connection;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::time::Duration;
use tidemill_core::packet::PublishPacket;
use tidemill_core::session::pace::Pace;

/// The rates above the watermark. They are not 0, because acknowledgements that free memory stand behind publishes.
const SCARCE_MESSAGES: u32 = 100;
const SCARCE_BYTES: u32 = 128 * 1024;

impl Connection {
    /// Whether any rate limit applies.
    pub(super) fn is_paced(&self) -> bool {
        let limits = &self.settings.limits;
        limits.publishes_per_second.or(limits.publish_bytes_per_second).is_some()
            || self.services.is_short_of_memory()
    }

    /// Counts a PUBLISH as read, or returns what it has to wait for.
    pub(super) fn pace_relief(
        &mut self,
        publish: &PublishPacket,
        now_us: u64,
    ) -> Option<BoxFuture<'static, ()>> {
        if !self.is_paced() {
            return None;
        }
        let limits = &self.settings.limits;
        let (mut messages, mut bytes, mut limit) =
            (limits.publishes_per_second, limits.publish_bytes_per_second, "rate");
        if self.services.is_short_of_memory() {
            let lower = |rate: Option<u32>, most| Some(rate.unwrap_or(most).min(most));
            (messages, bytes, limit) =
                (lower(messages, SCARCE_MESSAGES), lower(bytes, SCARCE_BYTES), "memory");
        }
        let properties = publish.properties.as_ref().map_or(0, |properties| properties.text_bytes());
        let size = publish.topic.len() + publish.payload.len() + properties;
        let wait_us = self.pace.pass(Pace::cost_ns(1, messages).max(Pace::cost_ns(size, bytes)), now_us)?;
        self.services.metrics.access().delayed.with_label_values(&[limit]).inc();
        Some(tokio::time::sleep(Duration::from_micros(wait_us)).boxed())
    }
}
