//! Creates topics, also under a policy that restricts their settings.

use super::{Admin, CreateError, is_about_settings, is_forbidden};
use crate::native::{self, TopicRefusal};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use std::collections::BTreeMap;
use std::slice::from_ref;
use tidemill_contract::topics::Topic;

impl Admin {
    /// Creates `topics`. An existing topic counts as created. Rejected preferences are omitted. So are rejected settings
    /// whose default is usually correct, and the caller must compare their effective values.
    ///
    /// # Errors
    ///
    /// [`CreateError`] as described there.
    pub async fn create(&self, topics: &[Topic]) -> Result<(), CreateError> {
        let mut reduced = Vec::new();
        for refusal in self.create_all(topics, false).await? {
            match topics.iter().find(|wanted| wanted.name == refusal.topic) {
                Some(wanted) if is_about_settings(refusal.code) => {
                    let required = self.with_accepted_settings(wanted).await?;
                    reduced.push(self.with_accepted_preferences(&required).await?);
                }
                Some(_) | None => return Err(explain(refusal, &[])),
            }
        }
        if reduced.is_empty() {
            return Ok(());
        }
        let refusal = self.create_all(&reduced, false).await?.into_iter().next();
        refusal.map_or(Ok(()), |refusal| Err(explain(refusal, &[])))
    }

    /// Returns `topic` with as many required settings as Kafka accepts. Nothing is created.
    pub(crate) async fn with_accepted_settings(&self, topic: &Topic) -> Result<Topic, CreateError> {
        let mut candidate = Topic { preferences: BTreeMap::new(), ..topic.clone() };
        let mut last = None;
        // A policy can forbid one setting and require another, so each combination is tried.
        for settings in reductions(&topic.settings) {
            candidate.settings = settings;
            match self.validate(&candidate).await? {
                None => return Ok(Topic { settings: candidate.settings, ..topic.clone() }),
                Some(refusal) if is_about_settings(refusal.code) => last = Some(refusal),
                Some(refusal) => return Err(explain(refusal, &[])),
            }
        }
        let refusal = last.expect("there is at least one reduction");
        Err(explain(refusal, &self.rejected_settings(candidate).await?))
    }

    /// The settings that Kafka rejects individually. Empty if it also rejects the topic without settings.
    async fn rejected_settings(&self, mut topic: Topic) -> KafkaResult<Vec<String>> {
        let settings = std::mem::take(&mut topic.settings);
        let mut rejected = Vec::new();
        if self.validate(&topic).await?.is_none() {
            for (key, value) in settings {
                topic.settings = [(key, value.clone())].into();
                rejected.extend(self.validate(&topic).await?.map(|_| format!("{key}={value}")));
            }
        }
        Ok(rejected)
    }

    pub(super) async fn validate(&self, topic: &Topic) -> KafkaResult<Option<TopicRefusal>> {
        Ok(self.create_all(from_ref(topic), true).await?.pop())
    }

    /// Returns the topics that Kafka rejected.
    async fn create_all(&self, topics: &[Topic], validate_only: bool) -> KafkaResult<Vec<TopicRefusal>> {
        let topics = topics.to_vec();
        let mut refusals = self
            .block(move |client, limit| native::create_topics(client, &topics, validate_only, limit))
            .await?;
        refusals.retain(|refusal| refusal.code != RDKafkaErrorCode::TopicAlreadyExists);
        Ok(refusals)
    }
}

/// `settings` without each combination of those whose default is usually correct, the most complete first. At most 16.
fn reductions(settings: &BTreeMap<&'static str, String>) -> Vec<BTreeMap<&'static str, String>> {
    let mut all = vec![settings.clone()];
    for (key, value) in settings.iter().rev() {
        if matches!(
            (*key, value.as_str()),
            ("min.insync.replicas" | "unclean.leader.election.enable" | "retention.bytes", _)
                | ("cleanup.policy", "delete")
        ) {
            for mut reduced in all.clone() {
                reduced.remove(key);
                all.push(reduced);
            }
        }
    }
    all.sort_by_key(|settings| std::cmp::Reverse(settings.len()));
    all
}

fn explain(refusal: TopicRefusal, settings: &[String]) -> CreateError {
    let TopicRefusal { topic, code, reason } = refusal;
    let reason = if is_forbidden(code) {
        "the Kafka user needs Create on the topic".to_owned()
    } else if code == RDKafkaErrorCode::InvalidReplicationFactor {
        format!("Kafka has fewer brokers than kafka.replicationFactor, or rejects its value: {reason}")
    } else if !settings.is_empty() {
        format!(
            "Kafka rejects the required {}: {reason}; ask the Kafka administrator to allow it or to create the topic",
            settings.join(", ")
        )
    } else if is_about_settings(code) {
        format!(
            "{reason}; check the name, partition count and replication factor against Kafka's topic policy"
        )
    } else {
        reason
    };
    CreateError::Topic { topic, reason }
}
