//! The document that identifies a store, and the checks of a starting broker.

use crate::Settings;
use crate::adapter::{CallError, NUMBER_MAX, StoreRecord};
use serde::{Deserialize, Serialize};
use tidemill_contract::admin::store::StoreLoss;
use tidemill_core::format::STORAGE_FORMAT;
use tidemill_runtime::clock::calendar_ms;
use tidemill_runtime::random::random_u64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Identity {
    pub(crate) format: u16,
    pub(crate) id: String,
    pub(crate) generation: u32,
    cluster: String,
    partitions: u16,
    partition_groups: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_loss: Option<StoreLoss>,
}

impl Identity {
    pub(crate) fn new(settings: &Settings) -> Self {
        let mut identity = Self {
            format: STORAGE_FORMAT,
            id: format!("{:016x}", random_u64()),
            generation: 1,
            cluster: settings.cluster.clone(),
            partitions: settings.partitioning.partition_count(),
            partition_groups: settings.partitioning.group_count(),
            last_loss: None,
        };
        identity.note_replacement(settings);
        identity
    }

    /// Records a loss if this broker used another store before its restart.
    pub(crate) fn note_replacement(&mut self, settings: &Settings) {
        if let Some(previous) = settings.previous_id.as_ref().filter(|previous| **previous != self.id) {
            let reason = format!("store {previous} was emptied or replaced");
            self.last_loss.get_or_insert_with(|| loss(settings, reason));
        }
    }

    pub(crate) fn after_rollback(&self, settings: &Settings) -> Self {
        let reason = "the database lost confirmed writes, for example in a failover or a restore".to_owned();
        Self { generation: self.generation + 1, last_loss: Some(loss(settings, reason)), ..self.clone() }
    }

    /// The stored form, with a new epoch.
    pub(crate) fn to_record(&self) -> StoreRecord {
        let document = serde_json::to_string(self).expect("it has only texts and numbers");
        StoreRecord { epoch: random_number(), document }
    }

    pub(crate) fn parse(record: &StoreRecord) -> Result<Self, CallError> {
        serde_json::from_str(&record.document).map_err(|error| {
            CallError::Unusable(format!(
                "the identity of the store is unreadable: {error}; restore a backup, or upgrade the broker"
            ))
        })
    }

    /// Checks that a broker with `settings` in the config section `kind` may use this store.
    pub(crate) fn check(&self, kind: &str, settings: &Settings) -> Result<(), CallError> {
        let Self { cluster, partitions, partition_groups: groups, .. } = self;
        let wanted = (settings.partitioning.partition_count(), settings.partitioning.group_count());
        let reason = if *cluster != settings.cluster {
            format!(
                "the store belongs to cluster {cluster:?}, not to {:?}; give each cluster its own prefix, schema or table",
                settings.cluster
            )
        } else if (*partitions, *groups) != wanted {
            format!(
                "the partitioning of a store cannot change; set {kind}.partitions to {partitions} and \
                 {kind}.partitionGroups to {groups}"
            )
        } else {
            return Ok(());
        };
        Err(CallError::Unusable(reason))
    }
}

fn loss(settings: &Settings, reason: String) -> StoreLoss {
    let time = jiff::Timestamp::from_second((calendar_ms() / 1_000).cast_signed()).unwrap_or_default();
    StoreLoss { time: time.to_string(), member: settings.member.clone(), reason }
}

/// A random number for an adapter. It is above the keys of the fixed logs.
pub(crate) fn random_number() -> u64 {
    (random_u64() & NUMBER_MAX).max(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::partition::Partitioning;

    const FORMAT_2: &str = r#"{"format":2,"id":"00000000000000ab","generation":2,"cluster":"chat/mqtt","partitions":8,"partitionGroups":4,"lastLoss":{"time":"2026-12-28T08:00:00Z","member":"mqtt-0","reason":"lost"}}"#;

    fn open(document: String) -> Result<Identity, CallError> {
        let identity = Identity::parse(&StoreRecord { epoch: 7, document })?;
        identity.check("valkey", &Settings::new("chat/mqtt", "mqtt-1", Partitioning::new(8, 4).unwrap()))?;
        Ok(identity)
    }

    #[test]
    fn format_2_keeps_its_bytes() {
        assert_eq!(open(FORMAT_2.to_owned()).unwrap().to_record().document, FORMAT_2);
    }

    #[test]
    fn a_store_that_does_not_match_is_refused_with_a_remedy() {
        for (text, replacement, remedy) in [
            ("chat/mqtt", "other/mqtt", "its own prefix"),
            (":8", ":16", "valkey.partitions to 16"),
            (":4", ":2", "valkey.partitionGroups to 2"),
            ("{", "[", "restore a backup"),
        ] {
            let refusal = open(FORMAT_2.replace(text, replacement));
            assert!(
                matches!(&refusal, Err(CallError::Unusable(reason)) if reason.contains(remedy)),
                "{refusal:?}"
            );
        }
    }
}
