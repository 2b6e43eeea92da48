//! Passes what librdkafka reports to the program's log.

use crate::log_throttle::is_news;
use crate::security::Security;
use crate::settings::FailureLog;
use crate::sight::Sight;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::client::Client;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{DeliveryResult, ProducerContext};
use std::sync::Arc;

/// The context of a client that needs no delivery reports. Others pass on to it what they do not handle themselves.
#[derive(Debug, Clone)]
pub struct Context {
    failures: FailureLog,
    security: Security,
    sight: Sight,
    seen: Arc<Mutex<Seen>>,
}

/// What a client reported. Clones of its context share it.
#[derive(Debug, Default)]
struct Seen {
    obstacle: Option<Obstacle>,
}

/// Why there is no connection.
#[derive(Debug)]
struct Obstacle {
    is_refusal: bool,
    reason: String,
}

impl Context {
    pub(crate) fn new(failures: FailureLog, security: Security, bootstrap_servers: &str) -> Self {
        Self { failures, security, sight: Sight::new(bootstrap_servers), seen: Arc::default() }
    }

    /// Helps the client of this context find Kafka again. To be called at least once a second while it is needed.
    pub(crate) fn restore_sight<C: ClientContext>(&self, client: &Client<C>) {
        self.sight.restore(client);
    }

    /// See [`Security::wait_for_token`].
    pub(crate) fn wait_for_token(&self) {
        self.security.wait_for_token();
    }

    /// Why the client could not connect, as far as it has reported that.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.seen.lock().obstacle.as_ref().map(|obstacle| obstacle.reason.clone())
    }

    /// The client is connected.
    pub(crate) fn forget_obstacle(&self) {
        self.seen.lock().obstacle = None;
    }

    /// Whether Kafka has answered, and refused the client.
    pub(crate) fn is_refused(&self) -> bool {
        self.seen.lock().obstacle.as_ref().is_some_and(|obstacle| obstacle.is_refusal)
    }

    /// A refusal says more than the broken connection that follows it.
    fn note(&self, error: &KafkaError, reason: &str) {
        let remedy = match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SaslAuthenticationFailed) => {
                "; check kafka.sasl"
            }
            Some(RDKafkaErrorCode::SSL) => {
                "; check kafka.tls: the Kafka certificate must be signed by a trusted CA and must be \
                 valid for this hostname"
            }
            Some(RDKafkaErrorCode::BrokerTransportFailure | RDKafkaErrorCode::Resolve) => "",
            Some(_) | None => return,
        };
        let is_refusal = !remedy.is_empty();
        let mut seen = self.seen.lock();
        if is_refusal || seen.obstacle.as_ref().is_none_or(|obstacle| !obstacle.is_refusal) {
            seen.obstacle = Some(Obstacle { is_refusal, reason: format!("{reason}{remedy}") });
        }
    }
}

impl ClientContext for Context {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        let is_warning = match level {
            RDKafkaLogLevel::Emerg
            | RDKafkaLogLevel::Alert
            | RDKafkaLogLevel::Critical
            | RDKafkaLogLevel::Error
            | RDKafkaLogLevel::Warning => true,
            RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug => false,
        };
        // CONFWARN complains about settings that were chosen on purpose.
        let is_told = is_warning && facility != "CONFWARN" && self.failures == FailureLog::Clients;
        if is_told && is_news(text) {
            tracing::warn!(facility, text, "Kafka client event");
        } else {
            tracing::debug!(facility, text, "Kafka client event");
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.note(&error, reason);
        // Reaching the end of a partition is no failure; the reader learns of it from its queue. Nor is it one to have no
        // right on a consumer group: the client library looks for the one that it is named, and nobody joins it.
        let is_harmless = matches!(
            error.rdkafka_error_code(),
            Some(RDKafkaErrorCode::PartitionEOF | RDKafkaErrorCode::GroupAuthorizationFailed)
        );
        if is_harmless {
            tracing::trace!(reason, "Kafka client event");
        } else if self.failures == FailureLog::Clients && is_news(reason) {
            tracing::warn!(%error, reason, "Kafka client event");
        } else {
            tracing::debug!(%error, reason, "Kafka client event");
        }
    }
}

impl ConsumerContext for Context {}

impl ProducerContext for Context {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}
