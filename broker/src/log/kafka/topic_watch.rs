//! Notices what somebody does to the topics while the broker runs.

use super::KafkaSettings;
use super::clients::SharedClients;
use crate::log::health::{Affected, Trouble, Troubles};
use std::time::Duration;
use tidemill_contract::topics::{compare_topics, desired_topics};
use tidemill_kafka::TopicsError;
use tokio::time::{MissedTickBehavior, interval};

const LOOK_PAUSE: Duration = Duration::from_secs(5);

/// Reports topics that are missing, or that a start would refuse, for as long as they are. Ends with the reason when the
/// state has another topic: what owners have in memory is stored nowhere then. Another log is noticed by its readers.
pub(super) async fn watch(settings: &KafkaSettings, clients: &SharedClients, troubles: &Troubles) -> String {
    let wanted = desired_topics(&settings.topics, settings.topic_numbers());
    let names: Vec<_> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let state = settings.topics.state();
    let mut state_id = None;
    let mut looks = interval(LOOK_PAUSE);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        // Others tell that Kafka does not answer.
        let Ok(observed) = clients.admin().describe(&names).await else { continue };
        if let Err(error) = TopicsError::check(&settings.client, &compare_topics(&wanted, &observed)) {
            troubles.report(Trouble::new(Affected::Topics, error.to_string()));
            continue;
        }
        troubles.end(Affected::Topics);
        if let Some(id) = observed.get(&state).and_then(|topic| topic.id.as_ref())
            && state_id.get_or_insert_with(|| id.clone()) != id
        {
            return format!("{state} was deleted and made again: the sessions that it had are gone");
        }
    }
}
