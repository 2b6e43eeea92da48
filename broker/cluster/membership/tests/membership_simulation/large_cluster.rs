//! Many members start together, are replaced one by one, and split. `TIDEMILL_MEMBERS` sets their number, at most 200.

use tidemill_membership::annotations::encode;
use tidemill_membership::event::InvalidReason;
use tidemill_membership::lease::{LeaseContent, LeaseKey};

use super::aftermath::cut_between;
use super::hold::{brokers, expect_verdict, replace};
use super::world::{Setup, World};

/// Kubernetes allows 256 KiB of annotations on one object.
const ANNOTATION_BYTES_MAX: usize = 256 * 1024;
/// The rollout stops after this many members, because each replacement takes 15 s in which all members exchange grants.
const REPLACED_MAX: usize = 4;

fn member_count() -> usize {
    let default = if std::env::var_os("TIDEMILL_SOAK").is_some() { 200 } else { 17 };
    std::env::var("TIDEMILL_MEMBERS").map_or(default, |members| members.parse().unwrap())
}

fn starts(world: &World) -> usize {
    world.processes.iter().map(|process| process.starts.len()).sum()
}

/// Prints the cost so far, and checks the size of the view.
fn report(world: &World, step: &str) {
    let bytes = |view: &LeaseContent| -> usize {
        encode(view).annotations.iter().map(|(key, value)| key.len() + value.len()).sum()
    };
    let views = world.changes().filter(|change| change.key == LeaseKey::View);
    let view_bytes = views.map(|change| bytes(&change.content)).max().unwrap();
    let (members, writes) = (world.setup.members, world.api.log.len());
    let events = writes * members;
    println!(
        "{members} members, {step} at {:?}: {writes} writes, {events} events, view of {view_bytes} bytes",
        world.at
    );
    assert!(view_bytes < ANNOTATION_BYTES_MAX);
}

#[test]
fn many_members_start_roll_and_split() {
    let members = member_count();
    let groups = if members < 64 { 16 } else { 64 };
    let mut world = World::running(Setup { groups, ..brokers(members) }, 1);
    report(&world, "started");
    world.expect_within(30, |world| world.is_balanced());

    let (before, mut owned) = (starts(&world), 0);
    let owners: Vec<_> = (0..members).filter(|slot| !world.owned_by(*slot).is_empty()).collect();
    for slot in owners.into_iter().take(if members <= 64 { REPLACED_MAX } else { 1 }) {
        owned += world.owned_by(slot).len();
        replace(&mut world, slot);
        world.run_safely(15);
    }
    world.expect_within(30, |world| world.is_balanced());
    report(&world, "rolled");
    let moves = starts(&world) - before;
    assert!(moves <= 3 * owned, "{moves} moves for {owned} groups");

    let slots: Vec<_> = (0..members).collect();
    let (smaller, larger) = slots.split_at(members / 3);
    cut_between(&mut world, smaller, larger);
    if members <= 64 {
        expect_verdict(&mut world, smaller);
    } else {
        // The verdict waits for one and a half of the longer renewal intervals.
        world.expect_within(30, |world| {
            smaller.iter().all(|slot| world.ends(*slot) == [InvalidReason::Dropped])
        });
        world.expect_owned_within(10);
    }
    world.heal();
    world.expect_settled_within(60);
    report(&world, "split and healed");
}
