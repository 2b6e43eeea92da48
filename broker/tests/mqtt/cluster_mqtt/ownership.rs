//! The owner of a client ID decides whether the user of its session was removed.

use super::{Client, Cluster, Connect, at, clean, session};
use crate::steps::{ConnectOptions, Endpoint};
use crate::worlds::tenants::{also, once, shared_file};

async fn a_clean_start_at_another_broker_discards_the_session_of_a_removed_user() {
    let hash = tidemill_access::hash::hash_generated(b"secret", &[7; 16]);
    let file = shared_file(&format!("old:{hash}\nnew:{hash}\n")).await;
    let cluster = Cluster::start(&format!("auth: {{passwordFiles: '{}'}}\n", file.path().display())).await;
    let of = |user: &str, connect: Connect| connect.with_login(user, "secret");
    let mut old = at(&cluster, 0, of("old", session(0, "pump"))).await;
    let connack = async || Client::connect_with(cluster.address(1), of("new", clean(0, "pump"))).await.1.body;
    assert_eq!(connack().await, [0, 5]);

    once(|| std::fs::write(file.path(), format!("new:{hash}\n")).unwrap()).await;
    assert_eq!(old.receive_or_end().await, None);

    assert_eq!(connack().await, [0, 0]);
}

async fn a_session_that_ended_during_a_store_outage_stays_ended_after_a_failover() {
    let cluster = Cluster::start("").await;
    at(&cluster, 2, session(0, "pump")).await.leave().await;
    once(|| cluster.nodes[1].log.make_unreadable()).await;
    cluster.give(0, 1).await;
    at(&cluster, 2, clean(0, "pump")).await.leave().await;

    // The second failover must not end the new session.
    for is_present in [false, true] {
        cluster.give(0, 0).await;
        cluster.address(2).attach(session(0, "pump"), is_present).await.leave().await;
    }
}

also!(in_two_tenants, "current_thread":
    a_clean_start_at_another_broker_discards_the_session_of_a_removed_user,
);
also!(in_two_tenants, "multi_thread":
    a_session_that_ended_during_a_store_outage_stays_ended_after_a_failover,
);
