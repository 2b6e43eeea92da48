//! The switch to a newer storage format during upgrades and rollbacks.

use tidemill_core::format::StorageFormat::{V1, V2, V3};
use tidemill_core::format::{FormatStatus, StorageFormat};
use tidemill_membership::event::InvalidReason;
use tidemill_membership::format_switch::FormatBlocker;
use tidemill_membership::timings::Mode;

use super::faults::{Action, Kubelet};
use super::world::{Setup, World, member};

/// Runs a schedule in several worlds that begin with three brokers of the older release.
fn from_older_release(schedule: impl Fn(&mut World)) {
    for seed in 0..4 {
        let mut world = World::new(Setup::new(3, Mode::Disconnect), seed);
        world.formats.fill(FormatStatus::default());
        (0..3).for_each(|slot| world.start_new_pod(slot));
        world.expect_settled_within(60);
        schedule(&mut world);
        world.expect_safe();
    }
}

fn replace(world: &mut World, slot: usize, formats: FormatStatus) {
    world.act(Action::Leave(slot));
    world.run_safely(3);
    world.formats[slot] = formats;
    world.act(Action::StartNewPod(slot));
    world.run_safely(5);
}

fn active(world: &World) -> Vec<StorageFormat> {
    (0..3).map(|slot| world.process(slot).membership.storage_format()).collect()
}

fn blockers(world: &World, slot: usize) -> Vec<FormatBlocker> {
    let process = world.process(slot);
    process.membership.format_blockers(process.now(world.at))
}

#[test]
fn a_new_cluster_switches_at_once() {
    let mut world = World::running(Setup { spare_leases: 2, ..Setup::new(3, Mode::Disconnect) }, 1);
    world.run_safely(1);

    assert_eq!(active(&world), [V3; 3]);
}

#[test]
fn a_rolling_upgrade_switches_after_its_last_broker() {
    from_older_release(|world| {
        replace(world, 2, FormatStatus::at_start(false));
        replace(world, 1, FormatStatus::at_start(false));
        assert_eq!(active(world), [V1; 3]);
        assert_eq!(blockers(world, 2), [FormatBlocker::OlderRelease(member(0))]);

        replace(world, 0, FormatStatus::at_start(false));

        assert_eq!(active(world), [V3; 3]);
    });
}

#[test]
fn allow_rollback_on_one_broker_keeps_the_format_and_lets_the_older_release_return() {
    from_older_release(|world| {
        (0..3).for_each(|slot| replace(world, slot, FormatStatus::at_start(slot == 1)));
        world.run_safely(700);
        assert_eq!(blockers(world, 0), [FormatBlocker::AllowsRollback(member(1))]);

        replace(world, 1, FormatStatus::default());

        world.expect_settled_within(20);
        assert_eq!(active(world), [V1; 3]);
    });
}

#[test]
fn an_older_broker_that_has_crashed_delays_the_switch_until_it_counts_as_removed() {
    from_older_release(|world| {
        (1..3).for_each(|slot| replace(world, slot, FormatStatus::at_start(false)));
        world.act(Action::Crash(0, Kubelet::Reports));
        world.run_safely(400);
        assert_eq!(active(world), [V1; 3]);
        assert_eq!(blockers(world, 1), [FormatBlocker::Stopped(member(0))]);

        world.run_safely(220);

        assert_eq!(active(world)[1..], [V3; 2]);
    });
}

#[test]
fn after_the_switch_an_older_broker_is_expired_before_it_is_a_member() {
    let mut world = World::running(Setup::new(3, Mode::Disconnect), 1);
    world.act(Action::Crash(2, Kubelet::Reports));
    world.formats[2] = FormatStatus::default();
    world.act(Action::StartNewPod(2));

    while world.ends(2).is_empty() {
        assert!(world.at.as_secs() < 120, "{}", world.describe());
        world.run(std::time::Duration::from_millis(5));
        let peer = world.process(0);
        let known = peer.membership.members(peer.now(world.at));
        assert!(known.values().all(|known| known.lease.formats.supported == V3), "{known:?}");
    }

    assert_eq!(world.ends(2)[0], InvalidReason::Expired);
    assert!(world.process(2).starts.is_empty());
}

#[test]
fn allow_rollback_does_not_undo_a_switch() {
    let mut world = World::running(Setup::new(3, Mode::Disconnect), 1);

    replace(&mut world, 2, FormatStatus::at_start(true));

    world.expect_settled_within(20);
    assert_eq!(active(&world), [V3; 3]);
}

#[test]
fn format_2_stays_active_until_all_brokers_accept_format_3() {
    let released = FormatStatus::at_start(false).up_to(V2);
    from_older_release(|world| {
        for formats in [released, FormatStatus::at_start(true), released] {
            (0..3).for_each(|slot| replace(world, slot, formats));
            assert_eq!(active(world), [V2; 3]);
        }
        assert_eq!(blockers(world, 0), []);
        (1..3).for_each(|slot| replace(world, slot, FormatStatus::at_start(false)));
        assert_eq!(active(world), [V2; 3]);
        assert_eq!(blockers(world, 2), [FormatBlocker::OlderRelease(member(0))]);

        replace(world, 0, FormatStatus::at_start(false));

        assert_eq!(active(world), [V3; 3]);
    });
}
