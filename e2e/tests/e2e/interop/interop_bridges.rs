//! MQTT bridges to Mosquitto, to a second Tidemill and to a scripted broker.

mod access;
mod outages;
mod rejectable;
mod routes;
mod scripted;

use crate::kafka::kafka_bridges::fixture::{Fixture, has_error};
use serde_json::{Value, json};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Server, Site};

const NAME: &str = "hub";
const CLIENT_ID: &str = "site-7";

/// Sends `up/#` and receives `down/#`.
fn bridge(port: u16, version: &str) -> Value {
    json!({
        "name": NAME,
        "mqtt": {"url": format!("mqtt://{HOST}:{port}"), "clientId": CLIENT_ID, "version": version},
        "out": [route("up/#")],
        "in": [route("down/#")],
    })
}

fn route(filter: &str) -> Value {
    json!({"filter": filter, "topic": "${topic}"})
}

async fn start(bridge: &Value) -> Fixture {
    let local = Fixture::start(std::slice::from_ref(bridge)).await;
    local.wait_until_running(NAME).await;
    local
}

async fn mosquitto(settings: &str) -> (Site, Server) {
    let site = Site::create().unwrap();
    let server =
        site.mosquitto(&format!("allow_anonymous true\nset_tcp_nodelay true\n{settings}")).await.unwrap();
    (site, server)
}

/// A Mosquitto with this ACL file.
async fn mosquitto_with_acl(acl: &str) -> (Site, Server) {
    let site = Site::create().unwrap();
    site.write("acl", acl).unwrap();
    let server = site.mosquitto("allow_anonymous true\nacl_file acl").await.unwrap();
    (site, server)
}

/// A local and a remote [`subscriber`] of all topics.
async fn subscribers(local: &Fixture, remote: &Endpoint) -> (RawClient, RawClient) {
    (subscriber(local.broker.mqtt(), "#").await, subscriber(remote, "#").await)
}

/// A client with a subscription at QoS 1, with No Local and Retain As Published.
async fn subscriber(endpoint: &Endpoint, filter: &str) -> RawClient {
    let mut client = RawClient::log_in(endpoint, "", None).await.unwrap();
    assert_eq!(client.subscribe(filter, 0b1101).await.unwrap(), 1);
    // The broker reads its retained messages after the SUBACK. A value that is published before that read arrives twice.
    client.round_trip().await.unwrap();
    client
}

async fn send(client: &mut RawClient, topic: &str, payload: &str) {
    client.publish(topic, payload.as_bytes(), 1, false).await.unwrap();
}

async fn retain(client: &mut RawClient, topic: &str, payload: &str) {
    client.publish(topic, payload.as_bytes(), 1, true).await.unwrap();
}

/// The next message as `TOPIC PAYLOAD`, followed by ` retained` if it has the flag.
async fn next(client: &mut RawClient) -> String {
    let message = client.next_delivery().await.unwrap();
    let flag = if message.retain { " retained" } else { "" };
    format!("{} {}{flag}", message.topic, String::from_utf8_lossy(&message.payload))
}

async fn wait_for_error(local: &Fixture, text: &str) {
    local.wait_for(NAME, |status| has_error(status, text)).await;
}

async fn wait_for_dead_letter(local: &Fixture, topic: &str, text: &str) {
    local
        .wait_for(NAME, |status| {
            status.dead_letters.iter().any(|letter| letter.topic == topic && letter.reason.contains(text))
        })
        .await;
}
