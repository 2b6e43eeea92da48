//! The tables on both ends of a link, without links.

use super::mirror::{Mirror, Outcome};
use super::own::{Delta, OwnRoutes};
use proptest::prelude::*;
use std::ops::Range;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes::{LiveChanges, LiveClass, LiveRoute};
use tidemill_core::topic::TopicFilter;

fn filter(number: u16) -> TopicFilter {
    TopicFilter::parse(format!("f/{number}")).unwrap()
}

fn live(numbers: Range<u16>) -> Vec<LiveRoute> {
    numbers.map(|number| LiveRoute { filter: filter(number), class: LiveClass::AnyQos }).collect()
}

fn added(numbers: Range<u16>) -> LiveChanges {
    LiveChanges { added: live(numbers), removed: Vec::new() }
}

fn tell(own: &OwnRoutes, delta: &Delta, mirror: &mut Mirror) -> Outcome {
    let mut outcome = Outcome::Nothing;
    for part in own.delta_frames(delta, 0) {
        assert_eq!(outcome, Outcome::Nothing, "only the last part has an effect");
        outcome = mirror.handle_delta(part).unwrap();
    }
    outcome
}

fn tell_all(own: &OwnRoutes, mirror: &mut Mirror) -> Outcome {
    let mut outcome = Outcome::Nothing;
    for part in own.snapshot(0) {
        assert_eq!(outcome, Outcome::Nothing, "only the last part has an effect");
        outcome = mirror.handle_snapshot(part).unwrap();
    }
    outcome
}

#[test]
fn routes_that_do_not_fit_one_frame_take_effect_together() {
    let mut own = OwnRoutes::default();
    let filters: Vec<_> = (0..20_000).map(filter).collect();
    let mut mirror = Mirror::default();
    tell_all(&own, &mut mirror);

    let delta = own.set_partition(Partition(3), OwnerEpoch(1), filters.clone());
    assert!(own.delta_frames(&delta, 0).len() > 10);
    let Outcome::Changed(changed) = tell(&own, &delta, &mut mirror) else { panic!("not applied") };

    assert_eq!(changed.partitions.len(), 1);
    assert_eq!(changed.partitions[0].added.len(), filters.len());
    let mut late = Mirror::default();
    assert!(matches!(tell_all(&own, &mut late), Outcome::Replaced(_)));
    assert_eq!(late.filters(Partition(3)), mirror.filters(Partition(3)));
}

#[test]
fn a_route_announced_before_needs_no_new_frame_and_names_its_old_sequence() {
    let mut own = OwnRoutes::default();
    own.set_partition(Partition(3), OwnerEpoch(1), vec![]);
    let first = own.add_durable(Partition(3), vec![filter(1)]).unwrap();
    own.change_live(added(9..10));

    let again = own.add_durable(Partition(3), vec![filter(1)]).unwrap();

    assert!(again.delta.is_empty());
    assert_eq!(again.known_at, first.known_at);
}

#[test]
fn durable_routes_of_a_partition_that_this_broker_does_not_speak_for_are_not_announced() {
    let mut own = OwnRoutes::default();

    assert!(own.add_durable(Partition(3), vec![filter(1)]).is_none());
    assert!(own.remove_durable(Partition(3), vec![filter(1)]).is_empty());
}

#[test]
fn a_missed_delta_is_found_and_a_snapshot_repairs_it() {
    let mut own = OwnRoutes::default();
    let mut mirror = Mirror::default();
    tell_all(&own, &mut mirror);
    own.change_live(added(1..2));
    let second = own.change_live(added(2..3));

    assert_eq!(tell(&own, &second.delta, &mut mirror), Outcome::Diverged);
    assert_eq!(mirror.sequence(), None);
    assert!(matches!(tell_all(&own, &mut mirror), Outcome::Replaced(_)));
    assert!(mirror.sequence().is_some());
}

#[test]
fn what_goes_and_comes_in_one_change_is_not_told() {
    let mut own = OwnRoutes::default();
    own.change_live(added(1..2));

    let delta = own.change_live(LiveChanges { added: live(1..2), removed: live(1..2) }).delta;

    assert_eq!(delta.live, LiveChanges::default());
}

#[test]
fn one_change_of_very_many_routes_is_told_whole() {
    let mut own = OwnRoutes::default();
    let mut mirror = Mirror::default();
    tell_all(&own, &mut mirror);
    own.change_live(added(0..10_000));
    tell_all(&own, &mut mirror);

    let changes = LiveChanges { added: live(5_000..25_000), removed: live(0..10_000) };
    let delta = own.change_live(changes).delta;

    assert_eq!((delta.live.added.len(), delta.live.removed.len()), (15_000, 5_000));
    assert!(matches!(tell(&own, &delta, &mut mirror), Outcome::Changed(_)));
}

#[derive(Debug, Clone)]
enum Step {
    Change(bool, Option<u16>, u16),
    Set(u16, u16),
    Release(u16),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (any::<bool>(), proptest::option::of(0_u16..3), 0_u16..6)
            .prop_map(|(add, partition, number)| Step::Change(add, partition, number)),
        (0_u16..3, 0_u16..6).prop_map(|(partition, count)| Step::Set(partition, count)),
        (0_u16..3).prop_map(Step::Release),
    ]
}

proptest! {
    #[test]
    fn a_mirror_fed_with_deltas_equals_one_fed_with_a_snapshot(steps in proptest::collection::vec(step(), 0..60)) {
        let mut own = OwnRoutes::default();
        let mut mirror = Mirror::default();
        tell_all(&own, &mut mirror);
        for (epoch, step) in (1..).zip(steps) {
            let delta = match step {
                Step::Change(true, None, number) => own.change_live(added(number..number + 1)).delta,
                Step::Change(false, None, number) => {
                    let removed = live(number..number + 1);
                    own.change_live(LiveChanges { removed, ..LiveChanges::default() }).delta
                }
                Step::Change(true, Some(partition), number) => {
                    let announced = own.add_durable(Partition(partition), vec![filter(number)]);
                    announced.map_or_else(Delta::default, |announced| announced.delta)
                }
                Step::Change(false, Some(partition), number) => {
                    own.remove_durable(Partition(partition), vec![filter(number)])
                }
                Step::Set(partition, count) => {
                    own.set_partition(Partition(partition), OwnerEpoch(epoch), (0..count).map(filter).collect())
                }
                Step::Release(partition) => own.release_partition(Partition(partition)).unwrap_or_default(),
            };
            if !delta.is_empty() {
                prop_assert!(matches!(tell(&own, &delta, &mut mirror), Outcome::Changed(_)));
            }
        }
        let mut fresh = Mirror::default();
        prop_assert!(matches!(tell_all(&own, &mut fresh), Outcome::Replaced(_)));
        for partition in (0..3).map(Partition) {
            prop_assert_eq!(mirror.speaks_for(partition), fresh.speaks_for(partition));
            prop_assert_eq!(mirror.filters(partition), fresh.filters(partition));
        }
    }
}
