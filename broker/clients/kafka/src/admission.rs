//! Checks whether a client can connect and authenticate, and reports the cause of a failure.

use crate::consumer::start;
use crate::security::Credentials;
use crate::settings::{ClientSettings, FailureLog};
use crate::{Security, serve};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use std::time::{Duration, Instant};

/// How long connecting may take: a client tries all bootstrap servers in turn.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The interval for checking the client's connection error while Kafka does not respond.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Kafka did not let a client in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct NotAdmitted {
    /// In the words of the client library, with what to look at.
    pub reason: String,
}

impl ClientSettings {
    /// Connects once. `topic` need not exist. Blocks until Kafka answers or refuses, at most about 10 s.
    ///
    /// # Errors
    ///
    /// [`NotAdmitted`] with the cause.
    pub fn check_admission(&self, topic: &str) -> Result<(), NotAdmitted> {
        let caller = Self { failures: FailureLog::Caller, ..self.clone() };
        let context = caller.context();
        let client = start(caller.config("check"), context.clone()).map_err(|error| {
            // Without a prefix, because it names the key of the config.
            let reason =
                if let KafkaError::ClientCreation(reason) = error { reason } else { error.to_string() };
            NotAdmitted { reason }
        })?;
        let deadline = Instant::now() + CONNECT_MAX;
        loop {
            let error = match client.client().fetch_metadata(Some(topic), POLL_INTERVAL) {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            serve(&client);
            if context.is_refused() || Instant::now() > deadline {
                let silence = || {
                    format!("{error}; check whether this port requires TLS or SASL (kafka.tls, kafka.sasl)")
                };
                let reason = context.connect_failure().unwrap_or_else(silence);
                return Err(NotAdmitted { reason });
            }
        }
    }

    /// Reads the credential files. Returns their content if it has changed. With `topic`, it first checks that Kafka
    /// accepts the new credentials. Blocks.
    ///
    /// # Errors
    ///
    /// Why the files cannot be used.
    pub fn changed_credentials(&self, topic: Option<&str>) -> Result<Option<Credentials>, String> {
        let changed = self.security.read_changes().map_err(|error| error.to_string())?;
        if let Some((credentials, topic)) = changed.clone().zip(topic) {
            self.with_credentials(credentials).check_admission(topic).map_err(|error| error.to_string())?;
        }
        Ok(changed)
    }

    /// The same settings with another default for `socket.timeout.ms`.
    #[must_use]
    pub fn with_socket_timeout(mut self, timeout: Duration) -> Self {
        self.further.entry("socket.timeout.ms".to_owned()).or_insert(timeout.as_millis().to_string());
        self
    }

    /// The same settings with another default for `batch.size`.
    #[must_use]
    pub fn with_batch_bytes(mut self, bytes: usize) -> Self {
        self.further.entry("batch.size".to_owned()).or_insert(bytes.to_string());
        self
    }

    /// The same settings with other credentials.
    #[must_use]
    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        Self { security: Security::with(credentials), ..self.clone() }
    }
}
