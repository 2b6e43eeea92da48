//! Topics that select a feature in another broker.

use super::site::{Site, user};
use crate::steps::Endpoint;
use tidemill_core::packet::QoS;

#[tokio::test]
async fn delayed_publishes_and_presence_subscriptions_are_logged() {
    let site = Site::start("").await;
    let mut client = site.enter(user("valve")).await;

    client.subscribe(&[("$SYS/brokers/+/clients/+/connected", QoS::AtMostOnce)]).await;
    client.publish("$delayed/2/close", b"", Some(1)).await;

    for feature in ["EMQX client events", "EMQX delayed publish"] {
        let line = site.line_with(feature).await;
        assert!(line.contains("WARN") && line.contains("valve"), "{line}");
    }
}
