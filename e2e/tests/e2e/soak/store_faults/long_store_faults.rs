//! Faults that apply to every database, on broker processes under an audited load.

mod outages;
mod rejections;

use tidemill_e2e::crash::plan::Disaster;
use tidemill_e2e::crash::{Scene, expect_no_violation};
use tidemill_e2e::stores::{Kind, store_name};

/// Declares a test for each schedule.
macro_rules! tests {
    ($kind:ident: $($module:ident::$schedule:ident),+) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $schedule() {
            Box::pin($module::$schedule(Kind::$kind)).await;
        }
    )+};
}

macro_rules! common_tests {
    ($kind:ident) => {
        use super::{Kind, outages, rejections};

        tests!($kind:
            super::a_standalone_broker_keeps_its_guarantees_when_it_is_killed,
            outages::clean_sessions_are_served_while_the_store_is_unavailable,
            outages::a_broker_without_the_store_releases_its_groups,
            outages::a_frozen_owner_is_replaced_and_exits_when_it_is_thawed,
            outages::an_emptied_store_restarts_all_brokers_and_is_reported,
            rejections::a_broker_with_another_store_is_not_ready,
            rejections::an_unsafe_setting_blocks_publishes_and_new_brokers
        );
    };
}

mod valkey {
    common_tests!(Valkey);
    tests!(Valkey: rejections::a_password_is_rotated_without_a_restart_and_a_wrong_one_is_reported);
}

mod postgres {
    common_tests!(Postgres);
    tests!(Postgres: rejections::a_password_is_rotated_without_a_restart_and_a_wrong_one_is_reported);
}

mod hbase {
    use crate::stores::store_brokers;

    common_tests!(Hbase);
    tests!(Hbase: store_brokers::replace_a_standalone_broker);
}

async fn a_standalone_broker_keeps_its_guarantees_when_it_is_killed(kind: Kind) {
    let config = kind.shared().await.unwrap().section(&store_name("killed")).config();
    expect_no_violation(Scene { config, kafka: None }, 5, Disaster::BrokerKilled).await.unwrap();
}
