//! Forwards messages to peers and from peers: numbered at QoS > 0, acknowledged when they are in the mailboxes, never
//! lost unnoticed.
//!
//! Each incarnation numbers what it forwards at QoS > 0 to each incarnation of a peer. A number is used up even if the
//! message cannot be sent, so that the receiver notices the gap: from the numbers, from the `Resume` of the next link,
//! or, if the sender never comes back, from how its last link ended.
//!
//! A message that cannot be forwarded stays unacknowledged while the sender's Lease lists the receiver. A receiver that
//! the last Lease of an expired sender lists has therefore missed no acknowledged message.

mod incoming;
mod outgoing;

use super::peer::end::LinkEnd;
use super::peer::lane::{OnCongestion, PushError};
use super::peer::link::Link;
use super::wire::deliver::{Forward, ForwardAck, Resume};
use super::wire::{Body, WireError};
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use incoming::Incoming;
use outgoing::Outgoing;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tidemill_cluster_api::{ForwardDone, Forwarded, Forwarder, LocalBroker};
use tidemill_core::member::{Member, MemberEpoch, MemberId};
use tidemill_core::record::{Record, RecordPrefix};

/// Messages that were not forwarded, and gaps; for metrics.
#[derive(Debug, Default)]
pub struct ForwardCounts {
    /// QoS 0 messages that were dropped because a lane was congested or a link down.
    pub shed: AtomicU64,
    /// QoS > 0 messages acknowledged to the publisher although a peer did not take them.
    pub given_up: AtomicU64,
    /// Gaps found in what peers sent.
    pub gaps: AtomicU64,
}

/// What the end of a peer's membership means for the messages that it forwarded to this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Its last link ended in a way that lost nothing.
    Clean,
    /// Its last link fell silent, but its Lease proves that it acknowledged no message that it could not forward.
    SilentWithoutGap,
    Gap,
}

/// Both directions of forwarding.
#[derive(Default)]
pub struct Forwards {
    outgoing: RwLock<BTreeMap<MemberId, Arc<Mutex<Outgoing>>>>,
    incoming: Mutex<BTreeMap<MemberId, Arc<Mutex<Incoming>>>>,
    congested_peers: Arc<AtomicUsize>,
    counts: Arc<ForwardCounts>,
}

impl Forwards {
    #[must_use]
    pub fn counts(&self) -> &Arc<ForwardCounts> {
        &self.counts
    }

    /// A link is up: tells the peer where the numbering stands, and forwards over this link from now on.
    pub fn link_up(&self, link: &Arc<Link>, broker: &dyn LocalBroker) {
        let entry = Arc::clone(self.incoming.lock().entry(link.peer().id.clone()).or_default());
        let lost = entry.lock().begin(link);
        if let Some(former) = lost {
            self.report_gap(&former, None, broker);
        }
        let new = || Arc::new(Mutex::new(Outgoing::new(Arc::clone(&self.congested_peers))));
        let entry = Arc::clone(self.outgoing.write().entry(link.peer().id.clone()).or_insert_with(new));
        let mut outgoing = entry.lock();
        let stale = outgoing.start(link);
        let resume = Resume { last_forward_sent: outgoing.last_sent() };
        let _ = link.send(Body::Resume(resume), OnCongestion::Waits);
        drop(outgoing);
        self.complete_unconfirmed(stale);
    }

    /// A link is down: defers what the peer did not take.
    pub fn link_down(&self, link: &Arc<Link>, end: &LinkEnd) {
        let entry = self.outgoing.read().get(&link.peer().id).cloned();
        entry.inspect(|entry| entry.lock().stop(link));
        let entry = self.incoming.lock().get(&link.peer().id).cloned();
        if let Some(entry) = entry {
            entry.lock().stop(link, end);
        }
    }

    /// Gives up the deferred forwards whose receivers are sure to notice the gap. See
    /// [`tidemill_cluster_api::Coordination::forward_wait`].
    pub fn release_deferred(&self, forward_wait: impl Fn(&MemberId) -> Option<Duration>, now: Instant) {
        let mut released = Vec::new();
        for (peer, entry) in self.outgoing.read().iter() {
            released.extend(entry.lock().release_deferred(|| forward_wait(peer), now));
        }
        self.complete_unconfirmed(released);
    }

    /// Notes the peers without a link whose Leases omit this broker. They acknowledge what they cannot forward.
    pub fn note_omissions(&self, is_omitted_by: impl Fn(&Member) -> bool) {
        self.incoming.lock().values().for_each(|entry| entry.lock().note_omission(&is_omitted_by));
    }

    /// Called every 250 ms: breaks a link whose peer has not taken a forward for 2 s.
    pub fn tick(&self, link: &Arc<Link>) {
        let entry = self.outgoing.read().get(&link.peer().id).cloned();
        if entry.is_some_and(|entry| entry.lock().tick(link)) {
            link.break_off(LinkEnd::NoAnswer);
        }
    }

    /// Handles the peer's acknowledgement of forwards.
    ///
    /// # Errors
    ///
    /// [`WireError::Value`] when it acknowledges what was not sent.
    pub fn handle_ack(&self, link: &Arc<Link>, ack: ForwardAck) -> Result<(), WireError> {
        let entry = self.outgoing.read().get(&link.peer().id).cloned();
        let taken = match entry {
            Some(entry) => entry.lock().take_up_to(link, ack.up_to)?,
            None => Vec::new(),
        };
        taken.into_iter().for_each(|done| done());
        Ok(())
    }

    /// Handles the state of the peer's numbering at the start of its link.
    pub fn handle_resume(&self, link: &Arc<Link>, resume: Resume, broker: &dyn LocalBroker) {
        let entry = self.incoming.lock().get(&link.peer().id).cloned();
        if let missing @ Some(1..) = entry.map(|entry| entry.lock().resume(link, resume.last_forward_sent)) {
            self.report_gap(link.peer(), missing, broker);
        }
    }

    /// Takes forwards that arrived together, and acknowledges them in one frame.
    ///
    /// # Errors
    ///
    /// [`WireError::Record`] when a record is malformed, [`WireError::Missing`] before `Resume`.
    pub fn handle_forwards(
        &self,
        link: &Arc<Link>,
        forwards: &mut Vec<Forward>,
        broker: &dyn LocalBroker,
    ) -> Result<(), WireError> {
        if forwards.is_empty() {
            return Ok(());
        }
        let mut messages = decode(forwards)?;
        let entry = self.incoming.lock().get(&link.peer().id).cloned();
        let entry = entry.ok_or(WireError::Missing { field: "resume" })?;
        let received = entry.lock().receive(link, &mut messages)?;
        if received.missing > 0 {
            self.report_gap(link.peer(), Some(received.missing), broker);
        }
        let taken = received.first.map(|first| {
            let link = Arc::clone(link);
            Box::new(move || {
                let ack = entry.lock().taken(&link, first);
                send_ack(&link, ack);
            }) as ForwardDone
        });
        broker.deliver_forwarded(&link.peer().id, &messages, taken);
        Ok(())
    }

    /// This incarnation is no longer a member. If it may have given up forwards to this broker, that is a gap. See
    /// [`tidemill_cluster_api::Coordination::forward_wait_of_expired`].
    pub fn drop_member(
        &self,
        member: &Member,
        forward_wait: impl Fn(MemberEpoch) -> Option<Duration>,
    ) -> Ending {
        let mut outgoing = self.outgoing.write();
        if outgoing.get(&member.id).is_some_and(|entry| entry.lock().is_to(member)) {
            let entry = outgoing.remove(&member.id);
            drop(outgoing);
            self.complete_unconfirmed(entry.map(|entry| entry.lock().take_all()).unwrap_or_default());
        } else {
            drop(outgoing);
        }
        let mut incoming = self.incoming.lock();
        let is_known = incoming.get(&member.id).is_some_and(|entry| entry.lock().is_from(member));
        let entry = if is_known { incoming.remove(&member.id) } else { None };
        drop(incoming);
        entry.map_or(Ending::Clean, |entry| entry.lock().ending(forward_wait))
    }

    /// Closes the clean sessions that may have missed messages of `sender`.
    pub fn report_gap(&self, sender: &Member, messages: Option<u64>, broker: &dyn LocalBroker) {
        self.counts.gaps.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            member = %sender.id,
            "messages from a peer were lost; disconnecting clean sessions that may have missed them"
        );
        broker.handle_lost_forwards(&sender.id, messages);
    }

    fn complete_unconfirmed(&self, done: Vec<ForwardDone>) {
        self.counts.given_up.fetch_add(done.len() as u64, Ordering::Relaxed);
        done.into_iter().for_each(|done| done());
    }
}

impl Forwarder for Forwards {
    fn forward(&self, to: &MemberId, record: &[u8], done: Option<ForwardDone>) {
        let Some(done) = done else { return self.forward_to_groups(to, record, Vec::new()) };
        let given_up = match self.outgoing.read().get(to) {
            Some(entry) => entry.lock().send(record, done),
            // Never linked, so it cannot have announced a route. It counts as gone.
            None => Some(done),
        };
        if let Some(done) = given_up {
            self.complete_unconfirmed(vec![done]);
        }
    }

    fn forward_burst(&self, to: &MemberId, records: &mut dyn Iterator<Item = &[u8]>) {
        let peers = self.outgoing.read();
        let mut outgoing = peers.get(to).map(|entry| entry.lock());
        let link = outgoing.as_mut().and_then(|outgoing| outgoing.link_to_flush());
        let shed =
            records.filter(|record| link.is_none_or(|link| link.queue_forward(0, record).is_err())).count();
        self.counts.shed.fetch_add(shed as u64, Ordering::Relaxed);
    }

    fn forward_to_groups(&self, to: &MemberId, record: &[u8], groups: Vec<String>) {
        let send = |link: &Arc<Link>| {
            if groups.is_empty() {
                link.queue_forward(0, record)
            } else {
                link.send(
                    Body::Forward(Forward { sequence: 0, record: Bytes::copy_from_slice(record), groups }),
                    OnCongestion::Shed,
                )
            }
        };
        if self.outgoing.read().get(to).and_then(|entry| entry.lock().link_to_flush().map(send))
            != Some(Ok(()))
        {
            self.counts.shed.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&self) {
        for entry in self.outgoing.read().values() {
            let link = entry.lock().take_unflushed();
            link.inspect(|link| link.flush());
        }
    }

    fn is_congested(&self) -> bool {
        self.congested_peers.load(Ordering::Relaxed) > 0
    }

    fn back_pressure(&self, peer: &MemberId) -> Option<BoxFuture<'static, ()>> {
        self.outgoing.read().get(peer)?.lock().back_pressure()
    }

    fn is_linked(&self, peer: &MemberId) -> bool {
        self.outgoing.read().get(peer).is_some_and(|entry| entry.lock().link().is_some())
    }
}

/// Decodes only the first message of each burst.
fn decode(forwards: &mut Vec<Forward>) -> Result<Vec<Forwarded>, WireError> {
    let (mut messages, mut prefix) = (Vec::<Forwarded>::with_capacity(forwards.len()), None::<RecordPrefix>);
    for Forward { sequence, record: mut encoded, groups } in forwards.drain(..) {
        let is_plain = sequence == 0 && groups.is_empty();
        if is_plain
            && let Some(start) = prefix.as_ref().and_then(|prefix| prefix.payload_start(&encoded))
            && let Some(first) = messages.last_mut()
        {
            encoded.advance(start);
            first.burst.push(encoded);
            continue;
        }
        let copy = is_plain.then(|| encoded.clone());
        let record = Record::decode(encoded)?;
        prefix = copy
            .filter(|_| !record.message.retain && record.unique_id.is_none())
            .map(|copy| RecordPrefix::of(&record, copy));
        messages.push(Forwarded { sequence, record, groups, burst: Vec::new() });
    }
    Ok(messages)
}

fn send_ack(link: &Arc<Link>, up_to: Option<u64>) {
    if let Some(up_to) = up_to {
        // A full control lane has broken the link; the sender then gives up what was not acknowledged.
        let _: Result<(), PushError> = link.send(Body::ForwardAck(ForwardAck { up_to }), OnCongestion::Waits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::member::Incarnation;
    use tidemill_core::record::Origin;

    #[test]
    fn a_burst_has_only_consecutive_messages_without_a_number_a_group_or_the_retain_flag() {
        let member = Member { id: MemberId::new(""), incarnation: Incarnation(0) };
        let mut record = Record::filler(Origin { member, producer: 0, sequence: 0 }, 1);
        let plain = Forward { sequence: 0, record: record.encode(), groups: Vec::new() };
        Arc::make_mut(&mut record.message).retain = true;
        for other in [
            Forward { sequence: 1, ..plain.clone() },
            Forward { groups: vec!["group".to_owned()], ..plain.clone() },
            Forward { record: record.encode(), ..plain.clone() },
        ] {
            let mut forwards = [&plain, &plain, &plain, &other, &other, &plain].map(Clone::clone).to_vec();
            let messages = decode(&mut forwards).unwrap();
            assert_eq!(Vec::from_iter(messages.iter().map(|one| one.burst.len())), [2, 0, 0, 0]);
        }
    }
}
