//! Mosquitto and its clients disconnect on a line feed in a user property.

use super::{bridge, mosquitto, next, start, subscriber, wait_for_dead_letter};
use tidemill_core::message::rejectable::REJECTIONS_MAX;
use tidemill_core::packet::Version;
use tidemill_e2e::mosquitto::{Endpoint, Subscriber};
use tidemill_testkit::client::{Client, publish};
use tokio::process::Command;

/// Runs `mosquitto_sub` with a persistent session until it exits, and returns its output.
async fn resume(endpoint: &Endpoint, filter: &str, flags: &[&str]) -> String {
    let mut command = Command::new("mosquitto_sub");
    command.args(["-h", &endpoint.host, "-p", &endpoint.port.to_string(), "-i", filter, "-t", filter]);
    command.args(["-V", "5", "-c", "-q", "1", "-W", "30"]).args(flags).kill_on_drop(true);
    String::from_utf8(command.output().await.unwrap().stdout).unwrap()
}

#[tokio::test]
async fn a_line_feed_in_a_user_property_blocks_neither_a_bridge_nor_a_session() {
    let (_site, remote) = mosquitto("").await;
    let local = start(&bridge(remote.endpoint.port, "5")).await;
    let (endpoint, filters) = (local.broker.mqtt(), ["up", "$share/g/up"]);
    let mut there = subscriber(&remote.endpoint, "up").await;
    let mut collector = Subscriber::start(endpoint, "$dead/#", 1, &["-V", "5"]).await.unwrap();
    for filter in filters {
        resume(endpoint, filter, &["-E"]).await;
    }

    let mut publisher = Client::connect(endpoint.address(), Version::V5, "publisher").await;
    let mut packet = publish("up", b"rejected", Some(1));
    packet.properties.get_or_insert_default().user_properties.push(("note".into(), "a\nb".into()));

    publisher.publish_whole(packet, 1).await;
    publisher.publish_whole(publish("up", b"next", Some(2)), 2).await;

    for filter in filters {
        let mut runs = 0;
        while resume(endpoint, filter, &["-C", "1"]).await != "next\n" {
            runs += 1;
            assert!(runs <= REJECTIONS_MAX, "{filter} is blocked");
        }
    }
    wait_for_dead_letter(&local, "up", "after each attempt").await;
    assert_eq!(next(&mut there).await, "up next");
    for _ in 0..3 {
        assert!(collector.next_message().await.unwrap().ends_with(" rejected"));
    }
}
