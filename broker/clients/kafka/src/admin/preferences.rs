//! Applies the preferences of a topic that Kafka accepts. Kafka rejects all settings of a topic if one of them is invalid
//! or violates a policy, so after a rejection each one is tried separately.

use super::{Admin, is_about_settings};
use rdkafka::error::KafkaResult;
use std::collections::BTreeMap;
use std::slice::from_ref;
use tidemill_contract::topics::{Alteration, FALLBACK_SEGMENT_BYTES_MAX, Topic};

impl Admin {
    /// `topic` with only the preferences that Kafka accepts. Nothing is created.
    pub(super) async fn with_accepted_preferences(&self, topic: &Topic) -> KafkaResult<Topic> {
        let mut accepted = Topic { preferences: BTreeMap::new(), ..topic.clone() };
        for (key, values) in candidates(&topic.preferences) {
            for value in values {
                accepted.preferences.insert(key, value);
                if self.validate(&accepted).await?.is_none() {
                    break;
                }
                accepted.preferences.remove(key);
            }
        }
        Ok(accepted)
    }

    /// Applies as many of these optional settings as Kafka accepts. Returns the others, with Kafka's reasons.
    pub async fn improve(&self, improvements: &[Alteration]) -> Vec<Alteration> {
        let (mut applied, mut rejected) = (Vec::new(), Vec::new());
        for (index, improvement) in improvements.iter().enumerate() {
            if let Err(error) = self.improve_topic(improvement, &mut applied, &mut rejected).await {
                let untried = improvements[index..].iter().cloned();
                rejected.extend(untried.map(|rest| Alteration { reasons: vec![error.to_string()], ..rest }));
                return rejected;
            }
        }
        if !applied.is_empty() {
            self.wait_until_shown(&applied).await;
        }
        rejected
    }

    async fn improve_topic(
        &self,
        wanted: &Alteration,
        applied: &mut Vec<Alteration>,
        rejected: &mut Vec<Alteration>,
    ) -> KafkaResult<()> {
        let Some(refusal) = self.alter_all(from_ref(wanted)).await?.pop() else {
            applied.push(wanted.clone());
            return Ok(());
        };
        if !is_about_settings(refusal.code) {
            rejected.push(Alteration { reasons: vec![refusal.reason], ..wanted.clone() });
            return Ok(());
        }
        'settings: for (key, values) in candidates(&wanted.settings) {
            let mut first_rejection = None;
            for value in values {
                let one = Alteration { settings: BTreeMap::from([(key, value)]), ..wanted.clone() };
                let Some(refusal) = self.alter_all(from_ref(&one)).await?.pop() else {
                    applied.push(one);
                    continue 'settings;
                };
                first_rejection.get_or_insert(Alteration { reasons: vec![refusal.reason], ..one });
            }
            rejected.extend(first_rejection);
        }
        Ok(())
    }
}

/// Each setting with the values to try, the best first. The order is reversed so that `min.compaction.lag.ms` comes before
/// `max.compaction.lag.ms`: Kafka rejects a maximum below the current minimum.
fn candidates(settings: &BTreeMap<&'static str, String>) -> Vec<(&'static str, Vec<String>)> {
    let values = |key: &str, value: &String| match value.parse::<u64>() {
        // Managed services have a lower limit for the segment size.
        Ok(bytes @ 1..) if key == "segment.bytes" => {
            let double =
                |bytes: &u64| bytes.checked_mul(2).filter(|next| *next <= FALLBACK_SEGMENT_BYTES_MAX);
            std::iter::successors(Some(bytes), double).map(|bytes| bytes.to_string()).collect()
        }
        Ok(_) | Err(_) => vec![value.clone()],
    };
    settings.iter().rev().map(|(key, value)| (*key, values(key, value))).collect()
}
