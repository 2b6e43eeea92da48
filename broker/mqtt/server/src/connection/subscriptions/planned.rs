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
    /// Refuses these entries too.
    pub(super) fn refuse(&mut self, refusals: &BTreeMap<SubscriptionTarget, ReasonCode>) {
        for entry in &mut self.entries {
            if let Some(reason) = entry.as_ref().ok().and_then(|entry| refusals.get(&entry.target)) {
                *entry = Err(*reason);
            }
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

    /// The reason of each entry in order: its refusal, or the QoS that it asks for.
    pub(super) fn granted_reasons(&self) -> Vec<ReasonCode> {
        self.reasons(self.entries.iter().flatten().map(|entry| entry.options.qos.granted()))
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
