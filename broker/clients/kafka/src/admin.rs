//! Describes, creates, alters and deletes topics, and deletes their oldest records.

mod creation;
mod preferences;

use crate::context::Context;
use crate::native::{self, TopicDescription, TopicRefusal};
use crate::settings::ClientSettings;
use rdkafka::admin::{AdminClient, AdminOptions, ConfigSource, OwnedResourceSpecifier, ResourceSpecifier};
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::topics::{Alteration, ObservedTopic, TRANSACTION_STATE, Topic, TopicId};

/// The interval for checking whether a change is visible.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A Kafka broker that does not know a new topic yet returns no settings for it, and so does a denied request. The
/// request counts as denied after this time.
const SETTINGS_WAIT: Duration = Duration::from_secs(2);

/// A client for administration. Dropping it can block for some milliseconds.
pub struct Admin {
    client: Arc<AdminClient<Context>>,
    request_max: Duration,
}

/// Topics cannot be looked at.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    /// Kafka did not answer, or refused the whole request. Trying again can succeed.
    #[error(transparent)]
    Request(#[from] KafkaError),
    /// Whoever administers Kafka has to allow it.
    #[error(
        "the Kafka user is not authorized to inspect the topics: it needs {operation} on {resource} (see \
         docs/stores/kafka.md)"
    )]
    Forbidden {
        /// As ACLs call it.
        operation: &'static str,
        /// Kind and name.
        resource: String,
    },
    /// This Kafka cannot be the store of a cluster.
    #[error(
        "this Kafka cluster does not support DescribeConfigs, so the retention of its topics cannot be verified; \
         use another service as the store (see docs/stores/kafka.md#managed-services)"
    )]
    Unsupported,
}

/// Topics were not created or altered. What was done before stays, and trying again is safe.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// Kafka did not answer, or refused the whole request.
    #[error("cannot create or alter Kafka topics: {0}")]
    Request(#[from] KafkaError),
    /// Kafka refused one topic.
    #[error("cannot create Kafka topic {topic}: {reason}")]
    Topic { topic: String, reason: String },
    /// Kafka refused to alter one topic.
    #[error("cannot alter the settings of Kafka topic {topic}: {reason}")]
    Alteration { topic: String, reason: String },
}

/// A topic was not deleted. Trying again is safe.
#[derive(Debug, thiserror::Error)]
#[error("cannot delete Kafka topic {topic}: {reason}")]
pub struct DeleteError {
    pub topic: String,
    pub reason: String,
}

/// Kafka does not delete records.
#[derive(Debug, thiserror::Error)]
pub enum TrimError {
    /// An administrator has to add the ACL.
    #[error("the Kafka user is not authorized: it needs Delete on topic {topic} (see docs/stores/kafka.md)")]
    Forbidden { topic: String },
    /// This Kafka cannot store a cluster's log.
    #[error("this Kafka cluster does not support DeleteRecords")]
    Unsupported,
    /// Trying again can succeed.
    #[error("DeleteRecords failed: {0}")]
    Request(#[source] KafkaError),
}

impl Admin {
    /// Starts the client. Each of its requests takes at most `request_max`.
    ///
    /// # Errors
    ///
    /// If librdkafka cannot start it. Whether Kafka answers shows at the first request.
    pub fn connect(settings: &ClientSettings, role: &str, request_max: Duration) -> KafkaResult<Self> {
        let mut config = settings.config(role);
        config
            // A connection that did not answer in time is not used for the next request.
            .set("socket.timeout.ms", request_max.as_millis().to_string())
            .set("enabled_events", native::SERVED_EVENTS.to_string());
        let client = config.create(settings.context())?;
        Ok(Self { client, request_max })
    }

    /// Those of the topics `names` that exist, as Kafka has them.
    ///
    /// # Errors
    ///
    /// [`DescribeError`] as described there.
    pub async fn describe(&self, names: &[String]) -> Result<BTreeMap<String, ObservedTopic>, DescribeError> {
        let deadline = Instant::now() + SETTINGS_WAIT;
        loop {
            let mut observed = self.layouts(names).await?;
            match self.add_settings(&mut observed).await {
                Err(DescribeError::Forbidden { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                added => return added.map(|()| observed),
            }
        }
    }

    /// Describes a topic that belongs to a user. Its settings are empty if Kafka does not return them.
    ///
    /// # Errors
    ///
    /// [`DescribeError`] as described there.
    pub async fn describe_external(&self, name: &str) -> Result<Option<ObservedTopic>, DescribeError> {
        let mut observed = self.layouts(&[name.to_owned()]).await?;
        if let Err(error) = self.add_settings(&mut observed).await {
            tracing::debug!(topic = name, %error, "cannot read the topic configuration");
        }
        Ok(observed.remove(name))
    }

    /// The existing topics of `names` that the user may not write. Empty unless Kafka reports the permission for another
    /// one, because some services report no permissions.
    pub async fn unwritable(&self, names: Vec<String>) -> Vec<String> {
        let answers =
            self.block(move |client, limit| native::describe_topics(client, &names, true, limit)).await;
        let (writable, others): (Vec<_>, Vec<_>) =
            answers.into_iter().flatten().flatten().partition(|topic| topic.is_writable);
        others.into_iter().filter(|_| !writable.is_empty()).map(|topic| topic.name).collect()
    }

    /// The topics of `names` with a partition that has no leader or too few in-sync replicas.
    pub async fn unavailable(&self, names: Vec<String>) -> Vec<String> {
        let answers =
            self.block(move |client, limit| native::describe_topics(client, &names, false, limit)).await;
        let mut unavailable = Vec::new();
        for TopicDescription { name, partitions, .. } in answers.into_iter().flatten().flatten() {
            let incomplete = partitions.iter().filter(|it| !it.has_leader || it.in_sync < it.replicas);
            let Some(fewest) = incomplete.map(|it| if it.has_leader { it.in_sync } else { 0 }).min() else {
                continue;
            };
            let observed = self.describe_external(&name).await.ok().flatten();
            let required = observed.and_then(|topic| topic.settings.get("min.insync.replicas")?.parse().ok());
            if fewest < required.unwrap_or(1) {
                unavailable.push(name);
            }
        }
        unavailable
    }

    /// The last reason why the client could not connect.
    #[must_use]
    pub fn connection_error(&self) -> Option<String> {
        self.served().inner().context().connect_failure()
    }

    async fn layouts(&self, names: &[String]) -> Result<BTreeMap<String, ObservedTopic>, DescribeError> {
        let described = self.existing(names).await?.into_iter().map(|topic| {
            let replicas = topic.partitions.iter().map(|partition| partition.replicas);
            let observed = ObservedTopic {
                id: topic.id,
                partitions: topic.partitions.len(),
                replication_factor: replicas.min().unwrap_or_default(),
                ..ObservedTopic::default()
            };
            (topic.name, observed)
        });
        Ok(described.collect())
    }

    /// The ids of those of the topics `names` that exist. A topic that is missing in the answer does not exist; `None`
    /// means that this Kafka gives its topics no ids.
    ///
    /// # Errors
    ///
    /// [`DescribeError`] as described there. It does not mean that a topic is missing.
    pub async fn topic_ids(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, Option<TopicId>>, DescribeError> {
        Ok(self.existing(names).await?.into_iter().map(|topic| (topic.name, topic.id)).collect())
    }

    async fn existing(&self, names: &[String]) -> Result<Vec<TopicDescription>, DescribeError> {
        let names = names.to_vec();
        let answers =
            self.block(move |client, limit| native::describe_topics(client, &names, false, limit)).await?;
        let mut existing = Vec::new();
        for answer in answers {
            match answer {
                Ok(topic) => existing.push(topic),
                Err(refusal) if refusal.code == RDKafkaErrorCode::UnknownTopicOrPartition => {}
                Err(refusal) => return Err(describe_error("Describe", &refusal.topic, refusal.code)),
            }
        }
        Ok(existing)
    }

    async fn add_settings(
        &self,
        observed: &mut BTreeMap<String, ObservedTopic>,
    ) -> Result<(), DescribeError> {
        if observed.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = observed.keys().cloned().collect();
        let asked: Vec<_> = names.iter().map(|name| ResourceSpecifier::Topic(name)).collect();
        let described = self.served().describe_configs(&asked, &self.options()).await;
        if described.as_ref().is_err_and(is_unsupported) {
            return Err(DescribeError::Unsupported);
        }
        for resource in described? {
            // The error does not say which of them it is about.
            let resource =
                resource.map_err(|code| describe_error("DescribeConfigs", &names.join(" or "), code))?;
            if let OwnedResourceSpecifier::Topic(name) = &resource.specifier
                && let Some(topic) = observed.get_mut(name)
            {
                // A refusal for one topic comes as a topic without settings. Whoever runs Kafka vouches for its own topic.
                if resource.entries.is_empty() && name != TRANSACTION_STATE {
                    let refused = RDKafkaErrorCode::TopicAuthorizationFailed;
                    return Err(describe_error("DescribeConfigs", name, refused));
                }
                for entry in resource.entries {
                    if entry.source == ConfigSource::DynamicTopic {
                        topic.own_settings.insert(entry.name.clone());
                    }
                    topic.settings.extend(entry.value.map(|value| (entry.name, value)));
                }
            }
        }
        Ok(())
    }

    /// Changes the settings that `alterations` name, and no others.
    ///
    /// # Errors
    ///
    /// [`CreateError`] as described there.
    pub async fn alter(&self, alterations: &[Alteration]) -> Result<(), CreateError> {
        if alterations.is_empty() {
            return Ok(());
        }
        if let Some(refusal) = self.alter_all(alterations).await?.into_iter().next() {
            return Err(CreateError::Alteration { topic: refusal.topic, reason: refusal.reason });
        }
        self.wait_until_shown(alterations).await;
        Ok(())
    }

    /// Returns the topics that Kafka rejected.
    async fn alter_all(&self, alterations: &[Alteration]) -> KafkaResult<Vec<TopicRefusal>> {
        let wanted = alterations.to_vec();
        let unsupported = |alteration: &Alteration| TopicRefusal {
            topic: alteration.topic.clone(),
            code: RDKafkaErrorCode::UnsupportedFeature,
            reason: "this Kafka cluster does not support IncrementalAlterConfigs".to_owned(),
        };
        match self.block(move |client, limit| native::alter_topics(client, &wanted, limit)).await {
            Err(error) if is_unsupported(&error) => Ok(alterations.iter().map(unsupported).collect()),
            result => result,
        }
    }

    /// Kafka responds before all its brokers have the change, and a broker that starts now would reject the old values.
    async fn wait_until_shown(&self, alterations: &[Alteration]) {
        let deadline = Instant::now() + self.request_max;
        while self.shows(alterations).await.is_ok_and(|shown| !shown) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn shows(&self, alterations: &[Alteration]) -> Result<bool, DescribeError> {
        let names: Vec<_> = alterations.iter().map(|alteration| alteration.topic.clone()).collect();
        let observed = self.describe(&names).await?;
        Ok(alterations.iter().all(|Alteration { topic, settings, .. }| {
            let found = observed.get(topic);
            found.is_some_and(|found| {
                settings.iter().all(|(key, value)| found.settings.get(*key) == Some(value))
            })
        }))
    }

    /// Deletes `topic`, if it exists.
    ///
    /// # Errors
    ///
    /// [`DeleteError`], also if Kafka does not answer.
    pub async fn delete(&self, topic: &str) -> Result<(), DeleteError> {
        let answers = self.served().delete_topics(&[topic], &self.options()).await;
        let reason = match answers.map(|answers| answers.into_iter().find_map(Result::err)) {
            Ok(None | Some((_, RDKafkaErrorCode::UnknownTopicOrPartition))) => return Ok(()),
            Ok(Some((_, code))) if is_forbidden(code) => {
                "the Kafka user needs Delete on the topic".to_owned()
            }
            Ok(Some((_, code))) => code.to_string(),
            Err(error) => error.to_string(),
        };
        Err(DeleteError { topic: topic.to_owned(), reason })
    }

    /// Deletes the records of `partition` below `offset`.
    ///
    /// # Errors
    ///
    /// The error that Kafka returns, also if it does not answer.
    pub async fn delete_records(&self, topic: &str, partition: i32, offset: i64) -> KafkaResult<()> {
        let mut offsets = TopicPartitionList::with_capacity(1);
        offsets.add_partition_offset(topic, partition, Offset::Offset(offset))?;
        let deleted = self.served().delete_records(&offsets, &self.options()).await?;
        deleted.elements().iter().try_for_each(TopicPartitionListElem::error)
    }

    /// Checks that records of `topic` can be deleted. It deletes those below offset 0, which are none.
    ///
    /// # Errors
    ///
    /// [`TrimError`] as described there.
    pub async fn check_trim(&self, topic: &str) -> Result<(), TrimError> {
        let Err(error) = self.delete_records(topic, 0, 0).await else { return Ok(()) };
        Err(match error.rdkafka_error_code().or(admin_code(&error)) {
            Some(code) if is_forbidden(code) => TrimError::Forbidden { topic: topic.to_owned() },
            Some(_) if is_unsupported(&error) => TrimError::Unsupported,
            Some(_) | None => TrimError::Request(error),
        })
    }

    /// Waits until every partition of `topics` has a leader, at most for `limit`. Right after its creation a topic can
    /// still be unknown to the Kafka broker that is asked.
    ///
    /// # Errors
    ///
    /// [`DescribeError`] as described there.
    pub async fn wait_for_leaders(&self, topics: &[Topic], limit: Duration) -> Result<(), DescribeError> {
        let deadline = Instant::now() + limit;
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        while !self.have_leaders(&names).await? && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn have_leaders(&self, names: &[String]) -> Result<bool, DescribeError> {
        let existing = self.existing(names).await?;
        let mut partitions = existing.iter().flat_map(|topic| &topic.partitions);
        Ok(existing.len() == names.len() && partitions.all(|partition| partition.has_leader))
    }

    /// The client, after what it asked for and reported was seen to.
    fn served(&self) -> &AdminClient<Context> {
        native::serve(self.client.inner());
        &self.client
    }

    /// Does `work` on a thread that may block.
    async fn block<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Client<Context>, Duration) -> KafkaResult<T> + Send + 'static,
    ) -> KafkaResult<T> {
        let (client, request_max) = (Arc::clone(&self.client), self.request_max);
        let working = tokio::task::spawn_blocking(move || {
            client.inner().context().wait_for_token();
            native::serve(client.inner());
            work(client.inner(), request_max)
        });
        // The runtime is shutting down if nothing was done.
        working.await.unwrap_or(Err(KafkaError::Canceled))
    }

    fn options(&self) -> AdminOptions {
        AdminOptions::new().request_timeout(Some(self.request_max)).operation_timeout(Some(self.request_max))
    }
}

fn describe_error(operation: &'static str, topic: &str, code: RDKafkaErrorCode) -> DescribeError {
    match is_forbidden(code) {
        true => DescribeError::Forbidden { operation, resource: format!("topic {topic}") },
        false => DescribeError::Request(KafkaError::AdminOp(code)),
    }
}

/// `rdkafka_error_code` returns nothing for a failed admin request.
fn admin_code(error: &KafkaError) -> Option<RDKafkaErrorCode> {
    if let KafkaError::AdminOp(code) = error { Some(*code) } else { None }
}

pub(crate) fn is_unsupported(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code().or(admin_code(error));
    matches!(code, Some(RDKafkaErrorCode::UnsupportedFeature | RDKafkaErrorCode::UnsupportedVersion))
}

fn is_forbidden(code: RDKafkaErrorCode) -> bool {
    matches!(code, RDKafkaErrorCode::TopicAuthorizationFailed | RDKafkaErrorCode::ClusterAuthorizationFailed)
}

/// Whether Kafka, or a policy of whoever runs it, may accept the topic with other settings.
fn is_about_settings(code: RDKafkaErrorCode) -> bool {
    matches!(code, RDKafkaErrorCode::InvalidConfig | RDKafkaErrorCode::PolicyViolation)
}
