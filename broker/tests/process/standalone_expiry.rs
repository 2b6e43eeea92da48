//! What expires while it is stored, across a `kill -9` of the binary. `owner_promises` tests the exact deadlines with a
//! clock that the test sets.

use crate::client::{Client, connect, publish};
use crate::process::Process;
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use rustix::process::Signal;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tidemill_core::packet::{Connect, PublishProperties, Version};

fn session(client_id: &str, expiry_secs: u32) -> Connect {
    connect(Version::V5, client_id).persistent(expiry_secs)
}

async fn publish_stored(address: SocketAddr, payload: &[u8], expiry_secs: Option<u32>) {
    let mut publisher = Client::connect(address, Version::V5, "publisher").await;
    let mut packet = publish("t", payload, Some(1));
    packet.properties = expiry_secs.map(|secs| {
        Box::new(PublishProperties { message_expiry_secs: Some(secs), ..PublishProperties::default() })
    });
    publisher.publish_whole(packet, 1).await;
}

#[tokio::test]
async fn a_message_that_expires_while_it_is_stored_is_not_delivered_and_of_a_longer_expiry_the_rest_is_told()
{
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    address.reader(session("keeper", 3_600), "t").await.disconnect().await;
    publish_stored(address, b"short", Some(1)).await;
    publish_stored(address, b"long", Some(3_600)).await;
    let stored = Instant::now();

    broker.end(Signal::KILL).await;
    // The test waits for real time, because expiries also run while the broker is down.
    tokio::time::sleep_until((stored + Duration::from_millis(1_100)).into()).await;
    let (broker, address) = Process::start(data.path()).await;
    let mut keeper = address.attach(session("keeper", 3_600), true).await;
    let message = keeper.receive().await;
    assert!(message.body.ends_with(b"long"), "{message:?}");
    // Topic of one byte, packet id, and five bytes of properties, which are the message expiry.
    assert_eq!(message.body[5..7], [5, 0x02]);
    let left = u32::from_be_bytes(message.body[7..11].try_into().unwrap());
    assert!((3_000..3_600).contains(&left), "{left} s are left");
    assert_eq!(keeper.ping().await, []);
    assert!(broker.end(Signal::TERM).await.success());
}

#[tokio::test]
async fn a_session_ends_at_its_expiry_also_when_the_broker_was_killed_meanwhile() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    address.reader(session("long", 3_600), "t").await.disconnect().await;
    // It must not expire before the kill, also on a busy machine.
    address.reader(session("short", 5), "t").await.disconnect().await;
    publish_stored(address, b"kept", None).await;

    broker.end(Signal::KILL).await;
    let (broker, address) = Process::start(data.path()).await;
    broker.line_with("session expired").await;

    let mut long = address.attach(session("long", 3_600), true).await;
    assert!(long.receive().await.body.ends_with(b"kept"));
    let mut short = address.attach(session("short", 1), false).await;
    assert_eq!(short.ping().await, [], "neither messages nor subscription are left");
    publish_stored(address, b"later", None).await;
    assert_eq!(short.ping().await, []);
    assert!(broker.end(Signal::TERM).await.success());
}
