//! What each peer has acknowledged, and whose routes count for each partition.

use super::mirror::Mirror;
use super::own::{Delta, OwnRoutes};
use crate::peer::lane::Crowding;
use crate::peer::link::Link;
use crate::wire::Body;
use crate::wire::routes::{PartitionChange, PartitionChangeKind, RouteAck};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tidemill_cluster_api::{ClusterView, LocalBroker};
use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};

/// One incarnation of a peer.
pub(super) struct Peer {
    member: Member,
    link: Option<Arc<Link>>,
    pub(super) mirror: Mirror,
    /// An earlier link has brought all its routes.
    was_complete: bool,
    /// It has this broker's routes up to this sequence.
    acknowledged: u64,
    /// Acknowledgements that name a data frame which has not been handled yet, in order.
    waiting: VecDeque<RouteAck>,
}

impl Peer {
    fn is_complete(&self) -> bool {
        self.was_complete || self.mirror.sequence().is_some()
    }

    /// Handles an acknowledgement; returns whether it counts already.
    pub(super) fn acknowledge(&mut self, ack: RouteAck, data_received: u64) -> bool {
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
    pub(super) fn start(&mut self, link: &Arc<Link>) {
        let member = link.peer().clone();
        let former = self.get(&member);
        let peer = Peer {
            member: member.clone(),
            link: Some(Arc::clone(link)),
            mirror: Mirror::default(),
            was_complete: former.is_some_and(Peer::is_complete),
            acknowledged: former.map_or(0, |peer| peer.acknowledged),
            waiting: VecDeque::new(),
        };
        self.peers.insert(member.id, peer);
    }

    pub(super) fn stop(&mut self, link: &Arc<Link>) {
        if let Some(peer) = self.over(link) {
            peer.link = None;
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
        peer.link.as_ref().is_some_and(|current| Arc::ptr_eq(current, link)).then_some(peer)
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        self.peers.values().filter_map(|peer| peer.link.clone()).collect()
    }

    fn get(&self, member: &Member) -> Option<&Peer> {
        self.peers.get(&member.id).filter(|peer| peer.member == *member)
    }

    pub(super) fn is_linked(&self, member: &Member) -> bool {
        self.get(member).is_some_and(|peer| peer.link.is_some())
    }

    pub(super) fn acknowledged(&self, member: &Member) -> u64 {
        self.get(member).map_or(0, |peer| peer.acknowledged)
    }

    /// Whether this incarnation was ever linked.
    pub(super) fn was_linked(&self, member: &Member) -> bool {
        self.get(member).is_some()
    }

    /// Whether all routes of this incarnation have arrived once.
    pub(super) fn is_complete(&self, member: &Member) -> bool {
        self.get(member).is_some_and(Peer::is_complete)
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
        gone
    }
}

/// The owner epoch that was heard last for each partition. Announcements with a lower one are ignored.
pub(super) struct Heard {
    epochs: BTreeMap<Partition, OwnerEpoch>,
    partitioning: Partitioning,
}

impl Heard {
    pub(super) fn new(partitioning: Partitioning) -> Self {
        Self { epochs: BTreeMap::new(), partitioning }
    }

    pub(super) fn partitions_of(&self, group: PartitionGroup) -> impl Iterator<Item = Partition> + '_ {
        self.partitioning.partitions_of(group)
    }

    /// Replaces all routes of a peer.
    pub(super) fn replace(&mut self, member: &MemberId, all: &Delta, broker: Option<&dyn LocalBroker>) {
        if let Some(broker) = broker {
            broker.set_live_routes(member, &all.live.added);
        }
        self.apply_partitions(&all.partitions, broker);
    }

    /// Applies changes of a peer's routes.
    pub(super) fn change(&mut self, member: &MemberId, delta: &Delta, broker: Option<&dyn LocalBroker>) {
        if let Some(broker) = broker.filter(|_| !delta.live.is_empty()) {
            broker.change_live_routes(member, &delta.live);
        }
        self.apply_partitions(&delta.partitions, broker);
    }

    /// Applies changes of this broker's own durable routes. The router itself takes care of its live ones.
    pub(super) fn change_own(&mut self, delta: &Delta, broker: Option<&dyn LocalBroker>) {
        self.apply_partitions(&delta.partitions, broker);
    }

    fn apply_partitions(&mut self, changes: &[PartitionChange], broker: Option<&dyn LocalBroker>) {
        for change in changes {
            self.apply_partition(change, broker);
        }
    }

    fn apply_partition(&mut self, change: &PartitionChange, broker: Option<&dyn LocalBroker>) {
        let heard = self.epochs.get(&change.partition).copied();
        if change.partition.0 >= self.partitioning.partition_count()
            || heard.is_some_and(|heard| change.epoch < heard)
        {
            return;
        }
        match change.kind {
            // The routes stay valid until the next owner announces its own.
            PartitionChangeKind::Releases => {}
            PartitionChangeKind::Replaces => {
                self.epochs.insert(change.partition, change.epoch);
                if let Some(broker) = broker {
                    broker.set_partition_routes(change.partition, &change.added);
                }
            }
            PartitionChangeKind::Amends => {
                if let Some(broker) = broker.filter(|_| heard == Some(change.epoch)) {
                    broker.change_partition_routes(change.partition, &change.added, &change.removed);
                }
            }
        }
    }
}

/// Sends all routes. They may exceed the bound of the queue, because the table that they come from bounds them.
pub(super) fn send_snapshot(own: &OwnRoutes, link: &Link) {
    for part in own.snapshot(link.data_sent()) {
        let _ = link.send(Body::RouteSnapshot(part), Crowding::Unbounded);
    }
}

/// Sends a change. If the lane is full, the link is broken; the next one begins with a snapshot.
pub(super) fn send_delta(own: &OwnRoutes, delta: &Delta, link: &Link) {
    for part in own.delta_frames(delta, link.data_sent()) {
        if link.send(Body::RouteDelta(part), Crowding::Waits).is_err() {
            return;
        }
    }
}

/// Acknowledges the peer's routes up to `sequence`; `None` requests all of them.
pub(super) fn send_ack(link: &Link, sequence: Option<u64>) {
    let ack = RouteAck {
        sequence: sequence.unwrap_or(0),
        data_sequence: link.data_sent(),
        wants_snapshot: sequence.is_none(),
    };
    let _ = link.send(Body::RouteAck(ack), Crowding::Waits);
}
