//! QoS 2 publishes of persistent sessions. Each attempt is stored before its host appends it.
//!
//! In a cluster, an attempt is abandoned if its connection closes without an outcome, even if its host is alive. The
//! owner stores that decision, [fences](crate::fence) the attempt and searches for its records. The client's retry
//! waits for the result. It then becomes a new attempt for the destinations that lack the message.
//!
//! A standalone broker has the outcomes of all its appends, so it searches only at startup. On a shared log, it
//! abandons the attempts of the previous process.

use super::Owner;
use super::effect::{AfterCommit, Effect, Ticket};
use crate::attach::{ExactlyOnceRequest, OwnerError, OwnerReply};
use crate::member::Incarnation;
use crate::session::in_flight::{Found, IncomingPublish, PublishStage};
use crate::time::Now;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> Owner<S> {
    /// A publisher's next steps; answered when they are stored.
    pub(super) fn handle_exactly_once(&mut self, ticket: Ticket, request: ExactlyOnceRequest, now: Now) {
        match self.store_steps(request, now.unix_ms) {
            Ok(reply) => self.outbox.push(Effect::AwaitCommit(AfterCommit::Answer(ticket, reply))),
            Err(error) => self.outbox.answer(ticket, Err(error)),
        }
    }

    fn store_steps(&mut self, request: ExactlyOnceRequest, now_ms: u64) -> Result<OwnerReply, OwnerError> {
        let ExactlyOnceRequest { client_id, connection, begin, again, settled, releases, deliveries } =
            request;
        let partition = self.partition_of(&client_id);
        let number = self.session_of(&client_id, connection);
        let queues = self.queues.served(partition).ok_or(OwnerError::Unavailable)?;
        let number = number?;
        let session = queues.sessions.get_mut(&client_id).filter(|session| session.id.number == number);
        let session = session.ok_or(OwnerError::TakenOver)?;
        let mut repeats = BTreeMap::new();
        for (packet_id, attempt_id) in again {
            let former = session.exactly_once.as_ref().and_then(|all| all.incoming(packet_id));
            let former = former.unwrap_or(IncomingPublish::new(attempt_id, now_ms));
            let repeat = match former.stage {
                PublishStage::Abandoned => return Err(OwnerError::Unavailable),
                PublishStage::Searched => former.again(attempt_id, now_ms),
                // The request itself is repeated.
                PublishStage::UnderWay | PublishStage::Settled => former,
            };
            repeats.insert(packet_id, repeat);
        }
        let new = begin
            .into_iter()
            .map(|(packet_id, unique_id)| (packet_id, IncomingPublish::new(unique_id, now_ms)));
        let writes = session.advance_incoming(releases, settled, new.chain(repeats.clone()));
        for (key, value) in writes.into_iter().chain(session.store_host_ids(deliveries)) {
            self.outbox.write(partition, key, value);
        }
        Ok(if repeats.is_empty() { OwnerReply::Stored } else { OwnerReply::Repeats(repeats) })
    }

    /// Abandons what a client has under way at `host`, or anywhere.
    pub(super) fn abandon_publishes(&mut self, client_id: &ByteString, host: Option<Incarnation>) {
        if !self.limits.has_peers {
            return;
        }
        let attempts = self.change_publishes(client_id, |publish| {
            publish.abandoned().filter(|_| host.is_none_or(|host| host == publish.host()))
        });
        if !attempts.is_empty() {
            self.outbox
                .push(Effect::AwaitCommit(AfterCommit::Abandoned { client_id: client_id.clone(), attempts }));
        }
    }

    /// The attempts of an [`Effect::Search`] are fenced; `found` has each of them.
    pub fn handle_searched(&mut self, client_id: &ByteString, found: &BTreeMap<u128, Found>, now: Now) {
        self.change_publishes(client_id, |publish| Some(publish.searched(*found.get(&publish.attempt_id)?)));
        let is_back = self.clients.attached(client_id).is_some();
        self.wills.handle_searched(client_id, found, is_back, now, &mut self.outbox);
    }

    /// Replaces and writes the unsettled publishes for which `change` has a value. Returns these.
    fn change_publishes(
        &mut self,
        client_id: &str,
        change: impl Fn(IncomingPublish) -> Option<IncomingPublish>,
    ) -> Vec<IncomingPublish> {
        let partition = self.partition_of(client_id);
        let session = self.queues.served(partition).and_then(|queues| queues.sessions.get_mut(client_id));
        let Some(session) = session.filter(|session| session.exactly_once.is_some()) else {
            return Vec::new();
        };
        let unsettled = session.exactly_once.iter().flat_map(|all| all.unsettled());
        let changed: BTreeMap<_, _> =
            unsettled.filter_map(|(id, publish)| Some((id, change(publish)?))).collect();
        for (key, value) in session.advance_incoming(Vec::new(), Vec::new(), changed.clone()) {
            self.outbox.write(partition, key, value);
        }
        changed.into_values().collect()
    }

    /// Goes on with the searches of the former owner. What is under way stays so while its host lives.
    pub(super) fn restore_publishes(&mut self) {
        for queues in self.queues.all_served() {
            for client_id in queues.sessions.client_ids(|session| session.exactly_once.is_some()) {
                let all = queues.sessions.get(&client_id).and_then(|session| session.exactly_once.as_ref());
                let mut attempts = Vec::new();
                for (_, publish) in all.iter().flat_map(|all| all.unsettled()) {
                    match publish.stage {
                        PublishStage::UnderWay if self.limits.has_peers => {
                            self.left_publishers.entry(publish.host()).or_default().insert(client_id.clone());
                        }
                        PublishStage::Abandoned => attempts.push(publish),
                        PublishStage::UnderWay | PublishStage::Settled | PublishStage::Searched => {}
                    }
                }
                if !attempts.is_empty() {
                    self.outbox.push(Effect::Search { client_id, attempts });
                }
            }
        }
    }

    /// Abandons what brokers had under way that died before they told this owner of their connections.
    pub fn handle_living(&mut self, is_alive: impl Fn(Incarnation) -> bool) {
        self.links.retain(&is_alive);
        let dead: Vec<_> = self.left_publishers.keys().copied().filter(|host| !is_alive(*host)).collect();
        for host in dead {
            for client_id in self.left_publishers.remove(&host).unwrap_or_default() {
                self.abandon_publishes(&client_id, Some(host));
            }
        }
    }
}
