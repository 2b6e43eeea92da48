//! Delays the publishes of a client at the configured rates or the memory limit, and reports the cause of each delay.

use super::Connection;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::time::Duration;
use tidemill_core::packet::PublishPacket;
use tidemill_core::session::pace::Pace;
use tidemill_metrics::shortened;
use tidemill_runtime::clock::unix_ms;

/// The rates above the watermark. They are not 0, because acknowledgements that free memory stand behind publishes.
const SCARCE_MESSAGES: u32 = 100;
const SCARCE_BYTES: u32 = 128 * 1024;
/// The cause of a delay is updated at most this often.
const REPORT_EVERY_US: u64 = 1_000_000;

impl Connection {
    /// Whether any rate limit applies.
    pub(super) fn is_paced(&self) -> bool {
        let limits = &self.settings.limits;
        limits.publishes_per_second.or(limits.publish_bytes_per_second).is_some()
            || self.services.is_short_of_memory()
            || self.rare.seat.is_some()
    }

    /// Counts a PUBLISH as read, or returns what it has to wait for.
    pub(super) fn pace_back_pressure(
        &mut self,
        publish: &PublishPacket,
        now_us: u64,
    ) -> Option<BoxFuture<'static, ()>> {
        if !self.is_paced() {
            return None;
        }
        if self
            .rare
            .get_mut()
            .and_then(|rare| rare.seat.as_mut())
            .is_some_and(|seat| std::mem::take(&mut seat.has_paid))
        {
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
        let (for_count, for_size) = (Pace::cost_ns(1, messages), Pace::cost_ns(size, bytes));
        let Some(wait_us) = self.pace.pass(for_count.max(for_size), now_us) else {
            let seat = self.rare.get_mut()?.seat.as_mut()?;
            let (quota, back_pressure) = seat.account.publish([1, size as u64], now_us)?;
            seat.has_paid = self.mailbox.closing().is_none();
            self.report_delay("tenant", &format!("quotas.{quota} of the tenant"), now_us);
            return Some(back_pressure);
        };
        let key = match limit {
            "memory" => "limits.memoryBytes",
            _ if for_count >= for_size => "limits.publishesPerSecond",
            _ => "limits.publishBytesPerSecond",
        };
        self.report_delay(limit, key, now_us);
        Some(tokio::time::sleep(Duration::from_micros(wait_us)).boxed())
    }

    /// Reports the subscriber that pauses the topic of `publish`. Returns whether there is one.
    #[cold]
    pub(super) fn report_pause(&mut self, publish: &PublishPacket, now_us: u64) -> bool {
        let topic = self.inbound.resolve_topic(publish).ok().filter(|_| publish.packet_id.is_some());
        let Some(name) = topic.and_then(|topic| self.services.router.flow().subscriber(&topic)) else {
            return false;
        };
        self.report_delay("subscriber", &format!("the backlog of the subscriber {:?}", &*name), now_us);
        true
    }

    fn report_delay(&mut self, limit: &str, cause: &str, now_us: u64) {
        let metrics = self.services.metrics.access();
        metrics.delayed.with_label_values(&[limit]).inc();
        if now_us < self.rare.report_delay_from_us {
            return;
        }
        self.rare.to_mut().report_delay_from_us = now_us + REPORT_EVERY_US;
        if self.mailbox.throttled_by(unix_ms()).as_deref() != Some(cause)
            && let Some(left_out) = metrics.take_line("throttled")
        {
            let client_id = shortened(&self.registered.request.client_id);
            tracing::info!(client_id, cause, left_out, "publisher is throttled");
        }
        self.mailbox.set_throttled(unix_ms(), cause.to_owned());
    }
}
