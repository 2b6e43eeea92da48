//! The parts of the exchange on both ends of a link, without links.

use super::apply::Applied;
use super::frames;
use super::gates::Gates;
use super::mirror::{Mirror, Outcome};
use super::own::{Change, Delta, OwnRoutes, Replacement};
use super::slices::{SLICE_ROUTES, Slices};
use super::snapshot::{Snapshot, Source};
use futures::FutureExt;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::collections::{BTreeSet, VecDeque};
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

fn set(own: &mut OwnRoutes, partition: u16, epoch: u32, numbers: Range<u16>) -> Delta {
    let routes = Replacement::new(Partition(partition), OwnerEpoch(epoch), numbers.map(filter).collect());
    own.set_partition(routes).0
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

impl Source for OwnRoutes {
    fn read<T>(&self, read: impl FnOnce(&OwnRoutes) -> T) -> T {
        read(self)
    }
}

fn send(change: &Change, mirror: &mut Mirror) -> Outcome {
    let mut outcome = Outcome::Nothing;
    for part in frames::of_change(change, 0) {
        assert_eq!(outcome, Outcome::Nothing, "only the last part has an effect");
        outcome = mirror.handle_delta(part).unwrap();
    }
    outcome
}

fn send_snapshot(snapshot: Snapshot, mirror: &mut Mirror) -> Outcome {
    let mut outcome = Outcome::Nothing;
    for part in frames::of_snapshot(snapshot, 0) {
        assert_eq!(outcome, Outcome::Nothing, "only the last part has an effect");
        outcome = mirror.handle_snapshot(part).unwrap();
    }
    outcome
}

fn send_all(own: &OwnRoutes, mirror: &mut Mirror) -> Outcome {
    let mut snapshot = Snapshot::begin(own);
    run(snapshot.copy(own, u64::MAX, &mut Slices::default()));
    send_snapshot(snapshot, mirror)
}

#[test]
fn routes_that_do_not_fit_one_frame_take_effect_together() {
    let mut own = OwnRoutes::default();
    let mut mirror = Mirror::default();
    send_all(&own, &mut mirror);

    let delta = set(&mut own, 3, 1, 0..20_000);
    let change = own.stamp(delta.clone());

    assert!(frames::of_change(&change, 0).count() > 10);
    assert_eq!(send(&change, &mut mirror), Outcome::Changed(delta.clone()));
    assert_eq!(send_all(&own, &mut Mirror::default()), Outcome::Replaced(delta));
}

#[test]
fn a_route_announced_before_needs_no_new_frame_and_names_its_old_sequence() {
    let mut own = OwnRoutes::default();
    set(&mut own, 3, 1, 0..1);
    let first = own.add_durable(Partition(3), vec![filter(1)]).unwrap();
    own.change_live(added(9..10));

    let again = own.add_durable(Partition(3), vec![filter(1)]).unwrap();

    assert!(again.delta.is_empty());
    assert_eq!(again.known_at, first.known_at);
    assert_eq!(
        own.add_durable(Partition(3), vec![filter(0)]).unwrap().known_at,
        1,
        "the partition's sequence"
    );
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
    send_all(&own, &mut mirror);
    own.change_live(added(1..2));
    let second = own.change_live(added(2..3));

    assert_eq!(send(&own.stamp(second.delta), &mut mirror), Outcome::Diverged);
    assert_eq!(mirror.sequence(), None);
    assert!(matches!(send_all(&own, &mut mirror), Outcome::Replaced(_)));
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
    own.change_live(added(0..10_000));
    send_all(&own, &mut mirror);

    let changes = LiveChanges { added: live(5_000..25_000), removed: live(0..10_000) };
    let delta = own.change_live(changes).delta;

    assert_eq!((delta.live.added.len(), delta.live.removed.len()), (15_000, 5_000));
    assert_eq!(send(&own.stamp(delta.clone()), &mut mirror), Outcome::Changed(delta));
}

#[tokio::test]
async fn a_replacement_changes_only_the_difference_in_slices_and_adds_before_it_removes() {
    let mut applied = Applied::default();
    let slices = &mut Slices::default();
    applied.replace(&(0..3_000).collect::<Vec<u32>>(), &|_, _| {}, slices).await;
    let calls = Mutex::new(Vec::new());
    let table = |added: &[u32], removed: &[u32]| {
        assert!(added.len() + removed.len() <= SLICE_ROUTES);
        calls.lock().extend(added.iter().map(|route| ("add", *route)));
        calls.lock().extend(removed.iter().map(|route| ("remove", *route)));
    };

    applied.replace(&(2_000..5_000).collect::<Vec<u32>>(), &table, slices).await;

    let expected =
        (3_000..5_000).map(|route| ("add", route)).chain((0..2_000).map(|route| ("remove", route)));
    assert_eq!(*calls.lock(), expected.collect::<Vec<_>>());
}

#[test]
fn an_acknowledgement_opens_only_the_gates_up_to_its_sequence() {
    let mut gates = Gates::default();
    let [(key, mut ninth), (_, third), (_, fifth)] = [9, 3, 5].map(|sequence| gates.add(sequence));

    gates.open_up_to(5);

    assert_eq!((third.now_or_never(), fifth.now_or_never()), (Some(Ok(())), Some(Ok(()))));
    assert_eq!((&mut ninth).now_or_never(), None);
    gates.remove(key);
    assert!(gates.is_empty());
}

#[derive(Debug, Clone)]
enum Step {
    Live { add: bool, numbers: Range<u16> },
    Durable { add: bool, partition: u16, numbers: Range<u16> },
    Set { partition: u16, numbers: Range<u16> },
    Release { partition: u16 },
}

fn step() -> impl Strategy<Value = Step> {
    // Tables of several slices.
    let numbers = || (0_u16..1_000, 0_u16..700).prop_map(|(first, count)| first..first + count);
    prop_oneof![
        (any::<bool>(), numbers()).prop_map(|(add, numbers)| Step::Live { add, numbers }),
        (any::<bool>(), 0_u16..2, numbers()).prop_map(|(add, partition, numbers)| Step::Durable {
            add,
            partition,
            numbers
        }),
        (0_u16..2, numbers()).prop_map(|(partition, numbers)| Step::Set { partition, numbers }),
        (0_u16..2).prop_map(|partition| Step::Release { partition }),
    ]
}

fn take(own: &mut OwnRoutes, step: Step) -> Option<Change> {
    let delta = match step {
        Step::Live { add: true, numbers } => own.change_live(added(numbers)).delta,
        Step::Live { add: false, numbers } => {
            own.change_live(LiveChanges { removed: live(numbers), ..LiveChanges::default() }).delta
        }
        Step::Durable { add: true, partition, numbers } => {
            own.add_durable(Partition(partition), numbers.map(filter).collect())?.delta
        }
        Step::Durable { add: false, partition, numbers } => {
            own.remove_durable(Partition(partition), numbers.map(filter).collect())
        }
        Step::Set { partition, numbers } => {
            let epoch = u32::try_from(own.sequence()).unwrap() + 1;
            set(own, partition, epoch, numbers)
        }
        Step::Release { partition } => own.release_partition(Partition(partition)).0,
    };
    (!delta.is_empty()).then(|| own.stamp(delta))
}

/// Routes that change before every slice that is read.
struct Changing {
    own: OwnRoutes,
    steps: VecDeque<Step>,
    changes: Vec<Change>,
}

impl Source for Mutex<Changing> {
    fn read<T>(&self, read: impl FnOnce(&OwnRoutes) -> T) -> T {
        let Changing { own, steps, changes } = &mut *self.lock();
        changes.extend(steps.pop_front().and_then(|step| take(own, step)));
        read(own)
    }
}

#[test]
fn a_snapshot_lists_the_live_routes_that_the_peer_has_not_acknowledged() {
    let mut own = OwnRoutes::default();
    let acknowledged = own.change_live(added(0..1_000)).known_at;
    own.change_live(added(1_000..2_000));
    let mut snapshot = Snapshot::begin(&own);
    own.change_live(added(2_000..2_001));

    let late = run(snapshot.copy(&own, acknowledged, &mut Slices::default()));

    assert_eq!(BTreeSet::from_iter(late), BTreeSet::from_iter(live(1_000..2_000)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_snapshot_made_during_changes_is_exact_and_later_changes_follow_it(
        before in proptest::collection::vec(step(), 0..8),
        later in proptest::collection::vec(step(), 0..16),
    ) {
        let mut own = OwnRoutes::default();
        for step in before {
            take(&mut own, step);
        }
        let mut snapshot = Snapshot::begin(&own);
        let source = Mutex::new(Changing { own, steps: later.into(), changes: Vec::new() });

        run(snapshot.copy(&source, u64::MAX, &mut Slices::default()));
        let Changing { mut own, steps, changes } = source.into_inner();
        for change in &changes {
            run(snapshot.replay(change, &mut Slices::default()));
        }

        let mut mirror = Mirror::default();
        let received = send_snapshot(snapshot, &mut mirror);
        prop_assert!(matches!(received, Outcome::Replaced(_)));
        prop_assert_eq!(received, send_all(&own, &mut Mirror::default()));
        for step in steps {
            if let Some(change) = take(&mut own, step) {
                prop_assert_eq!(send(&change, &mut mirror), Outcome::Changed(change.delta));
            }
        }
    }
}
