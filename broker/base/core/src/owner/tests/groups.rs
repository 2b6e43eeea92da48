//! Shared subscriptions as queues.

use super::request;
use super::stage::{PARTITION, Stage};
use crate::attach::group::{GroupLeave, GroupMember, HostMembers, queue_of};
use crate::attach::{
    Acked, ConnectionEpoch, DeliveriesDone, HostAttachments, OwnerNotice, OwnerReply, OwnerRequest,
    ReceiverId,
};
use crate::member::OwnerEpoch;
use crate::message::Message;
use crate::owner::effect::{Effect, QueueEnd};
use crate::packet::QoS;
use crate::partition::Offset;
use crate::queue::partition::offer::ReadBehind;
use crate::shared::strategy::Strategy;
use crate::topic::{SharedFilter, TopicName};
use proptest::prelude::{prop, proptest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

fn member(name: u8, strategy: Strategy, keeps_secs: u32) -> GroupMember {
    let connection = ConnectionEpoch { owner: OwnerEpoch(1), counter: name.into() };
    GroupMember {
        target: SharedFilter::parse(&"$share/g/#".into()).unwrap(),
        receiver: ReceiverId { client_id: name.to_string().into(), connection },
        host: request().host,
        version: 1,
        window: 2,
        strategy,
        keeps_secs: Some(keeps_secs),
        in_flight: Vec::new(),
        done: Vec::new(),
    }
}

fn leave(stage: &mut Stage, member: GroupMember) {
    let GroupMember { target, receiver, version, keeps_secs, .. } = member;
    stage.tell(OwnerNotice::Leave(GroupLeave {
        target,
        receiver,
        version,
        is_interrupted: false,
        keeps_secs: keeps_secs.unwrap(),
    }));
}

#[test]
fn a_queue_lives_until_the_session_of_every_member_has_ended_and_leaves_nothing() {
    const DAYS_3: u32 = 3 * 24 * 3_600;
    let ways: [fn(&mut Stage); 3] =
        [|stage| leave(stage, member(1, Strategy::Random, DAYS_3)), Stage::lose_host, Stage::change_owner];
    for goes in ways {
        let mut stage = Stage::in_cluster();
        assert_eq!(stage.ask(member(1, Strategy::Random, DAYS_3)), Some(Ok(OwnerReply::Stored)));
        goes(&mut stage);
        stage.ask(member(2, Strategy::Random, 0));
        leave(&mut stage, member(2, Strategy::Random, 0));

        stage.pass(u64::from(DAYS_3) - 1);
        stage.change_owner();
        assert_eq!(stage.owner.served(PARTITION).unwrap().queues.len(), 1);
        stage.pass(1);

        assert_eq!((stage.owner.served(PARTITION).unwrap().queues.len(), stage.state.len()), (0, 1));
    }
}

#[test]
fn the_end_of_a_queue_reports_its_waiting_and_unacknowledged_messages() {
    let (stage, strategy) = (Stage::in_cluster(), Strategy::Random);
    let mut workers =
        Workers { stage, strategy, log: Vec::new(), has: BTreeMap::new(), done: BTreeSet::new() };
    workers.join(0);
    (0..5).for_each(|key| workers.publish(key));
    workers.receive();
    workers.acknowledge(0);
    leave(&mut workers.stage, member(0, strategy, 0));

    workers.stage.pass(3_600);

    let deleted = |effect| {
        if let Effect::QueueDeleted(_, end, left) = effect { Some((end, left.messages)) } else { None }
    };
    assert_eq!(workers.stage.take(deleted), [(QueueEnd::NoMember, 4)]);
}

/// Members that work off what they get, in order.
struct Workers {
    stage: Stage,
    strategy: Strategy,
    log: Vec<Arc<Message>>,
    has: BTreeMap<u8, VecDeque<Offset>>,
    done: BTreeSet<Offset>,
}

impl Workers {
    fn join(&mut self, name: u8) {
        self.has.entry(name).or_default();
        self.stage.ask(member(name, self.strategy, 0));
    }

    fn change_owner(&mut self) {
        self.stage.settle();
        self.stage.change_owner();
        let listed = self.has.iter().map(|(name, has)| GroupMember {
            in_flight: has.clone().into(),
            ..member(*name, self.strategy, 0)
        });
        let members = HostMembers { listed: listed.collect(), version: 1 };
        let attachments = HostAttachments { members, ..HostAttachments::default() };
        self.stage.ask(OwnerRequest::Reattach { host: request().host, attachments });
    }

    fn publish(&mut self, key: u8) {
        let message = Message::clearing(TopicName::parse(key.to_string()).unwrap(), 0);
        let message =
            Arc::new(Message { qos: QoS::AtLeastOnce, publisher: key.to_string().into(), ..message });
        self.stage.owner.served(PARTITION).unwrap().queues.handle_record(self.stage.log_end, &message, 0);
        self.log.push(message);
        self.stage.log_end += 1;
    }

    fn acknowledge(&mut self, name: u8) {
        let Some(offset) = self.has.get_mut(&name).and_then(VecDeque::pop_front) else { return };
        assert!(self.done.insert(offset), "{offset} came again");
        let GroupMember { target, receiver, .. } = member(name, self.strategy, 0);
        let done = DeliveriesDone { finished: vec![offset], ..DeliveriesDone::default() };
        self.stage.tell(OwnerNotice::Acked(Acked {
            receiver,
            queue: queue_of(&target),
            partition: PARTITION,
            done,
        }));
    }

    fn receive(&mut self) {
        let queues = &mut self.stage.owner.served(PARTITION).unwrap().queues;
        for _ in 0..self.log.len() + 2 {
            let Some(offset) = queues.wanted_from(0) else { break };
            match self.log.get(offset as usize) {
                Some(message) => queues.handle_behind(0, ReadBehind { from: offset, offset, message }, 0),
                None => queues.handle_behind_end(0, offset, offset),
            };
        }
        assert_eq!(queues.wanted_from(0), None, "the queue reads without handing out");
        for deliver in self
            .stage
            .take(|effect| if let Effect::Deliver { deliver, .. } = effect { Some(deliver) } else { None })
        {
            let has = self.has.get_mut(&deliver.receiver.client_id.parse().unwrap()).unwrap();
            for delivery in deliver.deliveries {
                let mut earlier = (0..delivery.offset)
                    .filter(|offset| self.log[*offset as usize].topic == delivery.message.topic);
                assert!(
                    !self.strategy.has_keys()
                        || earlier.all(|offset| self.done.contains(&offset) || has.contains(&offset))
                );
                has.push_back(delivery.offset);
            }
            assert!(has.len() <= 2);
        }
    }
}

proptest! {
    #[test]
    fn members_and_owners_come_and_go_and_nothing_is_lost_and_no_two_work_on_one_key(
        strategy in prop::sample::select(&Strategy::ALL),
        steps in prop::collection::vec((0_u8..9, 0_u8..4), 0..120),
    ) {
        work(strategy, steps);
    }
}

fn work(strategy: Strategy, steps: Vec<(u8, u8)>) {
    let mut workers = Workers {
        stage: Stage::in_cluster(),
        strategy,
        log: Vec::new(),
        has: BTreeMap::new(),
        done: BTreeSet::new(),
    };
    workers.join(0);
    let rest = (0..4).cycle().take(4 * steps.len()).map(|name| (7, name));

    for (step, name) in steps.into_iter().chain([(0, 0)]).chain(rest) {
        match step {
            0 => workers.join(name),
            1 => {
                workers.has.remove(&name);
                leave(&mut workers.stage, member(name, strategy, 0));
            }
            2..5 => workers.publish(name),
            8 => workers.change_owner(),
            _ => workers.acknowledge(name),
        }
        workers.receive();
    }

    assert_eq!(workers.done.len(), workers.log.len());
}
