//! The settings of the native producer, and the choice between it and librdkafka.

use crate::{ClientSettings, SHARED_REQUEST_BYTES_MAX};
use std::time::Duration;
use tidemill_contract::config::{Compression, KafkaProducer};

/// Prefixes of the properties that only consumers use.
const CONSUMER_PROPERTIES: [&str; 4] = ["fetch.", "max.partition.fetch.bytes", "queued.", "consume."];

#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) compression: Compression,
    /// Before compression. A larger record is the only one of its batch.
    pub(super) batch_bytes: usize,
    /// The minimum time between two requests on a busy connection.
    pub(super) interval: Duration,
    /// How long a leader waits for its replicas.
    pub(super) request_timeout: Duration,
    pub(super) socket_timeout: Duration,
    pub(super) connect_timeout: Duration,
    /// Load balancers drop idle connections without closing them, so these are not used again.
    pub(super) idle_max: Duration,
}

impl Options {
    /// The error names a property that only librdkafka supports.
    pub(super) fn of(settings: &ClientSettings) -> Result<Self, String> {
        let mut options = Self {
            compression: settings.compression,
            batch_bytes: SHARED_REQUEST_BYTES_MAX,
            interval: settings.produce_interval,
            request_timeout: Duration::from_secs(8),
            socket_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(10),
            idle_max: Duration::from_secs(180),
        };
        for (name, value) in &settings.further {
            options
                .set(crate::settings::canonical_name(name), value)
                .ok_or_else(|| format!("the native producer does not support kafka.client.{name}"))?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        let time = || value.parse::<u32>().ok().map(|ms| Duration::from_millis(ms.into()));
        match name {
            "batch.size" => self.batch_bytes = value.parse().ok()?,
            "linger.ms" => self.interval = self.interval.max(time()?),
            "request.timeout.ms" => self.request_timeout = time()?,
            "socket.timeout.ms" => self.socket_timeout = time()?,
            "socket.connection.setup.timeout.ms" => self.connect_timeout = time()?,
            "connections.max.idle.ms" => {
                self.idle_max = if time()?.is_zero() { Duration::MAX } else { time()? }
            }
            _ if CONSUMER_PROPERTIES.iter().any(|prefix| name.starts_with(prefix)) => {}
            _ => return None,
        }
        Some(())
    }
}

impl ClientSettings {
    /// Why librdkafka is used although the native producer is selected.
    #[must_use]
    pub fn producer_fallback(&self) -> Option<String> {
        Options::of(self).err().filter(|_| self.producer == KafkaProducer::Native)
    }

    #[must_use]
    pub fn uses_native_producer(&self) -> bool {
        self.producer == KafkaProducer::Native && Options::of(self).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_producer_property_selects_librdkafka() {
        let mut settings = ClientSettings::plaintext("kafka:9092");
        for name in ["fetch.wait.max.ms", "topic.request.timeout.ms"] {
            settings.further.insert(name.to_owned(), "4000".to_owned());
        }
        assert!(settings.uses_native_producer());
        assert_eq!(Options::of(&settings).unwrap().request_timeout, Duration::from_secs(4));

        settings.further.insert("ssl.crl.location".to_owned(), "revoked.pem".to_owned());
        assert!(!settings.uses_native_producer());
        assert!(settings.producer_fallback().unwrap().ends_with("kafka.client.ssl.crl.location"));
    }
}
