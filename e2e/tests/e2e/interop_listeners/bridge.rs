//! mosquitto as a bridge, with its default settings.

use serde_json::json;
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::wait::until;

const STATE: &str = "$SYS/broker/connection/+/state";

async fn subscriber(endpoint: &Endpoint, client_id: &str, filter: &str) -> RawClient {
    let mut client = RawClient::log_in(endpoint, client_id, None).await.unwrap();
    assert_eq!(client.subscribe(filter, 0).await.unwrap(), 0);
    client
}

async fn wait_for_retained_state(endpoint: &Endpoint, wanted: &[u8]) {
    let is_there = || async {
        let state = subscriber(endpoint, "watcher", STATE).await.next_delivery().await?;
        assert!(state.topic.ends_with(".plant/state"), "{state:?}");
        Ok((state.retain && state.payload == wanted).then_some(()))
    };
    until("the state of the bridge", READY_LIMIT, is_there).await.unwrap();
}

#[tokio::test]
async fn a_mosquitto_bridge_shows_its_state_and_carries_each_message_once_in_both_directions() {
    let site = Site::create().unwrap();
    let broker = site.broker(json!({})).await.unwrap();
    let mut here = subscriber(broker.mqtt(), "here", "talk").await;
    here.publish("ready", b"yes", 1, true).await.unwrap();
    let settings = format!(
        "allow_anonymous true\nconnection plant\naddress {HOST}:{}\ntopic # both",
        broker.mqtt().port
    );
    let mut mosquitto = site.mosquitto(&settings).await.unwrap();
    wait_for_retained_state(broker.mqtt(), b"1").await;
    // The retained message shows that the bridge has subscribed.
    subscriber(&mosquitto.endpoint, "first", "ready").await.next_delivery().await.unwrap();
    let mut clients = [here, subscriber(&mosquitto.endpoint, "there", "talk").await];

    // The sides take turns, so an echo would arrive in the place of a later message.
    for number in 0..20_u8 {
        clients[usize::from(number % 2)].publish("talk", &[number], 0, false).await.unwrap();
        for client in &mut clients {
            assert_eq!(client.next_delivery().await.unwrap().payload, [number]);
        }
    }

    mosquitto.child.kill().await.unwrap();
    wait_for_retained_state(broker.mqtt(), b"0").await;
}
