//! The link of each peer, what the peer has acknowledged, and whether its routes have arrived.

use super::own::Change;
use super::sender::{Outbox, Sender};
use crate::peer::link::Link;
use crate::wire::routes::RouteAck;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tidemill_cluster_api::ClusterView;
use tidemill_core::member::{Member, MemberId};

/// The current link of a peer.
struct Linked {
    link: Arc<Link>,
    outbox: Arc<Outbox>,
}

/// One incarnation of a peer.
pub(super) struct Peer {
    member: Member,
    linked: Option<Linked>,
    /// A snapshot from this link or an earlier one has been applied.
    is_complete: bool,
    /// It has acknowledged a snapshot of this broker.
    has_acknowledged: bool,
    /// A peer serves only after this broker has listed it as reachable, which needs its acknowledgement.
    /// Until then no route is late for it, and no gate waits for it.
    may_have_clients: bool,
    /// It has this broker's routes up to this sequence.
    acknowledged: u64,
    /// Acknowledgements that name a data frame which has not been handled yet, in order.
    waiting: VecDeque<RouteAck>,
}

impl Peer {
    pub(super) fn request_snapshot(&self) {
        if let Some(linked) = &self.linked {
            linked.outbox.request_snapshot();
        }
    }

    /// Handles an acknowledgement; returns whether it counts already.
    pub(super) fn acknowledge(&mut self, ack: RouteAck, data_received: u64) -> bool {
        if let Some(linked) = &self.linked {
            linked.outbox.acknowledge(ack.sequence);
        }
        (self.has_acknowledged, self.may_have_clients) = (true, true);
        self.waiting.push_back(ack);
        self.count_acks(data_received)
    }

    /// Counts acknowledgements whose data frames have been handled; returns whether there were any.
    pub(super) fn count_acks(&mut self, data_received: u64) -> bool {
        let mut counted = false;
        while let Some(ack) = self.waiting.front().copied() {
            if ack.data_sequence > data_received {
                break;
            }
            self.waiting.pop_front();
            self.acknowledged = self.acknowledged.max(ack.sequence);
            counted = true;
        }
        counted
    }
}

/// All peers that were ever linked and are members.
#[derive(Default)]
pub(super) struct Peers {
    peers: BTreeMap<MemberId, Peer>,
}

impl Peers {
    /// Returns the sender of the new link, which the caller runs.
    pub(super) fn start(&mut self, link: &Arc<Link>, view: &ClusterView) -> Sender {
        let member = link.peer().clone();
        let former = self.get(&member);
        let acknowledged_before = former.filter(|peer| peer.may_have_clients).map(|peer| peer.acknowledged);
        let outbox = Arc::<Outbox>::default();
        let peer = Peer {
            member: member.clone(),
            linked: Some(Linked { link: Arc::clone(link), outbox: Arc::clone(&outbox) }),
            is_complete: former.is_some_and(|peer| peer.is_complete),
            has_acknowledged: former.is_some_and(|peer| peer.has_acknowledged),
            may_have_clients: acknowledged_before.is_some() || serves(view, &member),
            acknowledged: acknowledged_before.unwrap_or(0),
            waiting: VecDeque::new(),
        };
        self.peers.insert(member.id, peer);
        Sender { link: Arc::clone(link), outbox, acknowledged_before }
    }

    /// A snapshot from `link` has been applied. The link may have closed in the meantime.
    pub(super) fn complete(&mut self, link: &Arc<Link>) {
        if let Some(peer) = self.peers.get_mut(&link.peer().id).filter(|peer| peer.member == *link.peer()) {
            peer.is_complete = true;
        }
    }

    pub(super) fn stop(&mut self, link: &Arc<Link>) {
        if let Some(peer) = self.over(link) {
            peer.linked = None;
            peer.waiting.clear();
        }
    }

    /// Whether an acknowledgement waits for a data frame.
    pub(super) fn acks_wait(&self) -> bool {
        self.peers.values().any(|peer| !peer.waiting.is_empty())
    }

    /// The peer whose current link this is.
    pub(super) fn over(&mut self, link: &Arc<Link>) -> Option<&mut Peer> {
        let peer = self.peers.get_mut(&link.peer().id)?;
        peer.linked.as_ref().is_some_and(|current| Arc::ptr_eq(&current.link, link)).then_some(peer)
    }

    /// Queues a change for all linked peers.
    pub(super) fn send(&self, change: &Arc<Change>) {
        for linked in self.peers.values().filter_map(|peer| peer.linked.as_ref()) {
            linked.outbox.push(change, &linked.link);
        }
    }

    /// The highest sequence that all linked peers with clients have acknowledged.
    pub(super) fn acknowledged_by_linked(&self) -> u64 {
        let linked = self.peers.values().filter(|peer| peer.linked.is_some() && peer.may_have_clients);
        linked.map(|peer| peer.acknowledged).min().unwrap_or(u64::MAX)
    }

    fn get(&self, member: &Member) -> Option<&Peer> {
        self.peers.get(&member.id).filter(|peer| peer.member == *member)
    }

    pub(super) fn acknowledged(&self, member: &Member) -> u64 {
        self.get(member).map_or(0, |peer| peer.acknowledged)
    }

    /// Whether this incarnation was ever linked, and may have served clients since.
    pub(super) fn may_have_clients(&self, member: &Member) -> bool {
        self.get(member).is_some_and(|peer| peer.may_have_clients)
    }

    /// Whether this incarnation and this broker have each had all routes of the other once.
    pub(super) fn has_exchanged(&self, member: &Member) -> bool {
        self.get(member).is_some_and(|peer| peer.is_complete && peer.has_acknowledged)
    }

    /// Whether all routes of this incarnation have arrived once.
    pub(super) fn is_complete(&self, member: &Member) -> bool {
        self.get(member).is_some_and(|peer| peer.is_complete)
    }

    /// The serving peers that were linked and have no link.
    pub(super) fn serving_without_link(&self, view: &ClusterView) -> Vec<Member> {
        let unlinked = self.peers.values().filter(|peer| peer.linked.is_none() && serves(view, &peer.member));
        unlinked.map(|peer| peer.member.clone()).collect()
    }

    /// The peers that are no longer members.
    pub(super) fn gone(&self, view: &ClusterView) -> Vec<Member> {
        let is_gone =
            |peer: &&Peer| view.members.get(&peer.member.id).is_none_or(|info| info.member != peer.member);
        self.peers.values().filter(is_gone).map(|peer| peer.member.clone()).collect()
    }

    /// Forgets peers that are no longer members; returns them.
    pub(super) fn retain(&mut self, view: &ClusterView) -> Vec<Member> {
        let gone = self.gone(view);
        self.peers.retain(|_, peer| !gone.contains(&peer.member));
        self.peers.values_mut().for_each(|peer| peer.may_have_clients |= serves(view, &peer.member));
        gone
    }
}

fn serves(view: &ClusterView, member: &Member) -> bool {
    view.members.get(&member.id).is_some_and(|info| info.member == *member && info.serving)
}
