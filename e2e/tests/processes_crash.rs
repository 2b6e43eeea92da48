//! What one broker promises holds in a cluster that loses brokers at any moment, retained messages and shared
//! subscriptions included.
//!
//! `TIDEMILL_CRASH_SEED` decides what clients do and when disaster strikes. Without it each run uses a new seed and
//! prints it. `make soak` runs more rounds, and also freezes brokers.

use tidemill_e2e::crash::cluster::expect_no_violation;
use tidemill_e2e::crash::plan::Loss::{
    Frozen, Replaced, Restarted, SecondDuringReconnects, SecondDuringRecovery,
};
use tidemill_e2e::environment::is_soak;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_brokers_are_lost_at_random() {
    let audited = if is_soak() {
        expect_no_violation(50, &[Restarted, SecondDuringReconnects, Replaced, SecondDuringRecovery, Frozen])
    } else {
        expect_no_violation(5, &[Restarted, SecondDuringReconnects, Replaced, SecondDuringRecovery])
    };
    audited.await.unwrap();
}
