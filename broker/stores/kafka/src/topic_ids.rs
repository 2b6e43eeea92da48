//! Tracks the topic IDs of the message log and the state. A recreated topic reuses the name and the offsets, but has a
//! different ID.

use std::sync::OnceLock;
use tidemill_contract::names::Topics;
use tidemill_contract::topics::TopicId;
use tidemill_kafka::{Admin, DescribeError};

/// The ids that Kafka told first, if it gives its topics any.
#[derive(Default)]
pub(super) struct TopicIds {
    log: OnceLock<TopicId>,
    state: OnceLock<TopicId>,
    retained: OnceLock<TopicId>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IdError {
    /// Nothing that the process knows of offsets is true any more.
    #[error(
        "{topic} was deleted and recreated; after a restart, partitions are rejected until an \
         administrator accepts the data loss"
    )]
    Replaced { topic: String },
    /// The versions of retained messages begin anew.
    #[error("{topic} was deleted and recreated; after a restart, its retained messages are lost")]
    RetainedReplaced { topic: String },
    #[error("{topic} does not exist")]
    Missing { topic: String },
    #[error(transparent)]
    Unknown(#[from] DescribeError),
}

impl TopicIds {
    /// The IDs of the log and the state, separated by a space.
    pub(super) fn identity(&self) -> Option<String> {
        Some(format!("{} {}", self.log.get()?, self.state.get()?))
    }

    /// Asks Kafka whether the topics are still the same. Returns the id of the log.
    pub(super) async fn confirm(&self, admin: &Admin, topics: &Topics) -> Result<Option<TopicId>, IdError> {
        let names = [topics.log(), topics.state(), topics.retained()];
        let ids = admin.topic_ids(&names).await?;
        for (topic, first) in names.into_iter().zip([&self.log, &self.state]) {
            match ids.get(&topic) {
                None => return Err(IdError::Missing { topic }),
                Some(Some(id)) if first.get_or_init(|| id.clone()) != id => {
                    return Err(IdError::Replaced { topic });
                }
                Some(_) => {}
            }
        }
        // Sessions go on while this one is missing.
        if let Some(Some(id)) = ids.get(&topics.retained())
            && self.retained.get_or_init(|| id.clone()) != id
        {
            return Err(IdError::RetainedReplaced { topic: topics.retained() });
        }
        Ok(self.log.get().cloned())
    }
}
