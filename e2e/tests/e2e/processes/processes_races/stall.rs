//! A broker stands still within its lease, while a client of it goes on elsewhere.

use super::connect;
use futures::FutureExt;
use rustix::process::Signal;
use tidemill_contract::config::Membership;
use tidemill_e2e::processes::{Infrastructure, Processes, client_of_each_group, quick_leases, unique};

#[tokio::test(flavor = "multi_thread")]
async fn what_waited_in_the_socket_of_a_frozen_broker_does_not_replace_a_newer_retained_value() {
    // With the default timings, a broker exits after a freeze of 6 s.
    let membership =
        Membership { stop_after_secs: Some(25), lease_duration_secs: Some(30), ..quick_leases() };
    let infrastructure = Infrastructure { membership, ..Infrastructure::selected(3).await.unwrap() };
    let cluster = Processes::start_in(&unique("stall"), infrastructure).await.unwrap();
    cluster.wait_for_balance().await.unwrap();
    let owner = cluster.owner_of(0).await.unwrap();
    let (running, frozen) = (&cluster.brokers[owner], &cluster.brokers[(owner + 1) % 3]);
    let lamp = &client_of_each_group("lamp")[0];
    let mut first = connect(frozen.mqtt(), lamp).await;

    frozen.signal(Signal::STOP).unwrap();
    assert!(first.publish("lamp", b"old", 0, true).now_or_never().is_none(), "sent, and not answered");
    connect(running.mqtt(), lamp).await.publish("lamp", b"new", 1, true).await.unwrap();
    frozen.signal(Signal::CONT).unwrap();

    // It closes the connection when what it has read is in the log.
    assert!(first.next_delivery().await.is_err());
    let mut reader = connect(running.mqtt(), lamp).await;
    reader.subscribe("lamp", 0).await.unwrap();
    assert_eq!(&reader.next_delivery().await.unwrap().payload[..], b"new");
}
