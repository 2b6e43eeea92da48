use super::*;
use crate::attach::{ConnectionEpoch, SessionNumber};
use crate::cursor::Cursor;
use crate::member::OwnerEpoch;
use crate::owner::stored::{Deletion, StoredGroup};
use crate::packet::Version;
use crate::queue::partition::fixture::{filter, id, subscription};
use crate::queue::versions::Versions;
use crate::state::cursor::StoredCursor;
use crate::state::meta::SessionMeta;
use crate::topic::SubscriptionTarget;
use proptest::prelude::*;
use std::hash::{BuildHasherDefault, DefaultHasher};

type Hasher = BuildHasherDefault<DefaultHasher>;
type Change = (Bytes, Option<Bytes>);

const PARTITION: Partition = Partition(0);

/// Two client IDs with two session numbers each.
fn queue(number: u64) -> QueueId {
    QueueId { number: SessionNumber(number % 2), ..id(if number < 2 { "a" } else { "b" }) }
}

fn meta(at_ms: u64) -> SessionMeta {
    SessionMeta {
        expiry_secs: 1,
        disconnected_at_ms: Some(at_ms),
        user: None,
        is_anonymous: false,
        is_interrupted: false,
        version: Version::V5,
        created_at_ms: 0,
        connection: ConnectionEpoch { owner: OwnerEpoch(1), counter: 1 },
        will: None,
    }
}

fn change() -> impl Strategy<Value = Change> {
    (0..6_u8, 0..4_u64, 0..20_u64, prop::bool::weighted(0.7)).prop_map(|(kind, number, offset, is_kept)| {
        let queue = queue(number);
        let (key, value) = match kind {
            0 => {
                let owner =
                    PartitionOwner { trim_floor: offset / 8, processed: offset, ..Default::default() };
                (StateKey::Owner { partition: PARTITION }, owner.encode())
            }
            1 | 2 => {
                let cursor = Cursor::restore(offset, (0..offset).step_by(7));
                let stored = StoredCursor::plain(cursor, kind == 1);
                (StateKey::Cursor { queue }, stored.encode())
            }
            3 => (StateKey::Meta { queue }, meta(offset).encode()),
            _ => {
                let target = SubscriptionTarget::Filter(filter(&format!("t/{}", offset % 3)));
                (
                    StateKey::Subscription { queue, target },
                    Versions::from(subscription(offset, None)).encode(),
                )
            }
        };
        (key.encode(), is_kept.then_some(value))
    })
}

fn build(
    entries: BTreeMap<Bytes, Bytes>,
    prepared: Option<PreparedPartition<Hasher>>,
) -> OwnedPartition<Hasher> {
    let mut stored = StoredGroup::default();
    entries.into_iter().for_each(|(key, value)| stored.add(PARTITION, key, value).unwrap());
    prepared.iter().for_each(|prepared| stored.add_prepared(PARTITION, prepared));
    let mut prepared = prepared.into_iter().map(|prepared| (PARTITION, prepared)).collect();
    let (logs, limits) = ([(PARTITION, 1..30)].into(), QueueLimits::NONE);
    let mut loaded =
        stored.build(&mut prepared, &logs, Deletion::ByOthers, OwnerEpoch(1), limits, &Hasher::default());
    loaded.partitions.remove(&PARTITION).unwrap()
}

/// Everything that was restored, without the slots.
fn describe(mut owned: OwnedPartition<Hasher>) -> Vec<String> {
    let routes = owned.prepared_routes.take().unwrap_or_else(|| owned.queues.routes());
    let (queues, sessions) = (&owned.queues, &owned.sessions);
    // No committed state has two queues of one client ID. A load would keep the expiry of both.
    let has_both = |first| [first, first + 1].iter().all(|number| queues.slot(&queue(*number)).is_some());
    let expiry = owned.next_expiry_ms().filter(|_| !has_both(0) && !has_both(2));
    let mut lines =
        vec![format!("{routes:?} {:?} {} {} {:?}", owned.stored(), queues.head(), owned.known_end(), expiry)];
    for slot in (0..4).map(|number| queues.slot(&queue(number))) {
        let restored =
            slot.map(|slot| (queues.progress(slot), queues.wanted_from(slot), queues.subscriptions(slot)));
        lines.push(format!("{restored:?}"));
    }
    for session in ["a", "b"].map(|client_id| sessions.get(client_id)) {
        lines.push(format!("{:?}", session.map(|one| (&one.id, queues.id(one.slot), one.meta()))));
    }
    lines
}

proptest! {
    #[test]
    fn a_prepared_partition_equals_one_that_is_loaded_from_the_final_state(
        batches in prop::collection::vec(prop::collection::vec(change(), 0..12), 1..8)
    ) {
        let mut prepared = PreparedPartition::new(PARTITION, QueueLimits::NONE, Hasher::default());
        let mut state = BTreeMap::new();

        for batch in batches {
            state.extend(batch.clone());
            prepared.apply(batch).unwrap();
        }

        let entries = state.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        let others = prepared.take_others();
        prop_assert_eq!(describe(build(others, Some(prepared))), describe(build(entries, None)));
    }
}

#[test]
fn a_value_that_cannot_be_decoded_is_an_error() {
    let mut prepared = PreparedPartition::new(PARTITION, QueueLimits::NONE, Hasher::default());

    let applied = prepared.apply([(StateKey::Cursor { queue: id("a") }.encode(), Some(Bytes::new()))]);

    assert!(applied.is_err());
}
