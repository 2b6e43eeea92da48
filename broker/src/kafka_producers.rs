//! Reports which Kafka producers a config selects.

use tidemill_contract::admin::KafkaProducerStatus;
use tidemill_contract::config::{Config, Kafka, KafkaProducer};

/// The producer of the store, and of each bridge that writes to Kafka.
#[must_use]
pub fn list(config: &Config) -> Vec<KafkaProducerStatus> {
    let own = config.kafka.as_ref();
    let of_bridges = config.bridges.iter().filter(|bridge| !bridge.out.is_empty()).filter_map(|bridge| {
        let kafka = bridge.connection(own)?;
        let reason = if bridge.exactly_once.is_some() {
            Some("exactlyOnce needs transactions, which the native producer does not support".to_owned())
        } else {
            fallback(&kafka)
        };
        Some(status(Some(bridge.name.clone()), kafka.producer, reason))
    });
    own.map(|kafka| status(None, kafka.producer, fallback(kafka))).into_iter().chain(of_bridges).collect()
}

fn status(bridge: Option<String>, configured: KafkaProducer, reason: Option<String>) -> KafkaProducerStatus {
    let fallback_reason = reason.filter(|_| configured == KafkaProducer::Native);
    let producer = if fallback_reason.is_some() { KafkaProducer::Librdkafka } else { configured };
    KafkaProducerStatus { bridge, producer: producer.name().to_owned(), fallback_reason }
}

#[cfg(feature = "kafka")]
fn fallback(kafka: &Kafka) -> Option<String> {
    tidemill_kafka::ClientSettings::new(kafka, None).producer_fallback()
}

/// This build rejects every config that uses Kafka.
#[cfg(not(feature = "kafka"))]
fn fallback(_: &Kafka) -> Option<String> {
    None
}
