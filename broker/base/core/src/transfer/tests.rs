//! The owner's own queues create the source, and deliver from the source and from each target.

use super::*;
use crate::attach::{ConnectionEpoch, QueueId, ReceiverId};
use crate::member::OwnerEpoch;
use crate::message::Message;
use crate::owner::stored::{Deletion, StoredGroup};
use crate::partition::{Offset, Partitioning, QueueKind};
use crate::queue::limits::{QueueLimits, QueuePolicy};
use crate::queue::partition::fixture::{filter, id, message, subscription};
use crate::queue::partition::offer::ReadBehind;
use crate::queue::partition::{HandOut, PartitionQueues, QueueSlot};
use crate::queue::progress::ReceiverStart;
use crate::queue::queue_index::Block;
use crate::queue::queue_index::listing::Listing;
use crate::record::Record;
use crate::state::key::StateKey;
use crate::state::migrate::{Unparked, unpark};
use crate::state::value::{Parked, PartitionOwner};
use crate::topic::SubscriptionTarget;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

type Hasher = BuildHasherDefault<DefaultHasher>;
type Log = BTreeMap<Offset, Arc<Message>>;

const FILTERS: [&str; 4] = ["#", "a", "b", "c"];
const QUEUES: usize = 6;

#[derive(Default)]
struct Stored {
    log: Log,
    end: Offset,
    state: Vec<(Bytes, Bytes)>,
    index: Vec<Block>,
}

#[derive(Debug, Clone)]
enum Step {
    Publish(usize),
    /// The log gets the last record again.
    Duplicate,
    Subscribe(usize, usize),
    Unsubscribe(usize, usize),
    /// A client connects with a window, acknowledges the messages in the mask, and can have one parked.
    Receive {
        queue: usize,
        window: u16,
        acknowledged: u8,
        parks: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1..FILTERS.len()).prop_map(Step::Publish),
        1 => Just(Step::Duplicate),
        3 => (0..QUEUES, 0..FILTERS.len()).prop_map(|(queue, filter)| Step::Subscribe(queue, filter)),
        1 => (0..QUEUES, 0..FILTERS.len()).prop_map(|(queue, filter)| Step::Unsubscribe(queue, filter)),
        3 => (0..QUEUES, 1..5_u16, any::<u8>(), any::<bool>())
            .prop_map(|(queue, window, acknowledged, parks)| Step::Receive { queue, window, acknowledged, parks }),
    ]
}

fn queue_id(queue: usize) -> QueueId {
    id(&format!("q{queue}"))
}

fn home(queue: usize, partitions: usize) -> usize {
    let partitioning = Partitioning::new(partitions.try_into().unwrap(), 1).unwrap();
    partitioning.partition_of(QueueKind::Session, &queue_id(queue).name).0.into()
}

fn receiver() -> ReceiverId {
    ReceiverId { client_id: "c".into(), connection: ConnectionEpoch { owner: OwnerEpoch(1), counter: 1 } }
}

fn receive(queues: &mut PartitionQueues<Hasher>, slot: QueueSlot, log: &Log, window: u16) -> Vec<HandOut> {
    queues.add_receiver(slot, ReceiverStart { id: &receiver(), window, done: &[], in_flight: &[] }, 0);
    while let Some(from) = queues.wanted_from(slot) {
        match log.range(from..).next() {
            Some((&offset, message)) => queues.handle_behind(slot, ReadBehind { from, offset, message }, 0),
            None => queues.handle_behind_end(slot, from, queues.head()),
        };
    }
    std::iter::from_fn(|| queues.poll_hand_out()).collect()
}

/// Runs the steps on one of `count` partitions. Its log has gaps, and ends with a record that the owner has not read.
fn run(partition: usize, count: usize, steps: &[Step], limits: QueueLimits) -> Stored {
    let (mut queues, mut log) = (PartitionQueues::new(0, Hasher::default()).with_limits(limits), Log::new());
    let own = (0..QUEUES).filter(|queue| home(*queue, count) == partition);
    let slots: BTreeMap<_, _> = own.map(|queue| (queue, queues.create(queue_id(queue)))).collect();
    let mut parked = BTreeSet::new();
    for (number, step) in steps.iter().enumerate() {
        let head = queues.head();
        match *step {
            Step::Publish(topic) => {
                let new = Arc::new(Message {
                    payload: number.to_string().into(),
                    ..Message::clone(&message(FILTERS[topic]))
                });
                let offset = head + number as u64 % 2;
                queues.handle_record(offset, log.entry(offset).or_insert(new), 0);
            }
            Step::Duplicate => {
                let Some(last) = log.values().last().cloned() else { continue };
                queues.handle_repeat(head, log.entry(head).or_insert(last));
            }
            Step::Subscribe(queue, index) | Step::Unsubscribe(queue, index) => {
                let Some(&slot) = slots.get(&queue) else { continue };
                let target = SubscriptionTarget::Filter(filter(FILTERS[index]));
                let known = queues.subscriptions(slot).unwrap().get(&target).cloned();
                let mut versions = known.unwrap_or_else(|| subscription(head, None).into());
                if matches!(step, Step::Unsubscribe(..)) {
                    versions.end(head);
                } else {
                    versions.replace(subscription(head, None));
                }
                queues.set_subscription(slot, target, Some(versions));
            }
            Step::Receive { queue, window, acknowledged, parks } => {
                let Some(&slot) = slots.get(&queue) else { continue };
                for (index, sent) in receive(&mut queues, slot, &log, window).into_iter().enumerate() {
                    if acknowledged >> index & 1 == 1 {
                        queues.handle_done(slot, &[sent.offset], Some(&receiver()), 0);
                    } else if parks && index == 0 {
                        parked.insert((slot, sent.offset));
                    }
                }
                queues.remove_receiver(slot, "c");
                while queues.poll_hand_out().is_some() {}
            }
        }
    }
    let owner =
        PartitionOwner { trim_floor: queues.floor(), processed: queues.head(), ..PartitionOwner::default() };
    let mut state = vec![(StateKey::Owner { partition: Partition(0) }, owner.encode())];
    state.extend(slots.values().flat_map(|slot| entries(&queues, *slot, &log, &parked)));
    log.insert(owner.processed, message("unread"));
    let state = state.into_iter().map(|(key, value)| (key.encode(), value)).collect();
    Stored { log: log.split_off(&owner.trim_floor), end: owner.processed + 1, state, index: Vec::new() }
}

fn entries(
    queues: &PartitionQueues<Hasher>,
    slot: QueueSlot,
    log: &Log,
    parked: &BTreeSet<(QueueSlot, Offset)>,
) -> Vec<(StateKey, Bytes)> {
    let queue = || queues.id(slot).unwrap().clone();
    let subscriptions = queues.subscriptions(slot).unwrap().iter().map(|(filter, one)| {
        (
            StateKey::Subscription { queue: queue(), target: SubscriptionTarget::Filter(filter.clone()) },
            one.encode(),
        )
    });
    let mut stored = queues.progress(slot).unwrap().stored();
    let parked = parked.iter().filter(|(of, offset)| *of == slot && stored.cursor.finish(*offset));
    let parked = Vec::from_iter(parked).into_iter().map(|&(_, offset)| {
        let record = Record::outside_log(Arc::clone(&log[&offset])).encode();
        (StateKey::Parked { queue: queue(), offset }, Parked { since_ms: 0, record }.encode())
    });
    let cursor = (StateKey::Cursor { queue: queue() }, stored.encode());
    subscriptions.chain(parked).chain([cursor]).collect()
}

/// Also returns the number of passes.
fn transfer(source: &[Stored], count: u16) -> (Vec<Stored>, usize) {
    let mut stores: Vec<_> =
        (0..count).map(|number| Stored { end: number.into(), ..Stored::default() }).collect();
    let ends: Vec<_> = stores.iter().map(|stored| stored.end).collect();
    let (mut target, mut passes) = (Target::new(Partitioning::new(count, 1).unwrap(), &ends), 0);
    for stored in source {
        let parse = || SourcePartition::parse(stored.state.clone()).unwrap();
        let mut exported = stored.log.clone().split_off(&parse().floor());
        exported.extend(
            parse()
                .parked
                .into_iter()
                .map(|(offset, bytes)| (offset, Record::decode(bytes).unwrap().message)),
        );
        let mut matcher = Matcher::new(parse().queues, Hasher::default());
        exported.retain(|offset, message| matcher.offer(*offset, message) > 0);
        let mut next = Some(Relocation::new(parse().queues, &target, Hasher::default()));
        while let Some(mut pass) = next {
            for (offset, message) in &exported {
                for partition in pass.place(*offset, message, &mut target) {
                    let Stored { log, end, .. } = &mut stores[usize::from(partition.0)];
                    log.insert(*end, Arc::clone(message));
                    *end += 1;
                }
            }
            (next, passes) = (pass.finish(&mut target, Hasher::default()), passes + 1);
        }
    }
    target.finish();
    target.writes.into_iter().for_each(|(at, key, value)| stores[usize::from(at.0)].state.push((key, value)));
    target.blocks.into_iter().for_each(|(at, block)| stores[usize::from(at.0)].index.push(block));
    (stores, passes)
}

/// The payloads and DUP flags that a new owner delivers, after one more publish to each topic.
fn deliveries(stores: &[Stored], queue: usize) -> Vec<(Bytes, bool)> {
    let (stored, mut group, partition) =
        (&stores[home(queue, stores.len())], StoredGroup::default(), Partition(0));
    let Unparked { records, writes } = unpark(stored.state.clone()).unwrap();
    let mut state =
        BTreeMap::from_iter(stored.state.iter().map(|(key, value)| (key.clone(), Some(value.clone()))));
    state.extend(writes.into_iter().map(|(key, value)| (key.encode(), value)));
    for (key, value) in state.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        group.add(partition, key, value).unwrap();
    }
    let logs = [(partition, 0..stored.end)].into();
    let mut group = group.build(
        &mut BTreeMap::new(),
        &logs,
        Deletion::ByOwner,
        OwnerEpoch(1),
        QueueLimits::NONE,
        &Hasher::default(),
    );
    assert_eq!(group.refused, []);
    let (queues, mut log) = (&mut group.partitions.get_mut(&partition).unwrap().queues, stored.log.clone());
    log.extend(records.into_iter().map(|moved| (moved.offset, Record::decode(moved.bytes).unwrap().message)));
    log.extend((stored.end..).zip(FILTERS[1..].iter().map(|topic| message(topic))));
    for (offset, message) in &log {
        queues.handle_record(*offset, message, 0);
    }
    let sent = receive(queues, queues.slot(&queue_id(queue)).unwrap(), &log, u16::MAX);
    let listings = stored.index.iter().map(|block| Listing::decode(block).unwrap());
    let listed = Vec::from_iter(listings.flat_map(|listing| listing.offsets_of(&queue_id(queue), 0)));
    assert!(
        stored.index.is_empty()
            || sent.iter().all(|one| one.offset >= stored.end || listed.contains(&one.offset))
    );
    sent.into_iter().map(|one| (one.message.payload.clone(), one.redelivery)).collect()
}

proptest! {
    #[test]
    fn each_queue_delivers_its_previous_sequence(
        steps in prop::collection::vec(step(), 0..120),
        counts in prop::array::uniform3(prop::sample::select(&[1_u16, 3, 32, 64][..])),
        messages in prop::sample::select(&[3, 20, u64::MAX][..]),
        policy in prop::sample::select(&[QueuePolicy::DropOldest, QueuePolicy::DropNewest][..]),
    ) {
        let (limits, count) = (QueueLimits { messages, policy, ..QueueLimits::NONE }, usize::from(counts[0]));
        let source: Vec<_> = (0..count).map(|partition| run(partition, count, &steps, limits)).collect();
        let (first, _) = transfer(&source, counts[1]);
        let (second, _) = transfer(&first, counts[2]);
        for queue in 0..QUEUES {
            prop_assert_eq!(deliveries(&first, queue), deliveries(&source, queue), "queue {}", queue);
            prop_assert_eq!(deliveries(&second, queue), deliveries(&source, queue), "queue {}", queue);
        }
    }
}

#[test]
fn a_queue_with_many_skipped_ranges_gets_its_own_block() {
    let mut steps = vec![Step::Subscribe(0, 0), Step::Subscribe(1, 1)];
    steps.extend(vec![Step::Publish(2); 32]);
    for _ in 0..7 {
        steps.push(Step::Publish(1));
        steps.push(Step::Receive { queue: 0, window: 5, acknowledged: u8::MAX, parks: false });
        steps.extend(vec![Step::Publish(2); 5]);
    }
    let source = [run(
        0,
        1,
        &steps,
        QueueLimits { messages: 32, policy: QueuePolicy::DropNewest, ..QueueLimits::NONE },
    )];

    let (target, passes) = transfer(&source, 1);

    assert_eq!(passes, 2);
    (0..2).for_each(|queue| assert_eq!(deliveries(&target, queue), deliveries(&source, queue)));
}
