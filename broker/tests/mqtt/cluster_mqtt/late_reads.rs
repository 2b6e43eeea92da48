//! An owner reads a burst only after the publisher has all acknowledgements.

use super::*;

const BURST: u16 = 3_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_connected_queue_keeps_a_burst_above_its_limit_that_the_owner_reads_late() {
    for queue in ["messages: 1000", "messages: 1000, policy: dropNewest", "bytes: 1000000"] {
        let yaml = format!("limits: {{publisherDelayMs: 600000}}\nsessions: {{queue: {{{queue}}}}}");
        let cluster = Cluster::start(&yaml).await;
        let owner = &cluster.nodes[0];
        let mut reader = subscriber(&cluster, 0, session(0, "reader"), "t/#").await;
        let mut publisher = at(&cluster, 1, clean(1, "publisher")).await;
        let numbered = |id| Packet::Publish(client::publish(&format!("t/{id}"), &[0; 1_000], Some(id)));

        owner.log.make_unreadable();
        publisher.send_together((1..=BURST).map(numbered)).await;
        for id in 1..=BURST {
            assert_eq!(publisher.receive().await.body, id.to_be_bytes());
        }
        owner.log.make_readable();

        let records = || worlds::counted(owner.running.data_path(), "tidemill_owner_records_read_total");
        worlds::until(|| records() >= BURST.into()).await;
        for number in 1..=BURST {
            let (topic, id, _) = reader.receive().await.message();
            assert_eq!(topic, format!("t/{number}"), "{queue}");
            reader.puback(id.unwrap()).await;
        }
    }
}
