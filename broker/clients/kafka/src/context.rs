//! Logs the events of librdkafka, and keeps the last connection error.

use crate::log_throttle::should_log;
use crate::rebootstrap::Rebootstrap;
use crate::security::Security;
use crate::settings::FailureLog;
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
    rebootstrap: Rebootstrap,
    reported: Arc<Mutex<Reported>>,
}

/// What a client reported. Clones of its context share it.
#[derive(Debug, Default)]
struct Reported {
    connect_failure: Option<ConnectFailure>,
}

/// Why there is no connection.
#[derive(Debug)]
struct ConnectFailure {
    is_refusal: bool,
    reason: String,
}

impl Context {
    pub(crate) fn new(failures: FailureLog, security: Security, bootstrap_servers: &str) -> Self {
        Self {
            failures,
            security,
            rebootstrap: Rebootstrap::new(bootstrap_servers),
            reported: Arc::default(),
        }
    }

    /// See [`Rebootstrap::run_if_needed`].
    pub(crate) fn rebootstrap_if_needed<C: ClientContext>(&self, client: &Client<C>) {
        self.rebootstrap.run_if_needed(client);
    }

    /// See [`Security::wait_for_token`].
    pub(crate) fn wait_for_token(&self) {
        self.security.wait_for_token();
    }

    /// Why the client could not connect, as far as it has reported that.
    pub(crate) fn connect_failure(&self) -> Option<String> {
        self.reported.lock().connect_failure.as_ref().map(|connect_failure| connect_failure.reason.clone())
    }

    /// The client is connected.
    pub(crate) fn clear_connect_failure(&self) {
        self.reported.lock().connect_failure = None;
    }

    /// Whether Kafka has answered, and refused the client.
    pub(crate) fn is_refused(&self) -> bool {
        self.reported
            .lock()
            .connect_failure
            .as_ref()
            .is_some_and(|connect_failure| connect_failure.is_refusal)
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
        let mut reported = self.reported.lock();
        if is_refusal
            || reported.connect_failure.as_ref().is_none_or(|connect_failure| !connect_failure.is_refusal)
        {
            reported.connect_failure =
                Some(ConnectFailure { is_refusal, reason: format!("{reason}{remedy}") });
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
        let is_logged = is_warning && facility != "CONFWARN" && self.failures == FailureLog::Clients;
        if is_logged && should_log(text) {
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
        } else if self.failures == FailureLog::Clients && should_log(reason) {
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
