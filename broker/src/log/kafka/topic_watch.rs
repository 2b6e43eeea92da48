//! Notices what somebody does to the topics while the broker runs.

use super::KafkaSettings;
use super::clients::SharedClients;
use super::topic_ids::IdError;
use crate::log::health::{Affected, Trouble, Troubles};
use std::time::Duration;
use tidemill_contract::topics::{compare_topics, desired_topics};
use tidemill_kafka::TopicsError;
use tokio::time::{MissedTickBehavior, interval};

const LOOK_PAUSE: Duration = Duration::from_secs(5);

/// Reports topics that are missing, or that a start would refuse, for as long as they are. Ends with the reason when the
/// log, the state or the retained messages have another topic.
pub(super) async fn watch(settings: &KafkaSettings, clients: &SharedClients, troubles: &Troubles) -> String {
    let wanted = desired_topics(&settings.topics, settings.topic_numbers());
    let names: Vec<_> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let mut looks = interval(LOOK_PAUSE);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        if let Err(error @ (IdError::Replaced { .. } | IdError::RetainedReplaced { .. })) =
            clients.confirm_topics().await
        {
            return error.to_string();
        }
        // Others tell that Kafka does not answer.
        let Ok(observed) = clients.admin().describe(&names).await else { continue };
        match TopicsError::check(&settings.client, &compare_topics(&wanted, &observed)) {
            Ok(()) => troubles.end(Affected::Topics),
            Err(error) => troubles.report(Trouble::new(Affected::Topics, error.to_string())),
        }
    }
}
