//! A fixture that runs successive owners on the same state. The test controls the clock, the commits and the hosts.

use super::{TestOwner, request};
use crate::attach::{
    AttachGrant, AttachRequest, Attachment, Detach, HostAttachments, OwnerError, OwnerNotice, OwnerReply,
    OwnerRequest, WillOutcome,
};
use crate::member::{MemberId, OwnerEpoch};
use crate::owner::effect::{AfterCommit, Effect, Ticket};
use crate::owner::partition::store::Counts;
use crate::owner::stored::{Deletion, StoredGroup};
use crate::owner::{Owner, OwnerLimits};
use crate::partition::{Offset, Partition, Partitioning};
use crate::queue::limits::QueueLimits;
use crate::time::Now;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::hash::BuildHasherDefault;

pub(super) const PARTITION: Partition = Partition(0);

pub(super) struct Stage {
    pub(super) owner: TestOwner,
    pub(super) now: Now,
    pub(super) state: BTreeMap<Bytes, Bytes>,
    pub(super) log_end: Offset,
    /// Whether commits go through.
    pub(super) stores: bool,
    /// Members that do not re-attach.
    pub(super) silent: Vec<MemberId>,
    pub(super) answers: Vec<Result<OwnerReply, OwnerError>>,
    /// The effects that are not carried out here.
    effects: Vec<Effect>,
    written: Vec<(Bytes, Option<Bytes>)>,
    pub(super) waiting: Vec<AfterCommit>,
    tickets: u64,
}

fn owner(epoch: u32, has_peers: bool, now: Now) -> TestOwner {
    let limits = OwnerLimits { subscriptions: 10, key_bytes: 1_024, has_peers };
    Owner::new(
        Partitioning::new(1, 1).unwrap(),
        OwnerEpoch(epoch),
        limits,
        &BuildHasherDefault::default(),
        now,
    )
}

impl Stage {
    pub(super) fn in_cluster() -> Self {
        Self::new(true)
    }

    pub(super) fn new(has_peers: bool) -> Self {
        let now = Now::default();
        let mut stage = Self {
            owner: owner(1, has_peers, now),
            now,
            state: BTreeMap::new(),
            log_end: 0,
            stores: true,
            silent: Vec::new(),
            answers: Vec::new(),
            effects: Vec::new(),
            written: Vec::new(),
            waiting: Vec::new(),
            tickets: 0,
        };
        stage.load();
        stage
    }

    /// The owner dies, and the next one has not loaded the state yet.
    pub(super) fn crash(&mut self) {
        self.owner = owner(self.owner.epoch().0 + 1, self.owner.limits.has_peers, self.now);
        (self.written, self.waiting, self.stores) = (Vec::new(), Vec::new(), false);
        self.pass(0);
    }

    pub(super) fn load(&mut self) {
        let mut stored = StoredGroup::default();
        self.state.iter().for_each(|(key, value)| stored.add(PARTITION, key.clone(), value.clone()).unwrap());
        let logs = [(PARTITION, 0..self.log_end)].into();
        let loaded = stored.build(
            &mut BTreeMap::new(),
            &logs,
            Deletion::ByOwner,
            self.owner.epoch(),
            QueueLimits::NONE,
            &BuildHasherDefault::default(),
        );
        self.owner.handle_loaded(loaded, self.now);
        self.stores = true;
        self.pass(0);
    }

    pub(super) fn change_owner(&mut self) {
        self.crash();
        self.load();
    }

    pub(super) fn pass(&mut self, secs: u64) {
        self.now = Now {
            unix_ms: self.now.unix_ms + secs * 1_000,
            monotonic_ms: self.now.monotonic_ms + secs * 1_000,
        };
        self.owner.handle_members(&self.silent, self.now);
        self.owner.handle_timeout(self.now);
        self.settle();
    }

    /// Carries out effects and commits until nothing waits.
    pub(super) fn settle(&mut self) {
        self.owner.send_deliveries();
        self.carry_out();
        while self.stores {
            self.owner.store_cursors(PARTITION, Counts::Stored, |key, value| {
                self.written.push((key.encode(), value))
            });
            self.owner.store_partition(PARTITION);
            self.carry_out();
            for (key, value) in self.written.drain(..) {
                self.state.remove(&key);
                self.state.extend(value.map(|value| (key, value)));
            }
            if self.waiting.is_empty() {
                return;
            }
            self.waiting.drain(..).for_each(|after| self.owner.handle_committed(after));
            self.carry_out();
        }
    }

    #[allow(clippy::wildcard_enum_match_arm, reason = "all others are for the test to look at")]
    fn carry_out(&mut self) {
        while let Some(effect) = self.owner.poll_effect() {
            match effect {
                Effect::Write { key, value, .. } => self.written.push((key.encode(), value)),
                Effect::AwaitCommit(after) => self.waiting.push(after),
                Effect::Answer { answer, .. } => self.answers.push(answer),
                Effect::Confirm { ticket, client_id, reply } => {
                    self.answers.push(Ok(reply));
                    self.owner.handle_confirmed(&client_id, ticket, true, self.now);
                }
                Effect::FindLogEnd { ticket, .. } => self.owner.handle_log_end(ticket, Some(self.log_end)),
                Effect::Announce { ticket, .. } => self.owner.handle_routed(ticket, true),
                other => self.effects.push(other),
            }
        }
    }

    /// What `pick` makes of the effects since the last call.
    pub(super) fn take<T>(&mut self, pick: impl FnMut(Effect) -> Option<T>) -> Vec<T> {
        self.settle();
        self.effects.drain(..).filter_map(pick).collect()
    }

    /// `None` while it waits.
    pub(super) fn ask(&mut self, request: impl Into<OwnerRequest>) -> Option<Result<OwnerReply, OwnerError>> {
        self.tickets += 1;
        self.owner.handle_request(Ticket(self.tickets), request.into(), self.now);
        self.settle();
        self.answers.pop()
    }

    pub(super) fn tell(&mut self, notice: OwnerNotice) {
        self.owner.handle_notice(notice, self.now);
        self.settle();
    }

    pub(super) fn attach(&mut self, request: &AttachRequest) -> (Attachment, AttachGrant) {
        let Some(Ok(OwnerReply::Attached(grant))) = self.ask(request.clone()) else { panic!("not let in") };
        let (session, first) = (grant.session, grant.connection);
        (
            Attachment {
                request: request.clone(),
                session,
                first,
                connection: first,
                done: Vec::new(),
                in_flight: Vec::new(),
            },
            *grant,
        )
    }

    pub(super) fn reattach(&mut self, client: &mut Attachment) {
        let attachments = HostAttachments { attached: vec![client.clone()], ..HostAttachments::default() };
        let answer = self.ask(OwnerRequest::Reattach { host: request().host, attachments });
        let Some(Ok(OwnerReply::Reattached(results))) = answer else { panic!("{answer:?}") };
        client.connection = results[0].unwrap();
    }

    pub(super) fn end(&mut self, client: &Attachment, will: WillOutcome) {
        self.tell(OwnerNotice::Detach(end_of(client, will)));
    }

    pub(super) fn lose_host(&mut self) {
        self.owner.handle_dead_hosts(&[request().host].into(), self.now);
        self.owner.handle_living(|_| false);
        self.settle();
    }
}

pub(super) fn end_of(client: &Attachment, will: WillOutcome) -> Detach {
    Detach {
        will,
        in_flight: Some(Box::default()),
        ..Detach::unbegun(client.request.client_id.clone(), client.first)
    }
}
