//! A subscription to a stream whose host and owner change.

use super::{Cluster, QoS, at, clean, message, publish, session, subscriber};
use crate::worlds::tenants::{self, also};
use serde_json::json;
use tidemill_core::packet::Connect;

async fn a_session_reads_a_stream_at_any_broker_while_its_owner_moves() {
    let catalog = tempfile::NamedTempFile::new().unwrap();
    let stream = json!({"name": "s", "filters": ["t"], "partitions": 2, "tenant": tenants::name()});
    std::fs::write(&catalog, json!({"revision": 1, "streams": [{"definition": stream}]}).to_string())
        .unwrap();
    let cluster = Cluster::start(&format!("streamsFile: {}", catalog.path().display())).await;
    let mut publisher = at(&cluster, 0, clean(0, "p")).await;
    let mut say = async |word| publish(&mut publisher, message(word, QoS::AtLeastOnce, false)).await;
    let mut first = subscriber(&cluster, 1, session(0, "c"), "$stream/s").await;
    say("done").await;
    say("open").await;
    let done = first.hold("done").await.unwrap();
    first.hold("open").await.unwrap();

    for group in 0..3 {
        cluster.give(group, (usize::from(group) + 1) % 3).await;
    }
    say("moved").await;
    first.hold("moved").await.unwrap();
    first.puback(done).await;
    assert_eq!(first.ping().await, []);

    let mut second = at(&cluster, 2, session(0, "c")).await;
    second.hold("open").await.unwrap();
    second.hold("moved").await.unwrap();

    let _third = at(&cluster, 0, Connect { clean_start: true, ..session(0, "c") }).await;
    let streams = &cluster.nodes[0].running.data_path().streams;
    let forgotten =
        async { while streams.status("s").await.unwrap().partitions.iter().any(|one| one.consumers > 0) {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), forgotten).await.unwrap();
}

// Stream names are broker-wide, and a stream belongs to one tenant.
also!(in_one_tenant, "current_thread": a_session_reads_a_stream_at_any_broker_while_its_owner_moves);
