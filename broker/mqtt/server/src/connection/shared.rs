//! A client's part in shared subscriptions: it joins groups, leaves them, and takes what waits in them.

use super::Connection;
use crate::mailbox::{WriteBatch, monotonic_us};
use crate::registry::MemberTerms;
use crate::router::{MemberLeaves, SharedSubscription, strategy_of};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use tidemill_cluster_api::OwnerSideExt;
use tidemill_core::attach::group::{GroupMember, KEEPS_SECS_MIN};
use tidemill_core::attach::{OwnerNotice, StoredSubscription};
use tidemill_core::partition::PartitionGroup;

use tidemill_core::packet::{Answer, ReasonCode, SubscriptionOptions};

use tidemill_core::topic::{SharedFilter, SubscriptionTarget};

/// How long the queue of a group that the config names outlives its members.
const DECLARED_KEEPS_SECS: u32 = 24 * 3_600;

/// Completes with the groups that the client could not join, and why.
pub(super) type Joining = BoxFuture<'static, BTreeMap<SubscriptionTarget, ReasonCode>>;

impl Connection {
    /// Asks the owners of the groups among `subscriptions` to take the client in; `None` if there are none.
    pub(super) fn ask_groups(&mut self, subscriptions: &[StoredSubscription]) -> Option<Joining> {
        let members = self.enrol(subscriptions);
        let ask = |(group, member): (_, GroupMember)| {
            let target = SubscriptionTarget::Shared(member.target.clone());
            self.services
                .owner
                .call(group, member)
                .map(|answer| Some((target, answer.err()?.reason(Answer::SubAck))))
        };
        (!members.is_empty()).then(|| {
            join_all(members.into_iter().map(ask))
                .map(|failures| failures.into_iter().flatten().collect())
                .boxed()
        })
    }

    /// Tells the owners of the groups of a resumed session that it is back.
    pub(super) fn rejoin(&mut self, subscriptions: &[StoredSubscription]) {
        for (group, member) in self.enrol(subscriptions) {
            self.services.owner.tell(group, OwnerNotice::Member(Box::new(member)));
        }
    }

    fn enrol(&mut self, subscriptions: &[StoredSubscription]) -> Vec<(PartitionGroup, GroupMember)> {
        let (config, mut members) = (&self.settings.shared_subscriptions, Vec::new());
        for StoredSubscription { target, options, identifier } in subscriptions {
            let SubscriptionTarget::Shared(target) = target else { continue };
            let terms = MemberTerms {
                options: *options,
                identifiers: identifier.map(|identifier| [identifier].into()),
                strategy: strategy_of(config, target),
                keeps_secs: self.keeps_secs(target),
            };
            members.push(self.services.registry.join(&self.registered, target, terms));
            self.is_member = true;
        }
        members
    }

    fn keeps_secs(&self, target: &SharedFilter) -> Option<u32> {
        let is_declared = self.settings.shared_subscriptions.declares(target.share());
        let in_cluster = self.services.router.is_in_cluster().then_some(KEEPS_SECS_MIN);
        is_declared.then_some(DECLARED_KEEPS_SECS).or(in_cluster)
    }

    /// Applies changed settings to the groups that the client has joined.
    pub(super) fn update_memberships(&self) {
        if self.is_member {
            self.services.registry.update_terms(&self.registered, |target, terms| {
                terms.strategy = strategy_of(&self.settings.shared_subscriptions, target);
                terms.keeps_secs = self.keeps_secs(target);
            });
        }
    }

    /// The client has been told of its subscriptions: the messages of their queues follow.
    pub(super) fn confirm_joins(&self) {
        if self.is_member {
            self.services.registry.confirm_joins(&self.registered, |target| {
                self.registered.subscriptions().contains(&SubscriptionTarget::Shared(target.clone()))
            });
        }
    }

    /// Joins a group, or replaces the subscription in it. Messages from memory may arrive from here on.
    pub(super) fn join_shared(
        &mut self,
        target: SharedFilter,
        options: SubscriptionOptions,
        identifier: Option<u32>,
    ) {
        if !self.registered.subscriptions().insert_shared(target.clone()) {
            return;
        }
        let subscription = SharedSubscription { target, options, identifier };
        self.services.router.subscribe_shared(&self.mailbox, subscription);
    }

    /// Leaves one group on UNSUBSCRIBE. The client keeps what it has in flight.
    pub(super) fn drop_shared(&mut self, target: &SharedFilter) -> ReasonCode {
        if !self.registered.subscriptions().remove_shared(target) {
            return ReasonCode::NO_SUBSCRIPTION_EXISTED;
        }
        self.services.router.leave_shared(&self.mailbox, [target], MemberLeaves::ForGood);
        drop(self.services.router.announce_groups([target]));
        self.services.registry.leave(&self.registered, target);
        ReasonCode::SUCCESS
    }

    /// Takes what waits in the client's groups, as far as it has room. Cheap when nothing waits anywhere.
    pub(super) fn drain_shared(&self, batch: &mut WriteBatch) {
        if self.services.router.has_shared_backlog() {
            self.services.router.drain_shared(&self.mailbox, self.registered.subscriptions().shared(), batch);
        }
    }

    /// Delivers what waits for the client's groups after its CONNACK. Called once its session is resumed.
    /// Returns the result of [`Self::announce_groups`].
    pub(super) fn begin_shared(&self) -> Option<BoxFuture<'static, ()>> {
        self.confirm_joins();
        let announced = self.announce_groups();
        self.services.router.forget_away(&self.registered.request.client_id);
        self.send_shared_backlog();
        announced
    }

    /// Delivers the messages that the client has become ready for, from queues and from memory.
    pub(super) fn serve_member(&mut self) {
        self.is_member = self.services.registry.serve_member(&self.registered);
        if !self.work.is_under_way() {
            self.send_shared_backlog();
        }
    }

    fn send_shared_backlog(&self) {
        if !self.services.router.has_shared_backlog() {
            return;
        }
        let mut batch = WriteBatch::begin(&self.services.metrics);
        self.drain_shared(&mut batch);
        batch.finish();
    }

    /// Leaves all groups when the connection has ended: other members get what it has not finished.
    pub(super) fn end_shared(&self, is_interrupted: bool) {
        let mut lost = self.mailbox.take_lost();
        let leaves = self.leaves(monotonic_us() / 1_000);
        self.services.router.leave_shared(&self.mailbox, self.registered.subscriptions().shared(), leaves);
        self.announce_groups();
        self.services.registry.leave_all(&self.registered, self.expiry_secs(), is_interrupted);
        if !lost.is_empty() {
            let is_v5 = self.registered.request.version.is_v5();
            self.services.router.remove_rejected(&mut lost, is_v5, &self.settings.dead_letter_topic);
            let mut batch = WriteBatch::begin(&self.services.metrics);
            self.services.router.redistribute(lost, &mut batch);
            batch.finish();
        }
    }

    /// The future completes when the peers have the member counts. Dropping it only ends the wait.
    pub(super) fn announce_groups(&self) -> Option<BoxFuture<'static, ()>> {
        self.is_member.then(|| self.services.router.announce_groups(self.registered.subscriptions().shared()))
    }

    fn leaves(&self, now_ms: u64) -> MemberLeaves {
        match self.expiry_secs() {
            0 => MemberLeaves::ForGood,
            // Nothing waits for it in memory.
            _ if self.services.router.is_in_cluster() => MemberLeaves::ForGood,
            u32::MAX => MemberLeaves::UntilReturn { expires_at_ms: u64::MAX },
            secs => MemberLeaves::UntilReturn { expires_at_ms: now_ms + u64::from(secs) * 1_000 },
        }
    }
}
