//! mosquitto as a bridge.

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

#[tokio::test]
async fn a_bridge_with_a_slash_in_its_client_id_stays_connected_while_it_forwards_sys_topics() {
    for (version, qos) in [("mqttv31", 0), ("mqttv311", 2), ("mqttv50", 0), ("mqttv50", 1)] {
        let site = Site::create().unwrap();
        let broker = site.broker(json!({})).await.unwrap();
        let mut here = subscriber(broker.mqtt(), "here", "$SYS/broker/connection/plant/hall-1/state").await;
        here.subscribe("talk", 0).await.unwrap();
        let settings = format!(
            "allow_anonymous true\nconnection plant\naddress {HOST}:{}\nremote_clientid plant/hall-1\n\
             bridge_protocol_version {version}\ntopic $SYS/broker/version out {qos}\ntopic talk out 1",
            broker.mqtt().port
        );
        let mosquitto = site.mosquitto(&settings).await.unwrap();
        assert_eq!(here.next_delivery().await.unwrap().payload, b"1");
        broker.wait_until_logged("publish to $SYS dropped", 1).await.unwrap();

        subscriber(&mosquitto.endpoint, "there", "none").await.publish("talk", b"x", 1, false).await.unwrap();

        // After a disconnect, the will would arrive first.
        assert_eq!(here.next_delivery().await.unwrap().topic, "talk", "{version}");
    }
}

#[tokio::test]
async fn the_qos_2_backlog_of_an_mqtt_5_bridge_arrives_exactly_once() {
    const BACKLOG: u16 = 3_000;
    let site = Site::create().unwrap();
    let mut broker = site.broker(json!({})).await.unwrap();
    let port = broker.mqtt().port;
    RawClient::leave_session(broker.mqtt(), 5, "reader", "up").await.unwrap();
    broker.terminate().await.unwrap();
    let settings = format!(
        "allow_anonymous true\nmax_queued_messages 0\nconnection plant\naddress {HOST}:{port}\n\
         bridge_protocol_version mqttv50\nrestart_timeout 1\ntopic up out 2"
    );
    let mosquitto = site.mosquitto(&settings).await.unwrap();
    let mut device = RawClient::log_in(&mosquitto.endpoint, "device", None).await.unwrap();
    for number in 0..BACKLOG {
        device.publish("up", &number.to_be_bytes(), 2, false).await.unwrap();
    }

    broker.restart().await.unwrap();

    let (mut reader, _) = RawClient::connect(broker.mqtt(), 5, "reader", false).await.unwrap();
    for number in 0..BACKLOG {
        assert_eq!(reader.next_delivery().await.unwrap().payload, number.to_be_bytes());
    }
    device.publish("up", b"last", 2, false).await.unwrap();
    assert_eq!(reader.next_delivery().await.unwrap().payload, b"last");
    assert!(!broker.log().unwrap().contains("client closed"));
}
