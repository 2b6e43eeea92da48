//! A member counts until it is dead, and a living member is not expired.

use std::time::Duration;

use tidemill_core::partition::PartitionGroup;
use tidemill_membership::lease::{LeaseKey, PodStatus};
use tidemill_membership::timings::Mode;

use super::aftermath::each_seed;
use super::faults::{Action, Kubelet};
use super::world::{GROUPS, Setup, World, member};

fn counts(world: &World, at: usize, slot: usize) -> bool {
    let process = world.process(at);
    process.membership.members(process.now(world.at)).contains_key(&member(slot))
}

#[test]
fn a_member_whose_lease_was_deleted_counts_while_it_is_valid() {
    for mode in [Mode::Disconnect, Mode::Hold] {
        each_seed(&Setup::new(3, mode), |world| {
            world.act(Action::Delete(LeaseKey::Member(member(2))));

            while world.is_valid(2) {
                assert!(counts(world, 0, 2), "{}", world.describe());
                world.run(Duration::from_millis(100));
            }

            world.run_safely(100);
            assert!(!counts(world, 0, 2));
        });
    }
}

#[test]
fn a_broker_does_not_announce_the_container_of_its_predecessor() {
    each_seed(&Setup::new(3, Mode::Disconnect), |world| {
        let former = world.process(2).container_id.clone();
        world.act(Action::Crash(2, Kubelet::Silent));
        world.act(Action::RestartContainer(2));
        // The status of the pod still shows the previous container as running.
        let current = world.current[2];
        world.processes[current].container_id.clone_from(&former);
        world.run_safely(4);

        let (pod_uid, version) = (world.process(2).pod_uid.clone(), world.api.next_version());
        world.report_pod(PodStatus { member: member(2), pod_uid, version, terminated: [former].into() });
        world.run_safely(4);

        assert_eq!(world.ends(2), []);
    });
}

#[test]
fn a_broker_whose_leases_were_deleted_leaves_at_once() {
    each_seed(&Setup::new(3, Mode::Disconnect), |world| {
        (0..GROUPS).for_each(|group| world.act(Action::Delete(LeaseKey::Group(PartitionGroup(group)))));
        world.act(Action::Delete(LeaseKey::Member(member(2))));
        world.act(Action::Leave(2));
        world.run_safely(2);

        assert!(world.process(2).has_left, "{}", world.describe());
    });
}
