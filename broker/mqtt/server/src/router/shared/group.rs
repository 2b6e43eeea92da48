//! One shared subscription: its members, the choice of the member that gets a message, and the backlog while all are busy.
//!
//! A message waits in the backlog until a member is ready for it. It waits in a mailbox only if the strategy has affinity,
//! if it has QoS 0, or if the backlog is full.

use super::MemberLeaves;
use super::rejections::Rejections;
use crate::mailbox::{LiveDelivery, Mailbox, MailboxLimits, Offer, WriteBatch};
use bytestring::ByteString;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidemill_cluster_api::flow::{FlowControl, Pacer};
use tidemill_core::flow::Allowance;
use tidemill_core::member::MemberId;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, SubscriptionOptions};
use tidemill_core::shared::backlog::Backlog;
use tidemill_core::shared::brokers::Brokers;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::shared::{Members, PublishKeys, ShareId};
use tidemill_core::topic::SharedFilter;
use tidemill_metrics::{DropReason, Metrics};

/// One group. Cached matches refer to the group, not to its members, so they stay valid when members change.
pub(in crate::router) struct ShareGroup {
    id: ShareId,
    target: SharedFilter,
    /// `target` as a text, for peers.
    name: String,
    pub(super) has_queue: AtomicBool,
    /// A member has been granted QoS 2.
    pub(super) takes_qos_2: AtomicBool,
    pub(super) rejections: Mutex<Rejections>,
    metrics: Metrics,
    /// Number of groups of the broker with a backlog.
    backlogs: Arc<AtomicUsize>,
    flow: Arc<FlowControl>,
    state: Mutex<State>,
}

struct State {
    connected: Members<ConnectedMember>,
    /// Empty outside of a cluster.
    brokers: Brokers,
    /// Disconnected persistent sessions, with the QoS of their subscription.
    away: BTreeMap<ByteString, QoS>,
    /// Messages that no member could take. They are older than any new publish, so they are delivered first.
    backlog: Backlog,
    pacer: Option<Pacer>,
    /// The place of the member that was selected last. It is the least likely to be stalled.
    last_place: usize,
    /// State of a xorshift generator; never 0.
    random: u64,
}

/// A member that is connected here.
#[derive(Debug)]
pub(super) struct ConnectedMember {
    mailbox: Arc<Mailbox>,
    qos: QoS,
    retain_as_published: bool,
    identifiers: Option<Arc<[u32]>>,
}

impl ConnectedMember {
    pub(super) fn new(mailbox: &Arc<Mailbox>, options: SubscriptionOptions, identifier: Option<u32>) -> Self {
        Self {
            mailbox: Arc::clone(mailbox),
            qos: options.qos,
            retain_as_published: options.retain_as_published,
            identifiers: identifier.map(|identifier| [identifier].into()),
        }
    }

    /// False if the mailbox is full or closed.
    fn offer(&self, share: ShareId, message: &Arc<Message>, batch: &mut WriteBatch) -> bool {
        let delivery = LiveDelivery {
            message,
            qos: message.qos.min(self.qos),
            retain: message.retain && self.retain_as_published,
            identifiers: self.identifiers.as_ref(),
        };
        self.mailbox.offer(delivery, share, batch) == Offer::Taken
    }
}

impl ShareGroup {
    pub(super) fn new(
        id: ShareId,
        target: SharedFilter,
        strategy: Strategy,
        limits: MailboxLimits,
        metrics: &Metrics,
        backlogs: &Arc<AtomicUsize>,
        flow: &Arc<FlowControl>,
    ) -> Self {
        let state = State {
            connected: Members::new(strategy),
            brokers: Brokers::new(strategy),
            away: BTreeMap::new(),
            backlog: Backlog::new(limits.messages, limits.bytes),
            pacer: None,
            last_place: 0,
            random: RandomState::new().hash_one(id) | 1,
        };
        let (metrics, backlogs) = (metrics.clone(), Arc::clone(backlogs));
        Self {
            id,
            name: target.to_string(),
            has_queue: AtomicBool::new(false),
            takes_qos_2: AtomicBool::new(false),
            rejections: Mutex::default(),
            target,
            metrics,
            backlogs,
            flow: Arc::clone(flow),
            state: Mutex::new(state),
        }
    }

    pub(super) fn configure(&self, strategy: Strategy, limits: MailboxLimits) {
        self.change(|state| {
            state.connected.set_strategy(strategy);
            state.brokers.set_strategy(strategy);
            let dropped = state.backlog.set_limits(limits.messages, limits.bytes);
            self.report_drops(dropped, DropReason::SharedBacklogFull);
        });
    }

    pub(in crate::router) fn id(&self) -> ShareId {
        self.id
    }

    pub(super) fn target(&self) -> &SharedFilter {
        &self.target
    }

    pub(in crate::router) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn connected_count(&self) -> usize {
        self.state.lock().connected.len()
    }

    /// Sets the number of members at `broker`, from that number so far and the number of those that are connected here.
    pub(super) fn count_members_of(&self, broker: &MemberId, count: impl FnOnce(usize, usize) -> usize) {
        let mut state = self.state.lock();
        let members = count(state.brokers.count_of(broker), state.connected.len());
        state.brokers.set(broker, members);
    }

    pub(super) fn choose_broker(
        &self,
        message: &Message,
        is_reachable: impl Fn(&MemberId) -> bool,
    ) -> Option<MemberId> {
        let mut state = self.state.lock();
        let random = next_random(&mut state.random);
        state.brokers.choose(message, random, is_reachable).cloned()
    }

    /// Adds a member, or replaces its subscription. True if it was not connected.
    pub(super) fn join(&self, client_id: ByteString, member: ConnectedMember) -> bool {
        let mut state = self.state.lock();
        state.away.remove(&client_id);
        state.connected.insert(client_id, member).is_none()
    }

    /// Removes the member with this mailbox. False if there is none.
    pub(super) fn leave(&self, client_id: &ByteString, mailbox_id: u64, leaves: MemberLeaves) -> bool {
        let mut state = self.state.lock();
        if state.connected.get(client_id).is_none_or(|member| member.mailbox.id() != mailbox_id) {
            return false;
        }
        let Some(gone) = state.connected.remove(client_id) else { return false };
        match leaves {
            MemberLeaves::ForGood => {}
            MemberLeaves::UntilReturn { .. } => {
                state.away.insert(client_id.clone(), gone.qos);
            }
        }
        true
    }

    /// Removes a disconnected member whose session has ended.
    pub(super) fn forget_away(&self, client_id: &ByteString) {
        self.state.lock().away.remove(client_id);
    }

    /// Drops the backlog if the group has no members. Returns whether that is so.
    pub(super) fn clear_if_empty(&self) -> bool {
        self.change(|state| {
            if !state.connected.is_empty() || !state.away.is_empty() || !state.brokers.is_empty() {
                return false;
            }
            self.report_drops(std::iter::from_fn(|| state.backlog.take_first()), DropReason::NoSharedMember);
            true
        })
    }

    /// Delivers a message to one member, or keeps it; see [`Self::keep_or_drop`].
    pub(in crate::router) fn deliver(&self, message: &Arc<Message>, batch: &mut WriteBatch) {
        let starts_backlog = self.change(|state| {
            let was_empty = state.backlog.is_empty();
            let is_next = was_empty || message.qos == QoS::AtMostOnce;
            if !is_next || !state.hand_out(self.id, message, batch) {
                self.keep_or_drop(state, message, batch);
            }
            was_empty && !state.backlog.is_empty()
        });
        // A member may have become ready, and checked for a backlog before this one was counted.
        if starts_backlog {
            self.drain(batch);
        }
    }

    /// Adds a message above QoS 0 to the backlog if a member may take it later: one that is connected and full, or a disconnected
    /// session that subscribed above QoS 0. Otherwise the message is dropped.
    fn keep_or_drop(&self, state: &mut State, message: &Arc<Message>, batch: &mut WriteBatch) {
        if message.qos != QoS::AtMostOnce && state.keeps() {
            let excess = state.backlog.push(Arc::clone(message));
            self.handle_excess(state, excess, batch);
        } else if state.connected.is_empty() {
            self.metrics.record_group_drop(&self.name, message, DropReason::NoSharedMember);
        } else {
            self.metrics.report_group_drop(&self.name, message, DropReason::MailboxFull);
        }
    }

    /// Moves messages that exceed the limits of the backlog to mailboxes. Drops them if those are full too.
    fn handle_excess(&self, state: &mut State, mut excess: Vec<Arc<Message>>, batch: &mut WriteBatch) {
        excess.retain(|message| {
            !state.hand_out(self.id, message, batch) && !state.buffer(self.id, message, batch)
        });
        self.report_drops(excess, DropReason::SharedBacklogFull);
    }

    /// The publish time of the next message in the backlog.
    pub(super) fn backlog_since_ms(&self) -> Option<u64> {
        self.state.lock().backlog.first().map(|message| message.publish_time_ms)
    }

    fn report_drops(&self, messages: impl IntoIterator<Item = Arc<Message>>, reason: DropReason) {
        for message in messages {
            self.metrics.report_group_drop(&self.name, &message, reason);
        }
    }

    pub(super) fn last_in_backlog(&self, topic: &str) -> Option<Arc<Message>> {
        self.state.lock().backlog.iter().rfind(|message| message.topic.as_str() == topic).cloned()
    }

    /// Delivers the messages of a lost member to others, before newer ones.
    pub(super) fn take_back(&self, messages: Vec<Arc<Message>>, batch: &mut WriteBatch) {
        self.change(|state| {
            if !state.keeps() {
                return self.report_drops(messages, DropReason::NoSharedMember);
            }
            self.metrics.count_redistributed(messages.len());
            // Messages that are delivered at once need no room in the backlog.
            let mut messages = messages.into_iter().peekable();
            while let Some(message) = messages.peek()
                && state.hand_out(self.id, message, batch)
            {
                messages.next();
            }
            let excess = state.backlog.push_older(messages);
            self.handle_excess(state, excess, batch);
        });
        self.drain(batch);
    }

    /// Delivers the backlog as far as members have room.
    pub(super) fn drain(&self, batch: &mut WriteBatch) {
        self.change(|state| state.drain(self.id, batch));
    }

    /// Changes the state, and updates flow control and the number of groups with a backlog.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let had_backlog = !state.backlog.is_empty();
        let result = change(&mut state);
        match (had_backlog, !state.backlog.is_empty()) {
            (false, true) => drop(self.backlogs.fetch_add(1, Ordering::Relaxed)),
            (true, false) => drop(self.backlogs.fetch_sub(1, Ordering::Relaxed)),
            (false, false) | (true, true) => {}
        }
        let level = state.backlog.level();
        let may_pause = (level.is_high() || state.pacer.is_some())
            && (0..state.connected.len())
                .filter_map(|place| state.connected.at(place))
                .any(|member| member.qos != QoS::AtMostOnce);
        if may_pause {
            state.pacer.get_or_insert_with(|| Pacer::new(&self.flow, &self.name, Allowance::above(level)));
        }
        state.pacer.take_if(|pacer| !(may_pause && pacer.observe(level, [self.target.filter()])));
        result
    }
}

impl State {
    /// Offers a message to the chosen member, then to the others in order. False if none takes it.
    fn hand_out(&mut self, share: ShareId, message: &Arc<Message>, batch: &mut WriteBatch) -> bool {
        let keys = PublishKeys {
            publisher: &message.publisher,
            topic: message.topic.as_str(),
            random: next_random(&mut self.random),
        };
        let has_affinity = self.connected.strategy().has_affinity();
        for place in self.connected.choose(keys, |member| member.mailbox.load()) {
            if let Some(member) = self.connected.at(place)
                && (has_affinity || member.mailbox.is_ready_for(message.qos.min(member.qos)))
                && member.offer(share, message, batch)
            {
                self.connected.handle_taken(place);
                self.last_place = place;
                return true;
            }
        }
        message.qos == QoS::AtMostOnce && self.buffer(share, message, batch)
    }

    /// Adds a message to the mailbox of a busy member. False if all mailboxes are full.
    fn buffer(&self, share: ShareId, message: &Arc<Message>, batch: &mut WriteBatch) -> bool {
        let places = (self.last_place..self.connected.len()).chain(0..self.last_place);
        places.filter_map(|place| self.connected.at(place)).any(|member| member.offer(share, message, batch))
    }

    fn drain(&mut self, share: ShareId, batch: &mut WriteBatch) {
        while let Some(first) = self.backlog.first().cloned() {
            if !self.hand_out(share, &first, batch) {
                return;
            }
            self.backlog.take_first();
        }
    }

    fn keeps(&self) -> bool {
        !self.connected.is_empty() || self.away.values().any(|qos| *qos != QoS::AtMostOnce)
    }
}

/// Xorshift: not secure, but uniform enough to choose a member.
fn next_random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

impl fmt::Debug for ShareGroup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ShareGroup")
            .field("id", &self.id)
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}
