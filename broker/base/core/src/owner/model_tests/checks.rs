//! Carries out the effects of the owner, and checks them against the model.

use super::*;

impl Model {
    pub(super) fn carry_out(&mut self) {
        while let Some(effect) = self.owner.poll_effect() {
            match effect {
                Effect::Answer { ticket, answer } => self.check_answer(ticket, answer),
                Effect::Confirm { ticket, client_id, reply } => {
                    let is_received = self.check_confirmed(ticket, &client_id, reply);
                    self.owner.handle_confirmed(&client_id, ticket, is_received, self.now);
                }
                Effect::Conflict(conflict) => self.owner.handle_conflict(*conflict, false, self.now),
                Effect::Retry(attach) => {
                    if self.asked[&attach.ticket()].is_gone {
                        self.asked.remove(&attach.ticket());
                    } else {
                        self.owner.handle_attach(*attach, self.now);
                    }
                }
                Effect::TakeOver { client_id, attach, .. } => match attach {
                    Some(ticket) => self.taken_over.push((client_id, ticket)),
                    None => drop(self.disconnect(&client_id)),
                },
                Effect::Deliver { deliver, .. } => self.check_delivered(deliver),
                Effect::Release { release, .. } => {
                    let name = release.receiver.client_id;
                    let queue = QueueId { kind: QueueKind::Session, number: self.sessions[&name].0, name };
                    for packet_id in &release.packet_ids {
                        let out = self.session_out(&queue, *packet_id);
                        assert!(out.is_some_and(|out| out.released), "PUBREL leaves when PUBREC is stored");
                    }
                    let done = DeliveriesDone { completed: release.packet_ids, ..DeliveriesDone::default() };
                    self.report(queue, release.receiver.connection, done);
                }
                Effect::Write { partition, key, value } => {
                    self.written.insert((partition, key.encode()), value);
                }
                Effect::AwaitCommit(after) => self.waiting.push(after),
                Effect::FindLogEnd { ticket, .. } => self.log_ends.push(ticket),
                Effect::Announce { ticket, .. } => self.gates.push(ticket),
                Effect::FindRetained { ticket, filters } => self.owner.handle_retained(ticket, &filters),
                Effect::StoreSoon
                | Effect::Withdraw { .. }
                | Effect::SetRoutes { .. }
                | Effect::PublishWill(_)
                | Effect::WillDropped(_)
                | Effect::EventsDropped(_)
                | Effect::Search { .. }
                | Effect::SetGroupPath(..)
                | Effect::ResetReader { .. }
                | Effect::RaiseEpoch(_)
                | Effect::QueueDeleted(..)
                | Effect::SessionExpired(_) => {}
            }
        }
    }

    fn check_answer(&mut self, ticket: Ticket, answer: Result<OwnerReply, OwnerError>) {
        let asked = self.asked.remove(&ticket).expect("each request is answered once");
        match (asked.request, answer) {
            (OwnerRequest::Attach(request), Err(OwnerError::NotAuthorized)) => {
                let other = self.sessions.get(&request.client_id).map(|(_, user, _)| user);
                let attached = self.connected.get(&request.client_id).map(|one| &one.request.user);
                assert!(other.or(attached).is_some_and(|user| *user != request.user));
            }
            (OwnerRequest::Reattach { attachments, .. }, Ok(OwnerReply::Reattached(results))) => {
                for (attachment, result) in attachments.attached.iter().zip(results) {
                    let connected = self.connected.get_mut(&attachment.request.client_id).unwrap();
                    connected.connection = result.expect("no newer connection is known");
                }
            }
            (_, Ok(reply)) => panic!("{reply:?} must be confirmed"),
            (_, Err(_)) => {}
        }
    }

    /// Returns whether somebody still waits for the answer.
    fn check_confirmed(&mut self, ticket: Ticket, client_id: &ByteString, reply: OwnerReply) -> bool {
        let Asked { request, is_gone } = self.asked.remove(&ticket).expect("each request is answered once");
        match (request, reply) {
            (OwnerRequest::Attach(request), OwnerReply::Attached(grant)) => {
                self.check_granted(&request, &grant);
                if is_gone {
                    self.end_if_clean(client_id, &request);
                } else {
                    let (session, connection) = (grant.session, grant.connection);
                    let connected = Connected {
                        request: *request,
                        session,
                        first: connection,
                        connection,
                        has: Vec::new(),
                        seen: BTreeMap::new(),
                    };
                    self.connected.insert(client_id.clone(), connected);
                }
            }
            (OwnerRequest::Subscribe(request), OwnerReply::Subscriptions(reasons)) => {
                let target = request.subscriptions[0].target.clone();
                if !reasons[0].is_failure() {
                    assert!(self.routed.contains(&ticket), "every member has the route");
                    let stored = self.subscription(client_id, target.clone());
                    assert!(stored.is_some_and(|stored| stored.end.is_none()), "it is stored");
                    if let Some((_, _, subscriptions)) = self.sessions.get_mut(client_id) {
                        subscriptions.insert(target.to_string());
                    }
                }
            }
            (OwnerRequest::Unsubscribe(request), OwnerReply::Subscriptions(_)) => {
                let target = request.targets[0].clone();
                let stored = self.subscription(client_id, target.clone());
                assert!(stored.is_none_or(|stored| stored.end.is_some()), "its end is stored");
                let is_replaced =
                    self.connected.get(client_id).is_some_and(|new| new.connection != request.connection);
                if let Some((_, _, subscriptions)) = self.sessions.get_mut(client_id) {
                    let is_removed = subscriptions.remove(&target.to_string());
                    assert!(!(is_removed && is_replaced), "a new connection keeps what it was granted");
                }
            }
            (request, reply) => panic!("{request:?} must not be answered with {reply:?}"),
        }
        !is_gone
    }

    fn check_granted(&mut self, request: &AttachRequest, grant: &AttachGrant) {
        let client_id = &request.client_id;
        assert!(!self.connected.contains_key(client_id), "the old connection is closed before");
        assert!(!self.ended.contains(&grant.session), "a session that has ended does not come back");
        let known = self.sessions.get(client_id);
        assert!(known.is_none_or(|(_, user, _)| *user == request.user), "a session belongs to its user");
        let is_persistent = grant.session_present || request.lifetime != SessionLifetime::Clean;
        let stored: Vec<_> = self
            .stored_sessions(client_id)
            .into_iter()
            .filter(|(number, _)| !self.ended.contains(number))
            .map(|(number, meta)| (number, meta.connection))
            .collect();
        let expected = is_persistent.then_some((grant.session, grant.connection));
        assert_eq!(stored, Vec::from_iter(expected), "what the client is told is stored, and nothing else");
        if grant.session_present {
            assert!(!request.clean_start);
            assert!(known.is_none_or(|(number, ..)| *number == grant.session));
        } else {
            self.ended.extend(self.sessions.remove(client_id).map(|(number, ..)| number));
        }
        if is_persistent {
            let new = || (grant.session, request.user.clone(), BTreeSet::new());
            let (_, _, subscriptions) = self.sessions.entry(client_id.clone()).or_insert_with(new);
            // The grant decides the result of a change that the previous connection has left unfinished.
            let granted: BTreeSet<_> = grant.subscriptions.iter().map(|one| one.target.to_string()).collect();
            let is_unsubscribing = self.asked.values().any(|asked| {
                matches!(&asked.request, OwnerRequest::Unsubscribe(request) if request.client_id == *client_id)
            });
            assert!(subscriptions.is_subset(&granted) || is_unsubscribing, "a subscription is lost");
            *subscriptions = granted;
        }
    }

    fn check_delivered(&mut self, deliver: Deliver) {
        for delivery in &deliver.deliveries {
            if let Some(packet_id) = delivery.packet_id {
                let out = self.session_out(&deliver.queue, packet_id);
                assert_eq!(
                    out.map(|out| out.offset),
                    Some(delivery.offset),
                    "a packet id is stored before use"
                );
            }
        }
        let ReceiverId { client_id, connection } = &deliver.receiver;
        let connected = self.connected.get(client_id).expect("it goes to a connected client");
        assert_eq!(connected.connection, *connection);
        self.send(deliver);
    }

    fn session_out(&self, queue: &QueueId, packet_id: PacketId) -> Option<SessionOut> {
        let key = StateKey::SessionOut { session: queue.clone(), packet_id };
        let partition = self.owner.partition_of(&queue.name);
        let value = self.stored.get(&(partition, key.encode()))?.clone()?;
        Some(SessionOut::decode(value).unwrap())
    }

    fn subscription(&self, client_id: &ByteString, target: SubscriptionTarget) -> Option<Subscription> {
        let (number, ..) = self.sessions.get(client_id)?;
        let queue = QueueId { kind: QueueKind::Session, name: client_id.clone(), number: *number };
        let key = StateKey::Subscription { queue, target };
        let value = self.stored.get(&(self.owner.partition_of(client_id), key.encode()))?.clone()?;
        Some(*Versions::decode(value).unwrap().last())
    }

    fn stored_sessions(&self, client_id: &str) -> Vec<(SessionNumber, SessionMeta)> {
        let metas = self.stored.iter().filter_map(|((_, key), value)| {
            match (StateKey::decode(key.clone()).unwrap(), value) {
                (StateKey::Meta { queue }, Some(value)) if queue.name == client_id => {
                    Some((queue.number, SessionMeta::decode(value.clone()).unwrap()))
                }
                _ => None,
            }
        });
        metas.collect()
    }

    /// Offers the records that queues behind the head need.
    fn read_behind_of(&mut self, partition: Partition) {
        let Some(queues) = self.owner.served(partition) else { return };
        let mut last = None;
        while let Some(slot) = queues.queues.next_lagging(last) {
            last = Some(slot);
            while let Some(from) = queues.queues.wanted_from(slot).filter(|from| *from < self.log_end) {
                let read = ReadBehind { from, offset: from, message: &message() };
                if queues.queues.handle_behind(slot, read, 0) != CatchUp::Continue {
                    break;
                }
            }
            if let Some(from) = queues.queues.wanted_from(slot).filter(|from| *from >= self.log_end) {
                queues.queues.handle_behind_end(slot, from, self.log_end);
            }
        }
    }

    pub(super) fn read_behind(&mut self) {
        self.read_behind_of(Partition(0));
        self.read_behind_of(Partition(1));
    }

    /// A new owner opens the group.
    pub(super) fn load(&mut self) {
        let mut stored = StoredGroup::default();
        for ((partition, key), value) in &self.stored {
            if let Some(value) = value {
                stored.add(*partition, key.clone(), value.clone()).unwrap();
            }
        }
        let logs = [Partition(0), Partition(1)].map(|partition| (partition, 0..self.log_end));
        let hasher = BuildHasherDefault::default();
        let (deletion, epoch) = (Deletion::ByOthers, OwnerEpoch(self.epoch));
        let mut loaded =
            stored.build(&mut BTreeMap::new(), &logs.into(), deletion, epoch, QueueLimits::NONE, &hasher);
        assert!(loaded.refused.is_empty());
        for queues in loaded.partitions.values_mut() {
            for offset in queues.queues.head()..self.log_end {
                queues.queues.handle_record(offset, &message(), 0);
            }
        }
        self.owner.handle_loaded(loaded, self.now);
    }

    pub(super) fn crash(&mut self, is_committed: bool, is_host_alive: bool) {
        if let Some((written, _)) = self.committing.take().filter(|_| is_committed) {
            self.stored.extend(written);
        }
        self.epoch += 10;
        self.owner = new_owner(self.epoch);
        self.written.clear();
        self.waiting.clear();
        self.taken_over.clear();
        self.log_ends.clear();
        self.gates.clear();
        let unanswered = std::mem::take(&mut self.asked);
        self.adopt_stored(&unanswered);
        self.load();
        if !is_host_alive {
            for (client_id, ended) in std::mem::take(&mut self.connected) {
                self.end_if_clean(&client_id, &ended.request);
            }
        }
        self.link = Link::default();
        self.reattach();
        self.end_fleeting();
        assert_eq!(self.owner.handle_members(&[host().id], self.now), Some(0));
    }

    /// A session that a clean connection resumed without being told ends with the connection that the client has.
    fn end_fleeting(&mut self) {
        for client_id in CLIENTS.map(ByteString::from) {
            if self.stored_sessions(&client_id).iter().any(|(_, meta)| meta.expiry_secs == 0) {
                match self.connected.get_mut(&client_id) {
                    Some(connected) => connected.request.lifetime = SessionLifetime::Clean,
                    None => self.ended.extend(self.sessions.remove(&client_id).map(|(number, ..)| number)),
                }
            }
        }
    }

    /// What was confirmed must be stored. What was under way may be stored, too: the model then takes it over.
    fn adopt_stored(&mut self, unanswered: &BTreeMap<Ticket, Asked>) {
        for client_id in CLIENTS.map(ByteString::from) {
            let is_asked = |is_meant: fn(&OwnerRequest) -> Option<&ByteString>| {
                unanswered.values().any(|asked| is_meant(&asked.request) == Some(&client_id))
            };
            let is_attaching = is_asked(|request| {
                if let OwnerRequest::Attach(request) = request { Some(&request.client_id) } else { None }
            });
            let is_unsubscribing = is_asked(|request| {
                if let OwnerRequest::Unsubscribe(request) = request { Some(&request.client_id) } else { None }
            });
            let mut stored = self.stored_sessions(&client_id);
            stored.retain(|(number, _)| !self.ended.contains(number));
            let known = self.sessions.remove(&client_id);
            let Some((number, meta)) = stored.pop() else {
                assert!(known.is_none() || is_attaching, "a session is lost");
                continue;
            };
            let subscriptions: BTreeSet<String> = FILTERS
                .iter()
                .map(|filter| SubscriptionTarget::Filter(TopicFilter::parse(filter).unwrap()))
                .filter(|target| {
                    self.sessions.insert(client_id.clone(), (number, None, BTreeSet::new()));
                    self.subscription(&client_id, target.clone()).is_some_and(|one| one.end.is_none())
                })
                .map(|target| target.to_string())
                .collect();
            if let Some((known_number, user, confirmed)) = known {
                assert!(known_number == number || is_attaching, "a session is replaced by an attach only");
                if known_number == number {
                    assert_eq!(user, meta.user);
                    assert!(
                        confirmed.is_subset(&subscriptions) || is_unsubscribing,
                        "a subscription is lost"
                    );
                } else {
                    self.ended.insert(known_number);
                }
            }
            self.sessions.insert(client_id, (number, meta.user, subscriptions));
        }
    }

    /// When nothing is under way any more, every request has an answer, and every client is subscribed to what it was
    /// told.
    pub(super) fn finish(mut self) {
        // Bounded: each round ends at least one of the few requests that are under way.
        for _ in 0..200 {
            self.apply(Step::Close { nth: 0, is_reported: true });
            self.apply(Step::FindLogEnd(0));
            self.apply(Step::Route { nth: 0, is_passed: true });
            self.apply(Step::BeginCommit);
            self.apply(Step::EndCommit);
            if self.asked.is_empty() {
                break;
            }
        }
        assert!(self.asked.is_empty(), "{:?}", self.asked.values().next().map(|asked| &asked.request));
        for client_id in CLIENTS {
            let session = self.owner.show_session(client_id, 0).unwrap();
            let subscriptions = session.map(|(_, subscriptions)| {
                subscriptions.into_iter().map(|one| one.target.to_string()).collect::<BTreeSet<_>>()
            });
            let expected = self.sessions.get(client_id).map(|(_, _, subscriptions)| subscriptions.clone());
            assert_eq!(subscriptions, expected, "{client_id}");
        }
    }
}

pub(in crate::owner) fn new_owner(epoch: u32) -> Owner<BuildHasherDefault<DefaultHasher>> {
    let limits = OwnerLimits { has_peers: false, subscriptions: 100, key_bytes: 1_000 };
    let partitioning = Partitioning::new(2, 1).unwrap();
    Owner::new(partitioning, OwnerEpoch(epoch), limits, &BuildHasherDefault::default(), Now::default())
}

pub(super) fn target(filter: usize) -> SubscriptionTarget {
    SubscriptionTarget::Filter(TopicFilter::parse(FILTERS[filter]).unwrap())
}

fn check(steps: impl IntoIterator<Item = Step>) {
    let mut model = Model::new();
    steps.into_iter().for_each(|step| model.apply(step));
    model.finish();
}

#[test]
fn a_session_whose_end_was_not_stored_does_not_come_back_behind_a_clean_connection() {
    let attach = |clean_start, is_persistent| Step::Attach { client: 0, user: 0, clean_start, is_persistent };
    let visit = |attach| [attach, Step::BeginCommit, Step::EndCommit, Step::Detach(0)];
    let crash = Step::Crash { is_committed: false, is_host_alive: true };

    check(
        [&visit(attach(true, true))[..], &visit(attach(false, false)), &[attach(true, false), crash]]
            .concat(),
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn one_connection_a_client_and_nothing_is_told_before_it_is_stored(
        steps in proptest::collection::vec(step(CLIENTS.len()), 0..150),
    ) {
        check(steps);
    }

    /// Long histories of one client id are rare among those of three.
    #[test]
    fn the_same_holds_if_every_step_is_of_one_client(steps in proptest::collection::vec(step(1), 0..60)) {
        check(steps);
    }
}
