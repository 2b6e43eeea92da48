//! What one broker promises holds in a cluster that loses brokers at any moment, retained messages and shared
//! subscriptions included.
//!
//! `TIDEMILL_CRASH_SEED` decides what clients do and when disaster strikes. `make e2e` fixes it; a run without it
//! prints its own. `make soak` runs more rounds, and also freezes brokers.

use tidemill_e2e::crash::cluster::expect_no_violation;
use tidemill_e2e::crash::plan::Loss::{
    Frozen, LinksCut, LinksSlow, Replaced, Restarted, SecondDuringReconnects, SecondDuringRecovery,
};
use tidemill_e2e::crash::{bridges, streams};
use tidemill_e2e::environment::is_soak;
use tokio::sync::Mutex;

/// Two busy clusters on a small machine would miss the renewal of their short leases.
static MACHINE: Mutex<()> = Mutex::const_new(());

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_brokers_are_lost_at_random() {
    let _turn = MACHINE.lock().await;
    let audited = if is_soak() {
        expect_no_violation(
            50,
            &[Restarted, SecondDuringReconnects, Replaced, SecondDuringRecovery, Frozen, LinksSlow],
        )
    } else {
        expect_no_violation(5, &[Restarted, SecondDuringReconnects, Replaced, SecondDuringRecovery])
    };
    audited.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_links_are_cut_or_slow() {
    let _turn = MACHINE.lock().await;
    expect_no_violation(if is_soak() { 30 } else { 3 }, &[LinksCut, LinksSlow, LinksCut]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_keeps_its_messages_timestamps_and_guarantees_when_its_owners_are_killed_at_random() {
    let _turn = MACHINE.lock().await;
    streams::on_three_brokers(if is_soak() { 30 } else { 3 }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_bridge_keeps_its_guarantee_when_brokers_are_killed_or_frozen_at_random() {
    let _turn = MACHINE.lock().await;
    let audited = if is_soak() {
        bridges::on_three_brokers(
            30,
            &[Restarted, Frozen, SecondDuringReconnects, Replaced, SecondDuringRecovery],
        )
    } else {
        bridges::on_three_brokers(2, &[Restarted, Frozen])
    };
    audited.await.unwrap();
}
