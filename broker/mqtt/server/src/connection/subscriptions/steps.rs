//! The steps of one SUBSCRIBE, without I/O. Each step can reject entries, and the others continue.

use super::planned::Planned;
use crate::connection::authorization::Refusals;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::ReasonCode;

/// What the connection must do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask the owners of streams where their subscriptions begin.
    OpenStreams,
    Authorize,
    /// Ask the owners of shared subscriptions to add the client.
    JoinGroups,
    /// Ask the owner of the persistent session to store the subscriptions.
    Store,
    /// Add the live routes, and send SUBACK when the peers have them.
    Grant,
    /// Send SUBACK, which rejects every entry.
    Reject,
    /// An owner is unavailable. Clients rarely retry after a failure in SUBACK, so the connection closes.
    Close,
}

pub(super) struct Subscribing {
    pub(super) planned: Planned<StoredSubscription>,
    step: Step,
    is_persistent: bool,
}

impl Subscribing {
    pub(super) fn new(planned: Planned<StoredSubscription>, is_persistent: bool) -> Self {
        Self { planned, step: Step::OpenStreams, is_persistent }
    }

    pub(super) fn step(&self) -> Step {
        self.step
    }

    /// Takes the result of the current step.
    pub(super) fn finish_step(&mut self, refusals: &Refusals) {
        self.planned.refuse(refusals);
        let is_unavailable = refusals.values().any(|reason| *reason == ReasonCode::UNSPECIFIED_ERROR);
        self.step = match self.step {
            Step::OpenStreams => Step::Authorize,
            Step::Authorize => Step::JoinGroups,
            Step::JoinGroups | Step::Store if is_unavailable => Step::Close,
            Step::JoinGroups if self.planned.entries.iter().all(Result::is_err) => Step::Reject,
            Step::JoinGroups if self.is_persistent => Step::Store,
            Step::JoinGroups | Step::Store => Step::Grant,
            last @ (Step::Grant | Step::Reject | Step::Close) => last,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::packet::{PacketId, QoS, RetainHandling, SubscriptionOptions};
    use tidemill_core::topic::SubscriptionTarget;

    /// The steps after `JoinGroups` of a SUBSCRIBE with one entry, which the step `refusing` rejects with `reason`.
    fn last_steps(is_persistent: bool, refusing: Step, reason: ReasonCode) -> Vec<Step> {
        let target = SubscriptionTarget::parse(&"a".into()).unwrap();
        let (qos, retain_handling) = (QoS::AtLeastOnce, RetainHandling::Send);
        let options =
            SubscriptionOptions { qos, no_local: false, retain_as_published: false, retain_handling };
        let entries = vec![Ok(StoredSubscription { target: target.clone(), options, identifier: None })];
        let planned = Planned { packet_id: PacketId::MIN, entries, requested: Default::default() };
        let mut subscribing = Subscribing::new(planned, is_persistent);
        let mut steps = Vec::new();
        while !matches!(subscribing.step(), Step::Grant | Step::Reject | Step::Close) {
            let refusal = (subscribing.step() == refusing).then(|| (target.clone(), reason));
            subscribing.finish_step(&refusal.into_iter().collect());
            steps.push(subscribing.step());
        }
        steps.split_off(2)
    }

    #[test]
    fn only_a_persistent_session_with_an_accepted_entry_asks_its_owner() {
        let denied = ReasonCode::NOT_AUTHORIZED;

        assert_eq!(last_steps(true, Step::Close, denied), [Step::Store, Step::Grant]);
        assert_eq!(last_steps(false, Step::Close, denied), [Step::Grant]);
        assert_eq!(last_steps(true, Step::Authorize, denied), [Step::Reject]);
    }

    #[test]
    fn an_unavailable_owner_closes_the_connection() {
        let unavailable = ReasonCode::UNSPECIFIED_ERROR;

        assert_eq!(last_steps(true, Step::JoinGroups, unavailable), [Step::Close]);
        assert_eq!(last_steps(true, Step::Store, unavailable), [Step::Store, Step::Close]);
    }
}
