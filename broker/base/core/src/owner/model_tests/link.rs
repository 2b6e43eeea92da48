//! The link from the owner to the host. It can be slow, and it loses the deliveries in transit when it is cut.

use super::*;
use std::collections::VecDeque;

#[derive(Debug, Clone)]
pub(super) enum LinkStep {
    /// From now on, deliveries stay in transit.
    Slow,
    /// The oldest frame in transit arrives.
    Arrive,
    /// The link breaks, and the next one is up. The host has not re-attached yet.
    Cut,
    Reattach,
}

pub(super) fn step() -> impl Strategy<Value = LinkStep> {
    prop_oneof![Just(LinkStep::Slow), Just(LinkStep::Arrive), Just(LinkStep::Cut), Just(LinkStep::Reattach)]
}

#[derive(Default)]
pub(super) struct Link {
    number: u64,
    is_slow: bool,
    in_transit: VecDeque<Deliver>,
}

impl Model {
    pub(super) fn change_link(&mut self, step: LinkStep) {
        match step {
            LinkStep::Slow => self.link.is_slow = true,
            LinkStep::Arrive => {
                if let Some(deliver) = self.link.in_transit.pop_front() {
                    self.arrive(deliver);
                }
            }
            LinkStep::Cut => self.link = Link { number: self.link.number + 1, ..Link::default() },
            // A connection that is being taken over would be refused, which the model does not expect.
            LinkStep::Reattach if self.taken_over.is_empty() => self.reattach(),
            LinkStep::Reattach => {}
        }
    }

    pub(super) fn reattach(&mut self) {
        let attached = self.connected.values().map(|connected| Attachment {
            request: connected.request.clone(),
            session: connected.session,
            first: connected.first,
            connection: connected.connection,
            done: Vec::new(),
            in_flight: connected.has.iter().map(|delivery| delivery.offset).collect(),
        });
        let attachments = HostAttachments { attached: attached.collect(), ..HostAttachments::default() };
        self.owner.handle_link(&host(), Some(LinkNumber(self.link.number)));
        self.ask(OwnerRequest::Reattach { host: host(), attachments });
    }

    pub(super) fn send(&mut self, deliver: Deliver) {
        if !self.owner.may_send(&host(), Some(LinkNumber(self.link.number))) {
            return;
        }
        if self.link.is_slow { self.link.in_transit.push_back(deliver) } else { self.arrive(deliver) }
    }

    fn arrive(&mut self, deliver: Deliver) {
        let ReceiverId { client_id, connection } = &deliver.receiver;
        let connected = self.connected.get_mut(client_id).filter(|one| one.connection == *connection);
        let Some(connected) = connected else { return };
        for delivery in deliver.deliveries {
            let Delivery { offset, qos, .. } = delivery;
            if connected.seen.insert(offset, qos).is_none() {
                let overtaker = connected.seen.range(offset + 1..).find(|(_, other)| **other == qos);
                assert_eq!(overtaker, None, "message {offset} arrives after a later one");
            }
            if connected.has.iter().all(|held| held.offset != offset) {
                connected.has.push(delivery);
            }
        }
    }
}

/// Runs `steps` for one subscriber, which must then have received every message.
fn check_subscriber(qos: QoS, steps: Vec<Step>) {
    let commit = [Step::BeginCommit, Step::EndCommit];
    let attach = [Step::Attach { client: 0, user: 0, clean_start: true, is_persistent: true }];
    let subscribe = [
        Step::Subscribe { client: 0, filter: 0, qos },
        Step::FindLogEnd(0),
        Step::Route { nth: 0, is_passed: true },
    ];
    let heal = [Step::Link(LinkStep::Cut), Step::Link(LinkStep::Reattach)];
    let mut model = Model::new();
    [&attach[..], &commit, &subscribe, &commit, &steps, &heal]
        .concat()
        .into_iter()
        .for_each(|step| model.apply(step));
    for _ in 0..model.log_end + 3 {
        [Step::BeginCommit, Step::EndCommit, Step::Ack(0)].into_iter().for_each(|step| model.apply(step));
    }

    let seen: Vec<_> = model.connected[CLIENTS[0]].seen.keys().copied().collect();
    assert_eq!(seen, Vec::from_iter(0..model.log_end));
}

#[test]
fn a_new_message_does_not_overtake_one_that_was_lost_with_the_link() {
    let link = Step::Link;
    let steps = vec![link(LinkStep::Slow), Step::Publish, link(LinkStep::Cut), Step::Publish];

    check_subscriber(QoS::AtLeastOnce, steps);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_subscriber_gets_every_message_in_order_over_slow_and_cut_links(
        qos in prop_oneof![Just(QoS::AtLeastOnce), Just(QoS::ExactlyOnce)],
        steps in proptest::collection::vec(
            prop_oneof![
                2 => Just(Step::Publish),
                1 => Just(Step::Ack(0)),
                2 => Just(Step::BeginCommit),
                2 => Just(Step::EndCommit),
                4 => step().prop_map(Step::Link),
            ],
            0..60,
        ),
    ) {
        check_subscriber(qos, steps);
    }
}
