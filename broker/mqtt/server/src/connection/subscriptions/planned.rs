//! What one SUBSCRIBE or UNSUBSCRIBE asks for, entry by entry, and the reason codes of its answer.

use crate::connection::Connection;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::{PacketId, QoS, ReasonCode, Subscribe, SubscribeEntry, SubscriptionOptions};
use tidemill_core::topic::SubscriptionTarget;

/// The entries of one packet: those that are already refused, and those that continue.
pub(super) struct Planned<T> {
    pub(super) packet_id: PacketId,
    pub(super) entries: Vec<Result<T, ReasonCode>>,
    /// The entries as the client sent them. Empty for UNSUBSCRIBE.
    pub(super) requested: Arc<[SubscribeEntry]>,
}

impl<T> Planned<T> {
    /// The reason codes in order: the refusals, and one of `answers` for each entry that continued.
    pub(super) fn reasons(&self, answers: impl IntoIterator<Item = ReasonCode>) -> Vec<ReasonCode> {
        let mut answers = answers.into_iter();
        let mut next = || answers.next().unwrap_or(ReasonCode::UNSPECIFIED_ERROR);
        self.entries.iter().map(|entry| entry.as_ref().map_or_else(|reason| *reason, |_| next())).collect()
    }
}

impl Planned<StoredSubscription> {
    /// With these entries refused, too.
    pub(super) fn without(&self, failures: &BTreeMap<SubscriptionTarget, ReasonCode>) -> Self {
        let check = |entry: StoredSubscription| failures.get(&entry.target).copied().map_or(Ok(entry), Err);
        Self {
            packet_id: self.packet_id,
            requested: Arc::clone(&self.requested),
            entries: self.entries.iter().map(|entry| entry.clone().and_then(check)).collect(),
        }
    }

    /// The entries that continue, each filter once: of several entries with one filter the last one counts (MQTT 5.0
    /// section 3.8.4).
    pub(super) fn newest(&self) -> Vec<StoredSubscription> {
        let mut seen = BTreeSet::new();
        let accepted = self.entries.iter().rev().filter_map(|entry| entry.as_ref().ok());
        let mut newest: Vec<_> = accepted.filter(|entry| seen.insert(&entry.target)).cloned().collect();
        newest.reverse();
        newest
    }

    /// The reason of each entry in order: its refusal, the failure of its filter, or the QoS that it asks for.
    pub(super) fn granted_reasons(
        &self,
        failure: impl Fn(&SubscriptionTarget) -> Option<ReasonCode>,
    ) -> Vec<ReasonCode> {
        let reason = |entry: &Result<StoredSubscription, ReasonCode>| match entry {
            Ok(entry) => failure(&entry.target).unwrap_or(entry.options.qos.granted()),
            Err(refusal) => *refusal,
        };
        self.entries.iter().map(reason).collect()
    }
}

impl Connection {
    /// Refuses what is not supported or exceeds a limit; lowers the rest to the supported QoS.
    pub(super) fn plan(&self, subscribe: &Subscribe) -> Planned<StoredSubscription> {
        let (mut new, mut new_bytes) = (BTreeSet::new(), 0);
        let plan = |entry: &SubscribeEntry| {
            let target =
                SubscriptionTarget::parse(&entry.filter).map_err(|_| ReasonCode::TOPIC_FILTER_INVALID)?;
            if self.services.refuses_depth(target.filter().as_str()) {
                return Err(ReasonCode::TOPIC_FILTER_INVALID);
            }
            let is_counted = new.contains(&target) || self.feeds.has(&target);
            if !is_counted
                && !self.registered.subscriptions().has_room_for(
                    &target,
                    new.len() + self.feeds.count(),
                    new_bytes,
                )
            {
                return Err(ReasonCode::QUOTA_EXCEEDED);
            }
            if !is_counted && !self.registered.subscriptions().contains(&target) && new.insert(target.clone())
            {
                new_bytes += target.filter().as_str().len();
            }
            // Exactly once would need the owners of both the group and the session for each message.
            let is_lowered =
                matches!(target, SubscriptionTarget::Shared(_)) && self.services.router.is_in_cluster();
            let qos = if is_lowered { entry.options.qos.min(QoS::AtLeastOnce) } else { entry.options.qos };
            let options = SubscriptionOptions { qos, ..entry.options };
            Ok(StoredSubscription { target, options, identifier: subscribe.identifier })
        };
        Planned {
            packet_id: subscribe.packet_id,
            entries: subscribe.entries.iter().map(plan).collect(),
            requested: subscribe.entries.as_slice().into(),
        }
    }
}
