//! Inspects and creates the topics of a bridge.

use crate::blocking::{self, Blocking};
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_contract::bridges::CreateTopics;
use tidemill_contract::topics::{ObservedTopic, Topic, TopicId};
use tidemill_kafka::{Admin, ClientSettings, DescribeError, FailureLog};
use tidemill_mapping::KafkaRecord;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Kafka closes the connection after a request above 100 MiB.
const BATCH_BYTES_MAX: usize = 99 << 20;

/// An admin client for the target of a bridge.
pub struct Target {
    admin: Blocking<Admin>,
    address: String,
}

/// The properties of a topic on which its clients depend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub partitions: u16,
    id: Option<TopicId>,
    /// `None` if Kafka does not return the topic configuration.
    rules: Option<Rules>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rules {
    batch_bytes_max: usize,
    is_compacted: bool,
}

/// Why a topic cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TargetError {
    #[error("cannot connect to Kafka at {address}: {reason}")]
    Unreachable { address: String, reason: String },
    #[error("Kafka topic {0} does not exist; create it, or set createTopics")]
    Missing(String),
    #[error("the Kafka user is not authorized: it needs Describe and Write on topic {0}")]
    Forbidden(String),
    #[error("{0}")]
    Unusable(String),
}

impl TargetError {
    /// The same error for a topic that the bridge reads.
    #[must_use]
    pub fn for_reading(self) -> Self {
        let Self::Forbidden(topic) = self else { return self };
        Self::Unusable(format!("the Kafka user is not authorized: it needs Read on topic {topic}"))
    }
}

impl Target {
    /// Starts the client. Kafka need not be available.
    ///
    /// # Errors
    ///
    /// If a credential file or a client property is invalid.
    pub async fn connect(settings: &ClientSettings) -> Result<Self, TargetError> {
        settings
            .check_further()
            .map_err(|reason| TargetError::Unusable(format!("kafka.client: {reason}")))?;
        let address = settings.bootstrap_servers.clone();
        let settings = ClientSettings { failures: FailureLog::Caller, ..settings.clone() };
        let connect = move || Admin::connect(&settings, "bridge-admin", REQUEST_TIMEOUT);
        match blocking::run(connect).await {
            Ok(admin) => Ok(Self { admin: Blocking::new(admin), address }),
            Err(error) => Err(TargetError::Unreachable { address, reason: error.to_string() }),
        }
    }

    /// Describes a topic, and changes nothing.
    ///
    /// # Errors
    ///
    /// See [`TargetError`].
    pub async fn describe(&self, topic: &str) -> Result<Layout, TargetError> {
        match self.admin.describe_external(topic).await {
            Ok(Some(observed)) => Layout::new(topic, observed),
            Ok(None) => Err(TargetError::Missing(topic.to_owned())),
            Err(DescribeError::Forbidden { .. }) => Err(TargetError::Forbidden(topic.to_owned())),
            Err(error @ DescribeError::Unsupported) => Err(TargetError::Unusable(error.to_string())),
            Err(DescribeError::Request(error)) => {
                let reason = self.admin.connection_error().unwrap_or_else(|| error.to_string());
                Err(TargetError::Unreachable { address: self.address.clone(), reason })
            }
        }
    }

    pub(crate) async fn describe_or_create(
        &self,
        name: &str,
        create: Option<CreateTopics>,
    ) -> Result<Layout, TargetError> {
        let described = self.describe(name).await;
        let (Err(TargetError::Missing(_)), Some(create)) = (&described, create) else { return described };
        let topics = [Topic {
            name: name.to_owned(),
            partitions: create.partitions.into(),
            // -1 selects the default of the Kafka cluster.
            replication_factor: create.replication_factor.map_or(-1, i32::from),
            settings: BTreeMap::new(),
            preferences: BTreeMap::new(),
            minimums: &[],
        }];
        self.admin.create(&topics).await.map_err(|error| {
            TargetError::Unusable(
                error.to_string().replace("kafka.replicationFactor", "createTopics.replicationFactor"),
            )
        })?;
        // The next request reports a failure.
        drop(self.admin.wait_for_leaders(&topics, REQUEST_TIMEOUT).await);
        self.describe(name).await
    }
}

impl Layout {
    fn new(topic: &str, observed: ObservedTopic) -> Result<Self, TargetError> {
        let ObservedTopic { id, partitions, settings, .. } = observed;
        let partitions =
            u16::try_from(partitions).ok().filter(|count| (1..=32_767).contains(count)).ok_or_else(|| {
                TargetError::Unusable(format!(
                    "Kafka topic {topic} has {partitions} partitions; a bridge supports 1 to 32767"
                ))
            })?;
        let is_compacted = settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let bytes = settings.get("max.message.bytes").and_then(|bytes| bytes.parse().ok());
        Ok(Self {
            partitions,
            id,
            rules: bytes.map(|batch_bytes_max| Rules { batch_bytes_max, is_compacted }),
        })
    }

    pub(crate) fn id(&self) -> Option<&str> {
        self.id.as_ref().map(|id| id.0.as_str())
    }

    /// Keeps the known configuration if one request for it has failed.
    pub(crate) fn complete(&mut self, previous: &Self) {
        self.rules = self.rules.or(previous.rules.filter(|_| previous.id == self.id));
    }

    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.rules.map_or(BATCH_BYTES_MAX, |rules| rules.batch_bytes_max.min(BATCH_BYTES_MAX))
    }

    /// Why Kafka would reject `record`, which has `bytes`. Each rejection by Kafka itself requires a new producer.
    #[must_use]
    pub fn rejection(&self, record: &KafkaRecord, bytes: usize) -> Option<String> {
        let limit = self.batch_bytes_max();
        if bytes > limit {
            return Some(format!("the record has {bytes} bytes, but max.message.bytes is {limit}"));
        }
        let needs_key = self.rules.is_some_and(|rules| rules.is_compacted);
        (needs_key && record.key.is_none()).then(|| "a compacted topic requires a key".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_topic_configuration_limits_the_record_size() {
        let layout = |settings| {
            Layout::new("t", ObservedTopic { partitions: 1, settings, ..ObservedTopic::default() }).unwrap()
        };
        let mut unknown = layout(BTreeMap::new());
        assert_eq!(unknown.batch_bytes_max(), BATCH_BYTES_MAX);

        unknown.complete(&layout([("max.message.bytes".into(), "2000".into())].into()));
        assert_eq!(unknown.batch_bytes_max(), 2_000);
    }
}
