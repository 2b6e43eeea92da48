//! Acknowledged messages survive `kill -9` at any moment, and exactly-once messages are not repeated.
//!
//! `TIDEMILL_CRASH_SEED` decides what clients do and when disaster strikes. `make test` fixes it; a run without it
//! prints its own. `make soak` runs more rounds of the same.

use tidemill_contract::config::Config;
use tidemill_e2e::crash::plan::Disaster;
use tidemill_e2e::crash::{Scene, expect_no_violation, streams};
use tidemill_e2e::environment::is_soak;

async fn nothing_goes_wrong(disaster: Disaster) {
    let scene = Scene { config: Config::default(), kafka: None };
    expect_no_violation(scene, if is_soak() { 100 } else { 15 }, disaster).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_the_broker_is_killed_at_random() {
    nothing_goes_wrong(Disaster::BrokerKilled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_all_connections_break_at_random() {
    nothing_goes_wrong(Disaster::ConnectionsBroken).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_keeps_its_messages_timestamps_and_guarantees_when_the_broker_is_killed_at_random() {
    streams::on_one_broker(if is_soak() { 100 } else { 12 }).await.unwrap();
}
