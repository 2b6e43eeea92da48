//! Manages shared subscriptions, and redelivers the messages of a disconnected member to other members.
//!
//! A shared subscription is identified by its ShareName and filter, and is an ordinary entry in the routing table. Its
//! members are connected clients and offline persistent sessions. This module handles the deliveries from memory:
//!
//! | Deployment | QoS 0 | QoS 1 | QoS 2 |
//! |---|---|---|---|
//! | Standalone | Memory | The queue if one exists, else memory | Memory if a member uses QoS 2, else as QoS 1 |
//! | Cluster | Memory, at the broker that this module selects | The queue | The queue |

mod group;
mod groups;
mod rejections;

pub(super) use group::ShareGroup;
pub(super) use groups::Groups;

use super::Router;
use super::tables::Entry;
use crate::mailbox::{Mailbox, WriteBatch, monotonic_us};
use bytestring::ByteString;
use group::ConnectedMember;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_contract::config::{Config, SharedStrategy, SharedSubscriptions};
use tidemill_core::attach::group::GroupPath;
use tidemill_core::member::MemberId;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, SubscriptionOptions};
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::shared::{LostDelivery, ShareId};
use tidemill_core::topic::SharedFilter;
use tidemill_diagnostics::messages::MessageId;
use tidemill_metrics::DropReason;

/// For each chosen peer, the names of the groups that it serves.
pub(super) type GroupsOfPeers = Vec<(MemberId, Vec<String>)>;

/// One client's subscription to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedSubscription {
    /// ShareName and filter of the group.
    pub target: SharedFilter,
    /// Options of this member. No Local is never set: the codec refuses it as a protocol error.
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
}

/// Whether a member that leaves may come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberLeaves {
    /// No: it has unsubscribed, or its session ends with the connection.
    ForGood,
    /// Yes: it has a persistent session.
    UntilReturn {
        /// When the session expires, in milliseconds of the process's clock.
        expires_at_ms: u64,
    },
}

impl Router {
    /// Makes a client a member of a group, or replaces its subscription. Call [`Router::drain_shared`] afterwards to deliver the
    /// group's backlog.
    pub fn subscribe_shared(&self, mailbox: &Arc<Mailbox>, subscription: SharedSubscription) {
        let SharedSubscription { target, options, identifier } = subscription;
        let client_id = mailbox.client_id();
        let mut index = self.shared.index.lock();
        let group = self.find_or_add(&mut index, &target);
        index.note_return(&client_id, &target);
        group.takes_qos_2.fetch_or(options.qos == QoS::ExactlyOnce, Ordering::AcqRel);
        if group.join(client_id, ConnectedMember::new(mailbox, options, identifier)) {
            self.metrics.add_subscriptions(1);
        }
        if self.is_in_cluster() {
            group.count_members_of(&self.own.id, |_, connected| connected);
        }
    }

    /// Sets the strategies and the backlog limits of existing and future groups.
    pub fn configure_groups(&self, config: &Config) {
        let settings = groups::Settings::of(config);
        let mut index = self.shared.index.lock();
        for group in index.all() {
            group.configure(strategy_of(&settings.strategies, group.target()), settings.limits);
        }
        index.settings = settings;
    }

    fn find_or_add(&self, index: &mut groups::Index, target: &SharedFilter) -> Arc<ShareGroup> {
        if let Some(group) = index.find(target) {
            return Arc::clone(group);
        }
        let (strategy, limits) = (strategy_of(&index.settings.strategies, target), index.settings.limits);
        let group = index.add(|id| {
            ShareGroup::new(
                id,
                target.clone(),
                strategy,
                limits,
                &self.metrics,
                &self.shared.backlogs,
                &self.flow,
            )
        });
        group.has_queue.store(index.with_queue.contains(target), Ordering::Release);
        self.tables.insert(target.filter(), Entry::Shared(Arc::clone(&group)));
        group
    }

    /// The owner says whether a group has a queue. In a cluster each has one.
    pub fn set_group_path(&self, target: SharedFilter, path: GroupPath) {
        if self.is_in_cluster() {
            return;
        }
        let mut index = self.shared.index.lock();
        if let Some(group) = index.find(&target) {
            group.has_queue.store(path == GroupPath::Queue, Ordering::Release);
        }
        match path {
            GroupPath::Queue => index.with_queue.insert(target),
            GroupPath::Memory => index.with_queue.remove(&target),
        };
    }

    /// Changes the number of members that a peer has in a group.
    pub(super) fn count_members_of(
        &self,
        peer: &MemberId,
        target: &SharedFilter,
        count: impl FnOnce(usize) -> usize,
    ) {
        if !self.is_in_cluster() {
            return;
        }
        let mut index = self.shared.index.lock();
        let group = self.find_or_add(&mut index, target);
        group.count_members_of(peer, |known, _| count(known));
        self.remove_if_empty(&mut index, &group);
    }

    pub(super) fn own_members(&self, target: &SharedFilter) -> usize {
        self.shared.index.lock().find(target).map_or(0, |group| group.connected_count())
    }

    /// Serves the groups that get this message from memory. Returns those that a peer is to serve.
    pub(super) fn deliver_to_groups(
        &self,
        message: &Arc<Message>,
        groups: &[Arc<ShareGroup>],
        batch: &mut WriteBatch,
    ) -> GroupsOfPeers {
        let mut of_peers = GroupsOfPeers::new();
        let is_reachable = |broker: &MemberId| {
            *broker == self.own.id || self.links.get().is_some_and(|links| links.forwarder.is_linked(broker))
        };
        for group in groups {
            match (self.is_in_cluster(), message.qos) {
                (false, QoS::AtLeastOnce | QoS::ExactlyOnce)
                    if group.has_queue.load(Ordering::Acquire) && !message.skips_group_queues => {}
                (false, _) => group.deliver(message, batch),
                (true, QoS::AtLeastOnce | QoS::ExactlyOnce) => {}
                (true, QoS::AtMostOnce) => match group.choose_broker(message, is_reachable) {
                    None => self.metrics.report_group_drop(group.name(), message, DropReason::NoSharedMember),
                    Some(broker) if broker == self.own.id => group.deliver(message, batch),
                    Some(broker) => match of_peers.iter_mut().find(|(peer, _)| *peer == broker) {
                        Some((_, names)) => names.push(group.name().to_owned()),
                        None => of_peers.push((broker, vec![group.name().to_owned()])),
                    },
                },
            }
        }
        of_peers
    }

    /// Removes a client from groups, and removes groups without members. Messages that are in flight to the client stay there.
    pub fn leave_shared<'a>(
        &self,
        mailbox: &Arc<Mailbox>,
        targets: impl IntoIterator<Item = &'a SharedFilter>,
        leaves: MemberLeaves,
    ) {
        let client_id = mailbox.client_id();
        let mut index = self.shared.index.lock();
        for target in targets {
            let Some(group) = index.find(target).cloned() else { continue };
            // It may be a member through a newer connection.
            if !group.leave(&client_id, mailbox.id(), leaves) {
                continue;
            }
            self.metrics.add_subscriptions(-1);
            if self.is_in_cluster() {
                group.count_members_of(&self.own.id, |_, connected| connected);
            }
            if let MemberLeaves::UntilReturn { expires_at_ms } = leaves {
                index.note_away(&client_id, target, expires_at_ms);
            }
            self.remove_if_empty(&mut index, &group);
        }
    }

    /// The client has reconnected and joined its groups again, or has a new session. Its former session is removed from the groups
    /// that it has not joined.
    pub fn forget_away(&self, client_id: &ByteString) {
        let mut index = self.shared.index.lock();
        let Some(targets) = index.take_away(client_id) else { return };
        self.forget_members(&mut index, client_id, targets);
    }

    /// The latest message of `topic` that waits in memory for a member of a group.
    #[must_use]
    pub fn last_in_group_backlog(&self, target: &SharedFilter, topic: &str) -> Option<MessageId> {
        let group = self.shared.index.lock().find(target).cloned()?;
        group.last_in_backlog(topic).map(|message| MessageId::of(&message))
    }

    /// Whether any group has a backlog.
    #[must_use]
    pub fn has_shared_backlog(&self) -> bool {
        self.shared.has_backlog()
    }

    /// Delivers the backlog of groups, as long as `mailbox`, one of their members, has room. The oldest backlog is first,
    /// so that one group cannot keep the member busy while another waits.
    pub fn drain_shared<'a>(
        &self,
        mailbox: &Arc<Mailbox>,
        targets: impl IntoIterator<Item = &'a SharedFilter>,
        batch: &mut WriteBatch,
    ) {
        let with_backlog = |target: &SharedFilter| {
            let group = self.shared.index.lock().find(target).cloned()?;
            Some((group.backlog_since_ms()?, group))
        };
        let mut groups: Vec<_> = targets.into_iter().filter_map(with_backlog).collect();
        groups.sort_by_key(|(since_ms, _)| *since_ms);
        for (_, group) in groups.iter().take_while(|_| mailbox.has_room()) {
            group.drain(batch);
        }
    }

    /// Delivers the unacknowledged messages of a lost member to other members, in order. The member must have left the groups
    /// already.
    pub fn redistribute(&self, lost: Vec<LostDelivery>, batch: &mut WriteBatch) {
        let mut by_group: BTreeMap<ShareId, Vec<Arc<Message>>> = BTreeMap::new();
        for LostDelivery { share, message } in lost {
            by_group.entry(share).or_default().push(message);
        }
        for (share, messages) in by_group {
            let group = self.shared.index.lock().by_id(share);
            match group {
                Some(group) => group.take_back(messages, batch),
                None => {
                    self.metrics.count_drops(DropReason::NoSharedMember, messages.len());
                    self.metrics.count_loss("", DropReason::NoSharedMember.into(), messages.len() as u64);
                }
            }
        }
    }

    /// Removes members whose sessions have expired, and delivers backlogs where members have room again. Call it about once a
    /// second.
    pub fn sweep_shared(&self) {
        let mut index = self.shared.index.lock();
        for (client_id, targets) in index.take_expired(monotonic_us() / 1_000) {
            self.forget_members(&mut index, &client_id, targets);
        }
        let groups = if self.shared.has_backlog() { index.all() } else { Vec::new() };
        drop(index);
        if groups.is_empty() {
            return;
        }
        let mut batch = WriteBatch::begin(&self.metrics);
        for group in groups {
            group.drain(&mut batch);
        }
        batch.finish();
    }

    fn forget_members(
        &self,
        index: &mut groups::Index,
        client_id: &ByteString,
        targets: impl IntoIterator<Item = SharedFilter>,
    ) {
        for target in targets {
            let Some(group) = index.find(&target).cloned() else { continue };
            group.forget_away(client_id);
            self.remove_if_empty(index, &group);
        }
    }

    /// The caller holds the lock of the index, so that nobody joins meanwhile.
    fn remove_if_empty(&self, index: &mut groups::Index, group: &Arc<ShareGroup>) {
        if group.clear_if_empty() {
            index.remove(group);
            self.tables.remove(group.target().filter(), &Entry::Shared(Arc::clone(group)));
        }
    }
}

/// The strategy of a group.
#[must_use]
pub fn strategy_of(config: &SharedSubscriptions, target: &SharedFilter) -> Strategy {
    match config.strategy_of(target.share()) {
        SharedStrategy::Random => Strategy::Random,
        SharedStrategy::RoundRobin => Strategy::RoundRobin,
        SharedStrategy::Sticky => Strategy::Sticky,
        SharedStrategy::LeastInFlight => Strategy::LeastInFlight,
        SharedStrategy::HashPublisher => Strategy::HashPublisher,
        SharedStrategy::HashTopic => Strategy::HashTopic,
    }
}

/// The message with a mark, if it has to pass the queues of `groups`: they deliver at QoS 1 at most.
pub(super) fn past_queues(message: &Message, groups: &[Arc<ShareGroup>]) -> Option<Arc<Message>> {
    let needs_memory = |group: &Arc<ShareGroup>| {
        group.takes_qos_2.load(Ordering::Acquire) && group.has_queue.load(Ordering::Acquire)
    };
    (message.qos == QoS::ExactlyOnce && groups.iter().any(needs_memory))
        .then(|| Arc::new(Message { skips_group_queues: true, ..message.clone() }))
}
