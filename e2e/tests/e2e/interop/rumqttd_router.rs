//! Why rumqttd's router is not in the data path (docs/decisions/0008-own-router.md): two ordinary inputs stop it
//! for all clients. The same inputs do not harm this broker.

use crate::interop::rumqttd_differential::start::Rumqttd;
use anyhow::Result;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wire::kind;

/// Whether two clients that were not involved before can exchange a message.
async fn serves(endpoint: &Endpoint) -> Result<()> {
    let mut reader = RawClient::subscriber(endpoint, 4, "reader", true, "news", 1).await?;
    let (mut writer, _) = RawClient::connect(endpoint, 4, "writer", true).await?;
    writer.publish("news", b"tide", 1, false).await?;
    reader.round_trip().await?;
    anyhow::ensure!(reader.take_deliveries().len() == 1, "the message is not there");
    Ok(())
}

/// A topic that starts with a character of more than one byte. Whether the broker answers does not matter here.
async fn publish_to_a_multi_byte_topic(endpoint: &Endpoint) {
    let (mut client, _) = RawClient::connect(endpoint, 4, "abroad", true).await.unwrap();
    let _ = client.publish("été/température", b"31", 1, false).await;
}

/// The last member of a shared subscription disappears with one unacknowledged message, and its session is persistent.
/// This is what happens when a device is lost.
async fn lose_the_last_member_of_a_group(endpoint: &Endpoint) {
    let mut member = Connection::open(endpoint, "member", false).await.unwrap();
    member.subscribe(&["$share/g/work"], 1).await.unwrap();
    let (mut writer, _) = RawClient::connect(endpoint, 4, "boss", true).await.unwrap();
    writer.publish("work", b"one", 1, false).await.unwrap();
    assert_eq!(member.next_packet().await.unwrap().kind(), kind::PUBLISH);
}

async fn stops_only_rumqttd(input: impl AsyncFn(&Endpoint)) {
    let rumqttd = Rumqttd::start().await;
    let tidemill = Broker::standalone(Config::default()).await.unwrap();
    serves(rumqttd.endpoint(4)).await.unwrap();

    input(rumqttd.endpoint(4)).await;
    input(tidemill.mqtt()).await;

    serves(rumqttd.endpoint(4)).await.expect_err("rumqttd 0.20.0 stops; check a later version again");
    serves(tidemill.mqtt()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_starts_with_a_multi_byte_character_stops_rumqttd_for_everybody_and_not_this_broker() {
    stops_only_rumqttd(publish_to_a_multi_byte_topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_last_member_of_a_group_stops_rumqttd_for_everybody_and_not_this_broker() {
    stops_only_rumqttd(lose_the_last_member_of_a_group).await;
}
