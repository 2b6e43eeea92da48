//! The mode `hold` with its default timings: outages of the API, network splits, drains and mixed clusters.

use std::time::Duration;

use tidemill_core::partition::PartitionGroup;
use tidemill_membership::event::InvalidReason;
use tidemill_membership::hold::status::HoldStatus;
use tidemill_membership::lease::{LeaseKey, MemberState};
use tidemill_membership::timings::{Mode, Timings};

use super::aftermath::{cut_between, each_seed};
use super::faults::{Action, JOINERS, Kubelet};
use super::happening::ApiPath;
use super::world::{Setup, World, member};

/// Brokers as they run in production.
pub(crate) fn brokers(members: usize) -> Setup {
    Setup { timings: None, exits: true, ..Setup::new(members, Mode::Hold) }
}

fn set_api(world: &mut World, path: ApiPath) {
    world.set_api_path(0..world.setup.members, path);
}

fn status(world: &World, slot: usize) -> HoldStatus {
    let process = world.process(slot);
    process.membership.hold_status(process.now(world.at))
}

fn modes(world: &World) -> Vec<Mode> {
    (0..world.setup.members).map(|slot| world.member_lease(slot).mode).collect()
}

fn nobody_has_ended(world: &World) -> bool {
    world.processes.iter().all(|process| process.ends.is_empty())
}

/// Drains a broker and replaces its pod.
pub(crate) fn replace(world: &mut World, slot: usize) {
    world.act(Action::Drain(slot));
    world.expect_within(5, |world| {
        world.owners().iter().all(|owner| owner.is_some_and(|owner| owner != slot))
    });
    world.act(Action::Leave(slot));
    world.expect_within(5, |world| world.process(slot).has_left);
    world.act(Action::StartNewPod(slot));
    world.expect_settled_within(10);
}

/// Within 20 s the `losers` have ended, and the others own all groups.
pub(crate) fn expect_verdict(world: &mut World, losers: &[usize]) -> Duration {
    let took = world.expect_within(20, |world| {
        losers.iter().all(|slot| world.ends(*slot) == [InvalidReason::Dropped])
            && world.owners().iter().all(Option::is_some)
    });
    assert!((0..world.setup.members).all(|slot| world.is_valid(slot) != losers.contains(&slot)));
    took
}

#[test]
fn an_outage_of_the_api_ends_nobody_and_moves_nothing() {
    let seconds = if std::env::var_os("TIDEMILL_SOAK").is_some() { 280 } else { 40 };
    for path in [ApiPath::RequestsLost, ApiPath::AnswersLost] {
        each_seed(&brokers(3), |world| {
            assert_eq!(status(world, 0), HoldStatus::default());
            set_api(world, path);
            world.expect_nothing_moves(seconds);
            let held = status(world, 0);
            assert!(held.holding_for.unwrap().as_secs().abs_diff(seconds) <= 3, "{held:?}");
            assert_eq!(held.blocked_expiries, []);

            set_api(world, ApiPath::Works);
            world.expect_nothing_moves(20);

            assert!(nobody_has_ended(world));
            assert_eq!(status(world, 0), HoldStatus::default());
        });
    }
}

#[test]
fn beyond_the_hold_limit_all_end_and_serve_within_10_s_of_the_return() {
    each_seed(&Setup::new(3, Mode::Hold), |world| {
        set_api(world, ApiPath::RequestsLost);
        world.expect_nothing_moves(17);
        world.run_safely(10);
        assert!((0..3).all(|slot| world.ends(slot) == [InvalidReason::ValidityEnded]));

        set_api(world, ApiPath::Works);

        world.expect_settled_within(10);
    });
}

#[test]
fn members_that_get_the_api_back_first_neither_expire_the_others_nor_move_groups() {
    each_seed(&Setup { groups: 16, ..brokers(4) }, |world| {
        set_api(world, ApiPath::RequestsLost);
        world.expect_nothing_moves(20);

        for slot in 0..4 {
            world.act(Action::Path(slot, ApiPath::Works));
            world.expect_nothing_moves(if slot == 2 { 140 } else { 15 });
            assert_eq!(status(world, 0).blocked_expiries, []);
        }

        assert!(nobody_has_ended(world));
    });
}

#[test]
fn a_member_that_missed_the_last_writes_before_an_outage_keeps_its_grants() {
    each_seed(&brokers(4), |world| {
        // The last member misses the new owners.
        world.act(Action::WatchStuck(3, true));
        let drained = (0..3).find(|slot| !world.owned_by(*slot).is_empty()).unwrap();
        let before = world.process(3).membership.owners();
        world.act(Action::Drain(drained));
        world.run_safely(1);
        assert_eq!(world.process(3).membership.owners(), before);
        assert!((0..3).all(|slot| world.process(slot).membership.owners() != before));

        set_api(world, ApiPath::RequestsLost);
        world.run_safely(40);
        world.act(Action::WatchStuck(3, false));
        set_api(world, ApiPath::Works);
        world.run_safely(15);

        assert!(nobody_has_ended(world), "{}", world.describe());
    });
}

#[test]
fn a_member_without_the_api_holds_until_it_misses_a_restart() {
    for restart in [Action::RestartContainer(1), Action::StartNewPod(1)] {
        each_seed(&brokers(3), |world| {
            world.act(Action::Path(2, ApiPath::RequestsLost));
            world.expect_nothing_moves(30);

            world.act(restart.clone());
            let ended = world.expect_within(10, |world| !world.is_valid(2));
            assert_eq!(status(world, 1).unreached, [member(2)]);

            world.expect_within(20 - ended.as_secs() - 1, |world| {
                world.process(1).was_serving && world.owners().iter().all(Option::is_some)
            });
        });
    }
}

#[test]
fn two_of_three_continue_when_the_third_is_killed_during_an_outage() {
    each_seed(&brokers(3), |world| {
        set_api(world, ApiPath::RequestsLost);
        world.run_safely(10);
        world.act(Action::Crash(2, Kubelet::Silent));
        world.expect_nothing_moves(30);

        set_api(world, ApiPath::Works);

        world.expect_owned_within(12);
        assert!(nobody_has_ended(world));
    });
}

#[test]
fn the_groups_of_a_lost_node_are_claimed_within_11_s_whatever_leases_are_left_over() {
    each_seed(&Setup { spare_leases: 20, ..brokers(3) }, |world| {
        world.act(Action::Crash(2, Kubelet::Silent));

        world.expect_owned_within(11);

        assert!(nobody_has_ended(world));
    });
}

#[test]
fn the_smaller_side_of_a_split_ends_within_20_s_and_joins_when_the_links_are_back() {
    for (members, one, other, losers) in [
        (2, &[0][..], &[1][..], &[1][..]),
        (3, &[0], &[1], &[1]),
        (3, &[0], &[1, 2], &[0]),
        (5, &[0, 1], &[2, 3, 4], &[0, 1]),
    ] {
        each_seed(&brokers(members), |world| {
            cut_between(world, one, other);
            expect_verdict(world, losers);

            losers.iter().for_each(|slot| world.act(Action::RestartContainer(*slot)));
            world.expect_nothing_moves(15);
            assert!(losers.iter().all(|slot| !world.process(*slot).was_serving));
            assert_ne!(status(world, losers[0]).unreached, []);
            world.heal();

            world.expect_settled_within(5);
        });
    }
}

#[test]
fn a_draining_member_loses_a_split_against_a_serving_one() {
    for (members, other) in [(2, 1), (3, 2)] {
        each_seed(&brokers(members), |world| {
            world.act(Action::Drain(0));
            world.run_safely(5);

            cut_between(world, &[0], &[other]);

            expect_verdict(world, &[0]);
        });
    }
}

#[test]
fn a_missing_lease_is_reported_until_it_is_recreated() {
    each_seed(&brokers(3), |world| {
        let owner = world.owner(PartitionGroup(0)).unwrap();
        let other = (owner + 1) % 3;
        for key in [LeaseKey::Member(member(owner)), LeaseKey::Group(PartitionGroup(0)), LeaseKey::View] {
            world.act(Action::Delete(key.clone()));
            world.expect_within(3, |world| status(world, other).missing_lease.as_ref() == Some(&key));

            world.act(Action::Create(key));
            world.expect_within(3, |world| status(world, other).missing_lease.is_none());
        }
    });
}

#[test]
fn a_member_that_renews_again_during_a_split_counts_for_its_side() {
    each_seed(&brokers(3), |world| {
        world.act(Action::Path(2, ApiPath::RequestsLost));
        world.expect_nothing_moves(12);
        cut_between(world, &[0], &[1, 2]);
        world.expect_nothing_moves(4);

        world.act(Action::Path(2, ApiPath::Works));

        expect_verdict(world, &[0]);
    });
}

#[test]
fn the_larger_side_of_a_split_loses_if_only_the_smaller_reaches_the_store() {
    for (without_store, losers) in [(&[1, 2][..], &[1, 2][..]), (&[0, 1, 2], &[0]), (&[1], &[0])] {
        each_seed(&brokers(3), |world| {
            cut_between(world, &[0], &[1, 2]);
            without_store.iter().for_each(|slot| world.act(Action::Log(*slot, false)));

            expect_verdict(world, losers);
        });
    }
}

#[test]
fn a_flapping_link_to_a_broker_outside_the_view_does_not_delay_a_verdict() {
    each_seed(&brokers(4), |world| {
        cut_between(world, &[3], &[0]);
        world.act(Action::RestartContainer(3));
        world.run_safely(5);
        assert_eq!(world.in_view(), ["a", "b", "c"]);

        cut_between(world, &[2], &[0, 1]);
        for round in 0..4 {
            world.act(Action::Link(3, 1, round % 2 == 1));
            world.run_safely(4);
        }

        assert_eq!(world.ends(2), [InvalidReason::Dropped]);
    });
}

#[test]
fn two_of_three_that_vanish_are_reported_until_an_administrator_declares_them_dead() {
    each_seed(&brokers(3), |world| {
        (1..3).for_each(|slot| world.act(Action::Crash(slot, Kubelet::Silent)));
        world.expect_nothing_moves(30);
        assert_eq!(status(world, 0).blocked_expiries, [member(1), member(2)]);

        (1..3).for_each(|slot| world.act(Action::DeclareDead(slot)));

        world.expect_owned_within(5);
        assert_eq!(status(world, 0), HoldStatus::default());
    });
}

#[test]
fn groups_of_other_members_stay_for_2_minutes_after_a_member_has_stopped() {
    each_seed(&Setup { groups: 16, ..brokers(5) }, |world| {
        world.act(Action::Crash(4, Kubelet::Reports));
        world.expect_owned_within(3);
        world.expect_nothing_moves(115);

        world.run_safely(10);

        assert!((0..4).all(|slot| world.owned_by(slot).len() == 4), "{:?}", world.owners());
    });
}

#[test]
fn a_draining_member_keeps_granting_and_gets_no_groups() {
    each_seed(&brokers(3), |world| {
        world.act(Action::Drain(2));
        world.run_safely(2);
        world.act(Action::Crash(1, Kubelet::Reports));
        world.run_safely(4);
        assert!(world.owners().iter().all(|owner| *owner == Some(0)));

        set_api(world, ApiPath::RequestsLost);
        world.expect_nothing_moves(40);

        assert!(nobody_has_ended(world));
    });
}

#[test]
fn a_draining_member_keeps_its_groups_while_the_api_is_unavailable() {
    each_seed(&brokers(3), |world| {
        set_api(world, ApiPath::RequestsLost);
        world.act(Action::Drain(2));
        world.expect_nothing_moves(40);

        set_api(world, ApiPath::Works);

        world.expect_within(10, |world| world.owners().iter().all(|owner| matches!(owner, Some(0 | 1))));
        assert!(nobody_has_ended(world));
    });
}

#[test]
fn the_last_member_keeps_its_groups_until_it_leaves() {
    each_seed(&brokers(1), |world| {
        world.act(Action::Drain(0));
        world.expect_nothing_moves(20);
        assert_eq!(world.member_lease(0).state, MemberState::Draining);

        world.act(Action::Leave(0));

        world.expect_within(2, |world| world.process(0).has_left);
    });
}

#[test]
fn leases_say_hold_only_between_the_end_of_a_rolling_switch_and_the_start_of_its_rollback() {
    each_seed(&Setup { mode: Mode::Disconnect, ..brokers(3) }, |world| {
        for (mode, expected) in [
            (Mode::Hold, [Mode::Disconnect, Mode::Disconnect, Mode::Hold]),
            (Mode::Disconnect, [Mode::Disconnect; 3]),
        ] {
            world.setup.mode = mode;
            for (slot, expected) in expected.into_iter().enumerate() {
                replace(world, slot);
                world.run_safely(2);
                assert_eq!(modes(world), [expected; 3]);
                assert_eq!(world.member_lease(0).timings, Timings::of(expected, 3));
            }
        }

        assert!(nobody_has_ended(world));
    });
}

#[test]
fn the_first_broker_that_can_hold_is_replaced_within_35_s() {
    each_seed(&Setup { mode: Mode::Disconnect, ..brokers(3) }, |world| {
        world.setup.mode = Mode::Hold;
        replace(world, 2);
        world.run_safely(15);
        assert_ne!(world.owned_by(2), []);

        world.act(Action::Pause(2));
        world.expect_within(35, |world| world.owners().iter().all(|owner| matches!(owner, Some(0 | 1))));
    });
}

#[test]
fn brokers_serve_without_a_usable_view_and_hold_once_there_is_one() {
    for is_missing in [true, false] {
        let mut world = World::new(brokers(3), 1);
        world.refuses_view = true;
        if is_missing {
            world.act(Action::Delete(LeaseKey::View));
        }
        (0..3).for_each(|slot| world.start_new_pod(slot));
        world.expect_settled_within(5);
        world.run_safely(15);
        assert_eq!(modes(&world), [Mode::Disconnect; 3]);

        world.refuses_view = false;
        world.act(Action::Create(LeaseKey::View));
        world.expect_nothing_moves(10);

        assert_eq!(modes(&world), [Mode::Hold; 3]);
        assert!(nobody_has_ended(&world));
    }
}

#[test]
fn members_of_the_view_whose_leases_were_deleted_do_not_keep_a_broker_from_serving() {
    each_seed(&Setup::new(3, Mode::Hold), |world| {
        // The cluster is stopped, and starts again with one broker.
        world.refuses_view = true;
        (0..3).for_each(|slot| world.act(Action::Leave(slot)));
        world.run_safely(5);
        world.refuses_view = false;
        (1..3).for_each(|slot| world.act(Action::Delete(LeaseKey::Member(member(slot)))));

        world.act(Action::StartNewPod(0));

        world.expect_owned_within(3);
        assert_eq!(world.member_lease(0).mode, Mode::Disconnect);
        world.expect_nothing_moves(85);
        assert_eq!((world.in_view(), world.member_lease(0).mode), (vec!["a"], Mode::Hold));
    });
}

#[test]
fn the_timings_follow_the_number_of_members_in_both_directions() {
    each_seed(&brokers(3), |world| {
        for (joiners, members) in [(JOINERS, 20), (0, 3)] {
            world.act(Action::Joiners(joiners));
            world.run_safely(2);

            assert_eq!(world.member_lease(0).timings, Timings::for_members(members));
        }
    });
}

#[test]
fn a_member_that_was_alone_is_replaced_if_it_is_lost_as_soon_as_others_serve() {
    for seed in 0..4 {
        let mut world = World::new(brokers(3), seed);
        world.start_new_pod(0);
        world.expect_within(10, |world| world.member_lease(0).mode == Mode::Hold);
        world.run_safely(5);

        (1..3).for_each(|slot| world.start_new_pod(slot));
        world.expect_within(10, |world| world.member_lease(0).reachable.len() == 2);
        // The first member learns of the new view late.
        world.act(Action::WatchStuck(0, true));
        world.expect_within(20, |world| (1..3).all(|slot| world.process(slot).was_serving));
        world.act(Action::Crash(0, Kubelet::Silent));

        world.expect_owned_within(11);
    }
}
