//! Sends messages to the hosts of their sessions, and handles the hosts' reports. A QoS 2 message is sent after its
//! packet ID is stored, so QoS 1 messages can overtake it.

use super::Owner;
use super::Queues;
use super::clients::Clients;
use super::effect::{AfterCommit, Effect, Outbox};
use super::groups::Groups;
use crate::attach::{Acked, Deliver, DeliveriesDone, Delivery, LinkNumber, QueueId, Release};
use crate::member::Member;
use crate::packet::PacketId;
use crate::partition::QueueKind;
use crate::time::Now;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// Messages in one frame to a host.
const FRAME_DELIVERIES_MAX: usize = 256;
/// Sessions that share one frame.
const FRAME_RECEIVERS_MAX: usize = 256;
/// Bytes of the messages in one frame; a larger message has a frame of its own, so that no frame is larger than one
/// message needs.
const FRAME_BYTES: usize = 32 * 1024;
/// About what a message adds to a frame besides its record and its identifiers.
const DELIVERY_BYTES: usize = 128;

impl<S: BuildHasher + Clone> Owner<S> {
    /// Sends what the queues have handed out since the last call. Above QoS 0, each queue has at most
    /// [`IN_FLIGHT_BYTES`](crate::queue::IN_FLIGHT_BYTES) and one message at its host.
    pub fn send_deliveries(&mut self) {
        let Queues::Loaded(partitions) = &mut self.queues else { return };
        for queues in partitions.values_mut() {
            // Messages that were delivered too often are dropped: their exchanges are over.
            for (slot, offset) in queues.queues.take_dropped() {
                if !queues.is_refused() {
                    queues.end_exchanges(slot, &[offset], &[], &[], &mut self.outbox);
                }
            }
            let handed_out = queues.take_handed_out(&mut self.outbox);
            for deliver in merge(&self.clients, handed_out.at_qos_0).into_iter().chain(handed_out.ready) {
                send(&self.clients, &self.groups, deliver, &mut self.outbox);
            }
            for deliver in handed_out.unstored {
                self.outbox.push(Effect::AwaitCommit(AfterCommit::Deliver(Box::new(deliver))));
            }
        }
    }

    /// Whether an [`Effect::Deliver`] or an [`Effect::Release`] may go to `host` over `link`, which is its current link. If
    /// not, the frame must be dropped. The next re-attach of the host repeats it.
    pub fn may_send(&mut self, host: &Member, link: Option<LinkNumber>) -> bool {
        self.links.admits(host, link)
    }

    fn is_restarting(&self, client_id: &str) -> bool {
        self.clients.attached(client_id).is_some_and(|attached| self.links.is_restarting(&attached.host))
    }

    /// The packet ids of deliveries are stored: they leave if their connection still exists. Otherwise the next one
    /// gets them.
    pub(super) fn send_stored(&mut self, deliver: Deliver) {
        if self.is_restarting(&deliver.queue.name) {
            return;
        }
        let Some(queues) = self.queues.served(deliver.partition) else { return };
        let session = queues.sessions.get_mut(&deliver.queue.name);
        let Some(session) = session.filter(|session| session.id == deliver.queue) else { return };
        session.note_ids_stored(deliver.deliveries.iter().map(|delivery| delivery.offset));
        send(&self.clients, &self.groups, deliver, &mut self.outbox);
    }

    /// PUBRECs are stored: the host, wherever the client is now, sends PUBREL.
    pub(super) fn release(&mut self, session: QueueId, mut packet_ids: Vec<PacketId>) {
        // A re-attach repeats releases, and the first PUBREL may have been completed since.
        let partition = self.partition_of(&session.name);
        let stored = self.queues.served(partition).and_then(|queues| queues.sessions.get(&session.name));
        let Some(exchanges) = stored.and_then(|stored| stored.exactly_once.as_ref()) else { return };
        packet_ids.retain(|packet_id| exchanges.is_released(*packet_id));
        let attached = self.clients.attached(&session.name).filter(|_| !self.is_restarting(&session.name));
        if let Some(attached) = attached.filter(|attached| attached.session == session.number) {
            let release = Release { receiver: attached.receiver(&session.name), packet_ids };
            self.outbox.push(Effect::Release { host: attached.host.clone(), release });
        }
    }

    /// Handles what a client has finished. What an earlier connection has finished counts unless the queue has handed
    /// it to the newest one since.
    pub(super) fn handle_acked(&mut self, acked: &Acked, now: Now) {
        let Acked { receiver, queue, partition, done } = acked;
        if queue.kind == QueueKind::SharedGroup {
            return self.handle_group_acked(acked, now);
        }
        let attached = self.clients.attached(&receiver.client_id);
        // The host may still use the epoch that an earlier owner gave the connection.
        let current = attached.filter(|attached| attached.is(receiver.connection));
        let current = current.map(|attached| attached.receiver(&receiver.client_id));
        let Some(queues) = self.queues.served(*partition) else { return };
        let Some(slot) = queues.queues.slot(queue) else { return };
        let DeliveriesDone { finished, received, completed, retained, other_load: _ } = done;
        queues.queues.handle_done(slot, finished, current.as_ref(), now.unix_ms);
        queues.queues.handle_done(slot, received, current.as_ref(), now.unix_ms);
        // The newer connection repeats the PUBREL, and may have reused the packet ID since.
        let completed = if attached.is_some() && current.is_none() { &[] } else { &completed[..] };
        queues.end_exchanges(slot, finished, received, completed, &mut self.outbox);
        if current.is_some() {
            for filter in retained {
                queues.forget_retained_due(queue, filter, &mut self.outbox);
            }
        }
    }
}

/// Combines the equal QoS 0 deliveries of the sessions at one host. No window limits them, so a copy for each session
/// would overflow the link.
fn merge<S: BuildHasher>(clients: &Clients<S>, delivers: Vec<Deliver>) -> Vec<Deliver> {
    let (mut merged, mut places) = (Vec::<Deliver>::new(), BTreeMap::new());
    for deliver in delivers {
        let attached = clients.attached(&deliver.receiver.client_id);
        let Some(attached) = attached.filter(|one| one.connection == deliver.receiver.connection) else {
            continue;
        };
        let content = deliver.deliveries.iter().map(|one| (one.offset, one.retain, one.identifiers.clone()));
        let place = places.entry((&attached.host, content.collect::<Vec<_>>())).or_insert(merged.len());
        if let Some(first) =
            merged.get_mut(*place).filter(|first| first.others.len() + 1 < FRAME_RECEIVERS_MAX)
        {
            first.others.push((deliver.receiver, deliver.queue.number));
        } else {
            *place = merged.len();
            merged.push(deliver);
        }
    }
    merged
}

/// Sends deliveries to the host of their receiver, in frames that every link accepts. If the connection is gone they
/// are dropped: the queue hands them out again.
fn send<S: BuildHasher>(clients: &Clients<S>, groups: &Groups, deliver: Deliver, outbox: &mut Outbox) {
    let Deliver { receiver, queue, partition, deliveries, others } = deliver;
    let host = if queue.kind == QueueKind::SharedGroup {
        groups.host_of(&queue.name, &receiver)
    } else {
        let attached = clients.attached(&receiver.client_id);
        attached.filter(|one| one.connection == receiver.connection).map(|one| &one.host)
    };
    let Some(host) = host else { return };
    let mut send_frame = |deliveries: Vec<Delivery>| {
        if !deliveries.is_empty() {
            let (host, receiver, queue) = (host.clone(), receiver.clone(), queue.clone());
            let deliver = Deliver { receiver, queue, partition, deliveries, others: others.clone() };
            outbox.push(Effect::Deliver { host, deliver });
        }
    };
    let (mut bytes, mut frame) = (0, Vec::new());
    for delivery in deliveries {
        let more = frame_bytes(&delivery);
        if bytes + more > FRAME_BYTES || frame.len() >= FRAME_DELIVERIES_MAX {
            bytes = 0;
            send_frame(std::mem::take(&mut frame));
        }
        bytes += more;
        frame.push(delivery);
    }
    send_frame(frame);
}

/// About what a message adds to a frame.
fn frame_bytes(delivery: &Delivery) -> usize {
    delivery.message.queue_bytes() + size_of::<u32>() * delivery.identifiers.len() + DELIVERY_BYTES
}
