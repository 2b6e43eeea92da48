//! A proxy for a single Kafka broker that presents one topic under a fixed name and ID.
//!
//! The stored positions of an inbound route apply only to the name and the ID of their topic. Kafka assigns a random ID
//! to each new topic. With this proxy, a test does not have to edit the stored positions.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use std::net::SocketAddr;
use tidemill_e2e::relay::Relay;

pub(super) const TOPIC: &str = "commands-of-the-released-bridge";
const TOPIC_ID: &[u8; 16] = b"released-topicid";

/// The name `topic` must be as long as [`TOPIC`], and the IP address of `kafka` as long as `127.0.0.1`.
pub(super) async fn open(kafka: SocketAddr, topic: &str, topic_id: &str) -> Relay {
    let relay = Relay::open(kafka).await.unwrap();
    let id = BASE64_STANDARD_NO_PAD.decode(topic_id.replace('-', "+").replace('_', "/")).unwrap();
    let responses =
        [(topic.into(), TOPIC.into()), (id, TOPIC_ID.into()), (advertised(kafka), advertised(relay.address))];
    relay.rewrite(responses.clone().map(|(real, presented)| (presented, real)).into(), responses.into());
    relay
}

/// The host and the port of a broker in a Kafka response.
fn advertised(address: SocketAddr) -> Vec<u8> {
    [address.ip().to_string().as_bytes(), &u32::from(address.port()).to_be_bytes()].concat()
}
