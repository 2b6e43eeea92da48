//! One shared subscription: its members, the choice of the member that gets a message, and the backlog while all are full.

use super::MemberLeaves;
use crate::mailbox::{LiveDelivery, Mailbox, MailboxLimits, Offer, WriteBatch};
use crate::metrics::{DropReason, Metrics};
use bytestring::ByteString;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidemill_core::member::MemberId;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, SubscriptionOptions};
use tidemill_core::shared::backlog::Backlog;
use tidemill_core::shared::brokers::Brokers;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::shared::{Members, PublishKeys, ShareId};
use tidemill_core::topic::SharedFilter;

/// One group. Cached matches refer to the group, not to its members, so they stay valid when members change.
pub(in crate::router) struct ShareGroup {
    id: ShareId,
    target: SharedFilter,
    /// `target` as a text, for peers.
    name: String,
    pub(super) has_queue: AtomicBool,
    /// A member has been granted QoS 2.
    pub(super) takes_qos_2: AtomicBool,
    metrics: Metrics,
    /// Number of groups of the broker with a backlog.
    backlogs: Arc<AtomicUsize>,
    state: Mutex<State>,
}

struct State {
    connected: Members<ConnectedMember>,
    /// Empty outside of a cluster.
    brokers: Brokers,
    /// Disconnected persistent sessions, with the QoS of their subscription.
    away: BTreeMap<ByteString, QoS>,
    /// Messages that no member had room for. They are older than any new publish, so they are delivered first.
    backlog: Backlog,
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
}

impl ShareGroup {
    pub(super) fn new(
        id: ShareId,
        target: SharedFilter,
        strategy: Strategy,
        limits: MailboxLimits,
        metrics: &Metrics,
        backlogs: &Arc<AtomicUsize>,
    ) -> Self {
        let state = State {
            connected: Members::new(strategy),
            brokers: Brokers::new(strategy),
            away: BTreeMap::new(),
            backlog: Backlog::new(limits.messages, limits.bytes),
            random: RandomState::new().hash_one(id) | 1,
        };
        let (metrics, backlogs) = (metrics.clone(), Arc::clone(backlogs));
        Self {
            id,
            name: target.to_string(),
            has_queue: AtomicBool::new(false),
            takes_qos_2: AtomicBool::new(false),
            target,
            metrics,
            backlogs,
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
        self.change(|state| {
            let is_next = message.qos == QoS::AtMostOnce || {
                state.drain(self.id, batch);
                state.backlog.is_empty()
            };
            if !is_next || !state.hand_out(self.id, message, batch) {
                self.keep_or_drop(state, message);
            }
        });
    }

    /// Adds a message above QoS 0 to the backlog if a member may take it later: one that is connected and full, or a disconnected
    /// session that subscribed above QoS 0. Otherwise the message is dropped.
    fn keep_or_drop(&self, state: &mut State, message: &Arc<Message>) {
        if message.qos != QoS::AtMostOnce && state.keeps() {
            self.report_drops(state.backlog.push(Arc::clone(message)), DropReason::SharedBacklogFull);
        } else if state.connected.is_empty() {
            self.metrics.record_group_drop(&self.name, message, DropReason::NoSharedMember);
        } else {
            self.metrics.report_group_drop(&self.name, message, DropReason::MailboxFull);
        }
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
            let gone = state.backlog.push_older(messages);
            self.report_drops(gone, DropReason::SharedBacklogFull);
            state.drain(self.id, batch);
        });
    }

    /// Delivers the backlog as far as members have room.
    pub(super) fn drain(&self, batch: &mut WriteBatch) {
        self.change(|state| state.drain(self.id, batch));
    }

    /// Changes the state, and updates the number of groups with a backlog.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let had_backlog = !state.backlog.is_empty();
        let result = change(&mut state);
        match (had_backlog, !state.backlog.is_empty()) {
            (false, true) => drop(self.backlogs.fetch_add(1, Ordering::Relaxed)),
            (true, false) => drop(self.backlogs.fetch_sub(1, Ordering::Relaxed)),
            (false, false) | (true, true) => {}
        }
        result
    }
}

impl State {
    /// Offers a message to the chosen member, then to the others in order. False if none has room.
    fn hand_out(&mut self, share: ShareId, message: &Arc<Message>, batch: &mut WriteBatch) -> bool {
        let keys = PublishKeys {
            publisher: &message.publisher,
            topic: message.topic.as_str(),
            random: next_random(&mut self.random),
        };
        for place in self.connected.choose(keys, |member| member.mailbox.load()) {
            let Some(member) = self.connected.at(place) else { continue };
            let delivery = LiveDelivery {
                message,
                qos: message.qos.min(member.qos),
                retain: message.retain && member.retain_as_published,
                identifiers: member.identifiers.as_ref(),
            };
            match member.mailbox.offer(delivery, share, batch) {
                Offer::Taken => {
                    self.connected.handle_taken(place);
                    return true;
                }
                Offer::Full | Offer::Closed => {}
            }
        }
        false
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
