//! Each type of event, and the eviction of events.

use super::*;
use crate::steps::ClientSteps;

in_both_worlds!(each_event_has_its_reason, random_client_ids_do_not_evict_a_connected_client);

async fn each_event_has_its_reason() {
    let (world, _files) = world_with_access().await;
    Client::connect_with(world.address(), login("c", "wrong")).await;
    let mut client = world.enter(login("c", "correct").with_packet_limit(200)).await;
    client.subscribe(&["t", "secret/#", &"a/".repeat(300)].map(|filter| (filter, QoS::AtMostOnce))).await;
    for id in 1..=3 {
        client.publish_acked("secret/x", b"", id).await;
    }
    client.publish("t", &[0; 300], None).await;
    client.unsubscribe(&["t", "never"]).await;
    let (mut newer, _) = Client::connect_with(world.address(), login("c", "correct")).await;
    assert_eq!(client.disconnect_reason().await, 0x8E);
    newer.disconnect().await;

    let document = world.get("/v1/events?client=c").await;

    let newer_broker = world.all().last().unwrap().data_path().own.id.to_string();
    let expected = [
        ("password", json!({"kind": "rejected", "reasonCode": 0x86, "address": "127.0.0.1", "user": null})),
        ("clean session", json!({"kind": "connected", "user": "ada", "persistent": false})),
        ("rules", json!({"kind": "denied", "action": "subscribe", "topic": "secret/#"})),
        ("granted", json!({"kind": "subscribed", "topic": "t", "qos": 0})),
        ("levels", json!({"kind": "denied", "reasonCode": 0x8F, "rule": null})),
        ("rules", json!({"kind": "denied", "action": "publish", "topic": "secret/x", "count": 3})),
        ("Packet Size", json!({"kind": "dropped", "cause": "larger_than_client_accepts", "topic": "t"})),
        ("UNSUBSCRIBE", json!({"kind": "unsubscribed", "topic": "t"})),
        ("took over", json!({"kind": "takenOver", "byAddress": "127.0.0.1", "byBroker": newer_broker})),
        ("127.0.0.1", json!({"kind": "connected", "broker": newer_broker})),
        ("DISCONNECT", json!({"kind": "closed", "cause": "client", "reasonCode": 0})),
    ];
    let events = document["events"].as_array().unwrap();
    assert_eq!(events.len(), expected.len(), "{document:#}");
    for (event, (words, fields)) in events.iter().zip(expected) {
        assert_fields(event, fields);
        assert!(event["reason"].as_str().unwrap().contains(words), "{event}");
    }
}

async fn random_client_ids_do_not_evict_a_connected_client() {
    let world = World::start_with("diagnostics: {eventBytes: 65536}").await;
    let address = world.address();
    let _client = address.subscriber(Version::V5, "quiet", "t", QoS::AtMostOnce).await;
    let before = world.get("/v1/events?client=quiet").await;

    for number in 0..150 {
        let mut noisy = Client::connect(address, Version::V5, &format!("noisy-{number}")).await;
        noisy.finish().await;
        assert_eq!(noisy.receive_or_end().await, None);
    }

    assert_eq!(column(&before["events"], "kind"), ["connected", "subscribed"]);
    assert_eq!(world.get("/v1/events?client=quiet").await, before);
    let evicted = world.get("/v1/events?client=noisy-0").await;
    assert_eq!(evicted["events"], json!([]));
    assert_ne!(evicted["completeSince"], before["completeSince"]);
}
