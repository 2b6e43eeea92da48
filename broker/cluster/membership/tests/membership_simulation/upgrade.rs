//! Members without a common peer protocol: upgrades, rollbacks and simultaneous starts.

use std::time::Duration;

use tidemill_membership::event::InvalidReason;
use tidemill_membership::lease::{FORMAT_UNOPENED, MemberState};
use tidemill_membership::timings::Mode;

use super::aftermath::each_seed;
use super::faults::{Action, Kubelet};
use super::world::{Setup, World, member};

const OLDER: u16 = 0;
const NEWER: u16 = 2;

/// Runs a schedule on three members with protocol 1, in both modes.
fn in_both_modes(schedule: impl Fn(&mut World)) {
    for mode in [Mode::Disconnect, Mode::Hold] {
        each_seed(&Setup { exits: true, ..Setup::new(3, mode) }, &schedule);
    }
}

fn stop(world: &mut World, slot: usize) {
    world.act(Action::Leave(slot));
    world.expect_within(5, |world| world.process(slot).has_left);
}

fn start(world: &mut World, slot: usize, protocol: u16) {
    world.protocols[slot] = protocol;
    world.act(Action::StartNewPod(slot));
}

fn may_use_store(world: &World, slot: usize) -> bool {
    !world.process(slot).joins.is_empty()
}

#[test]
fn a_newer_broker_waits_until_the_last_older_member_has_left() {
    in_both_modes(|world| {
        stop(world, 2);
        start(world, 2, NEWER);
        world.expect_owned_within(20);
        world.expect_nothing_moves(60);

        let (waiting, peer) = (world.process(2), world.process(0));
        assert_eq!(
            waiting.membership.incompatible_members(waiting.now(world.at)).older,
            [member(0), member(1)]
        );
        assert!(!peer.membership.members(peer.now(world.at)).contains_key(&member(2)));
        let lease = world.member_lease(2);
        assert_eq!(
            (lease.protocol.min, lease.state, lease.storage_format),
            (NEWER, MemberState::Joining, FORMAT_UNOPENED)
        );
        assert!(world.is_valid(2) && world.ends(0).is_empty() && world.ends(1).is_empty());

        // An older broker can restart meanwhile.
        world.act(Action::RestartContainer(1));
        world.expect_within(30, |world| world.process(1).was_serving);
        stop(world, 1);
        world.run_safely(5);
        assert!(!may_use_store(world, 2));

        stop(world, 0);

        world.expect_within(1, |world| may_use_store(world, 2));
        world.expect_owned_within(5);
        assert_ne!(world.member_lease(2).storage_format, FORMAT_UNOPENED);
    });
}

#[test]
fn a_newer_broker_starts_when_the_leases_of_crashed_older_members_have_expired() {
    in_both_modes(|world| {
        (0..3).for_each(|slot| world.act(Action::Crash(slot, Kubelet::Silent)));
        start(world, 2, NEWER);
        world.run_safely(5);
        assert!(!may_use_store(world, 2));

        world.expect_owned_within(90);
    });
}

#[test]
fn with_allow_rollback_a_newer_broker_exits_before_it_writes_its_lease() {
    in_both_modes(|world| {
        stop(world, 2);
        let before = world.member_lease(2).clone();
        world.allow_rollback = true;

        start(world, 2, NEWER);
        world.run_safely(5);

        assert_eq!(world.ends(2), [InvalidReason::AllowsRollback]);
        assert_eq!(world.member_lease(2), &before);

        start(world, 2, 1);
        world.expect_settled_within(20);
    });
}

#[test]
fn an_older_broker_that_starts_later_is_expired_and_never_uses_the_store() {
    in_both_modes(|world| {
        stop(world, 2);
        world.checker.excused.push(member(2));

        start(world, 2, OLDER);
        world.run_safely(5);

        assert_eq!(world.ends(2), [InvalidReason::Expired]);
        assert!(!may_use_store(world, 2) && world.ends(0).is_empty() && world.ends(1).is_empty());
    });
}

/// The older broker starts up to 100 ms later. In half of the runs, the watches are stuck.
#[test]
fn of_two_releases_that_start_together_only_one_runs_partition_groups() {
    let mut winners = [0; 2];
    for seed in 0..200 {
        let mut world = World::new(Setup { exits: true, ..Setup::new(2, Mode::Disconnect) }, seed);
        (world.protocols[0], world.hides_formats) = (NEWER, true);
        world.checker.excused.push(member(1));
        world.watch_is_stuck.fill(seed % 2 == 0);
        world.start_new_pod(0);
        world.run(Duration::from_millis(seed / 2));
        world.start_new_pod(1);

        for _ in 0..1_000 {
            world.run(Duration::from_millis(10));
            let runs_groups = |slot| world.is_valid(slot) && !world.process(slot).owned.is_empty();
            assert!(!(runs_groups(0) && runs_groups(1)), "seed {seed}: {}", world.describe());
        }

        world.expect_safe();
        (0..2).filter(|slot| !world.owned_by(*slot).is_empty()).for_each(|slot| winners[slot] += 1);
    }
    assert!(winners.iter().all(|wins| *wins > 0), "{winners:?}");
}
