//! Brokers that cannot reach the log's storage, alone or together (F15).

use std::time::Duration;

use tidemill_membership::timings::Mode;

use super::aftermath::each_seed;
use super::faults::{Action, Kubelet};
use super::happening::ApiPath;
use super::random::Random;
use super::world::{GROUPS, Setup, World};

const ALL: usize = GROUPS as usize;

#[test]
fn f15_a_broker_cut_off_from_the_log_alone_gives_its_groups_to_others_and_gets_them_back_when_it_is_trusted()
{
    each_seed(&Setup::new(3, Mode::Disconnect), |world| {
        let before = world.owners();
        world.act(Action::Log(2, false));
        world.expect_nothing_moves(9);
        world.run_safely(4);
        assert!(world.owned_by(2).is_empty() && world.is_valid(2));
        assert_eq!(world.owned_by(0).len() + world.owned_by(1).len(), ALL);
        world.expect_nothing_moves(60);

        world.act(Action::Log(2, true));
        world.expect_nothing_moves(28);
        world.run_safely(20);

        assert_eq!(world.owners(), before);
        assert!((0..3).all(|slot| world.ends(slot).is_empty()));
    });
}

#[test]
fn f15_nothing_moves_while_the_log_is_away_for_everybody_and_when_it_comes_back_to_one_after_the_other() {
    each_seed(&Setup::new(3, Mode::Disconnect), |world| {
        for slot in 0..3 {
            world.act(Action::Log(slot, false));
            world.expect_nothing_moves(4);
        }
        world.expect_nothing_moves(60);
        for slot in 0..3 {
            world.act(Action::Log(slot, true));
            world.expect_nothing_moves(4);
        }
        world.expect_nothing_moves(60);
    });
}

#[test]
fn f15_when_the_only_broker_that_reaches_the_log_dies_the_others_own_the_groups_all_the_same() {
    each_seed(&Setup::new(3, Mode::Disconnect), |world| {
        world.act(Action::Log(1, false));
        world.act(Action::Log(2, false));
        world.run_safely(16);
        assert_eq!(world.owned_by(0).len(), ALL);

        world.act(Action::Crash(0, Kubelet::Reports));

        world.expect_owned_within(12);
        assert!(!world.owned_by(1).is_empty() && !world.owned_by(2).is_empty());
    });
}

#[test]
fn f15_links_to_the_log_that_come_and_go_at_random_move_groups_seldom_and_never_leave_one_alone() {
    for seed in 0..if std::env::var_os("TIDEMILL_SOAK").is_some() { 1_000 } else { 12 } {
        let mut random = Random::new(seed);
        let mut world = World::running(Setup::new(4, Mode::Disconnect), 11_000 + seed);
        world.run_safely(14);
        let mut moves = 0;
        let mut before = world.owners();
        for _ in 0..600 {
            if random.percent(12) {
                let slot = random.index(4);
                let works = !world.log_works[slot];
                world.act(Action::Log(slot, works));
            }
            world.run_safely(1);
            let now = world.owners();
            moves += before.iter().zip(&now).filter(|(before, now)| now.is_some() && before != now).count();
            before = now;
        }
        world.heal();
        world.expect_owned_within(5);

        // Each broker is cut off at most four or five times in ten minutes, and most groups belong to others then.
        assert!(moves < 60, "seed {seed}: {moves} moves");
        world.run(Duration::from_secs(600));
        world.expect_balance().unwrap();
    }
}

#[test]
fn no_group_is_given_up_for_balance_while_the_api_is_away_and_nobody_could_claim_it() {
    each_seed(&Setup { timings: None, ..Setup::new(3, Mode::Disconnect) }, |world| {
        let balanced = world.owners();
        world.act(Action::Log(2, false));
        world.run_safely(20);
        world.act(Action::Log(2, true));
        // It is trusted again, and would get its groups back in about 5 s.
        world.expect_nothing_moves(35);

        world.set_api_path(0..3, ApiPath::RequestsLost);
        world.expect_nothing_moves(15);
        world.heal();
        world.run_safely(20);

        assert_eq!(world.owners(), balanced);
    });
}
