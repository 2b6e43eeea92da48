//! Seeded wrong edits of a broker's config. Each one is undone, and must leave all messages and permissions unchanged.

use super::fixture::{
    Fixture, LIMIT, as_alice, buffered, numbers, open, password_file, persistent, puback, send,
};
use super::inbound::source::expect;
use super::topic::Topic;
use crate::client::{Client, connect};
use anyhow::Result;
use serde_json::{Value, json};
use tidemill_core::packet::{Connect, QoS, Version};
use tidemill_e2e::broker::request;
use tidemill_e2e::edits::wrong_edits;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::until;

async fn log_in(fixture: &Fixture, connect: Connect) -> Client {
    open(&fixture.broker, as_alice(connect)).await
}

#[tokio::test]
async fn an_undone_edit_loses_no_message_and_widens_no_access() -> Result<()> {
    let (topic, passwords, acl) = (Topic::absent().await, password_file(), tempfile::NamedTempFile::new()?);
    std::fs::write(&acl, "rules: [{allow: all, topics: 'data/#'}]")?;
    let mut fixture = Fixture::with_config(json!({
        "auth": {"passwordFiles": [passwords.path()]},
        "acl": {"files": [acl.path()]},
        "bridges": [buffered("data", &topic)],
        "streams": [{"name": "all", "filters": ["data/#"]}],
    }))
    .await;
    let mut original: Value = serde_json::from_slice(&std::fs::read(fixture.config_file())?)?;
    // The file also has the default values.
    original["bridges"] = json!([buffered("data", &topic)]);
    original["streams"] = json!([{"name": "all", "filters": ["data/#"]}]);
    log_in(&fixture, persistent("reader")).await.subscribe(&[("data/#", QoS::AtLeastOnce)]).await;
    send(&mut log_in(&fixture, connect(Version::V5, "pump")).await, "data", "1").await;
    fixture.broker.terminate().await?;
    let mut sent = 1;
    for (description, edited) in wrong_edits(&original, &["bridges", "streams", "auth", "acl"], usize::MAX)? {
        std::fs::write(fixture.config_file(), edited.to_string())?;
        // A mistyped address would name a host outside the test.
        if description.ends_with("Servers mistyped") || fixture.broker.restart().await.is_err() {
            continue;
        }
        println!("{description}");
        StreamClient::new(fixture.broker.admin(), "all").wait_until_served().await?;
        let has_started = async || {
            let (_, body) = request(fixture.broker.admin(), "GET", "/v1/bridges").await?;
            Ok((!body.contains("connecting")).then_some(()))
        };
        until("the start of the bridge", LIMIT, has_started).await?;
        fixture.broker.terminate().await?;

        std::fs::write(fixture.config_file(), original.to_string())?;
        fixture.broker.restart().await?;
        assert!(RawClient::log_in(fixture.broker.mqtt(), "anonymous", None).await.is_err(), "{description}");
        let mut client = log_in(&fixture, connect(Version::V5, "pump")).await;
        client.publish("denied", b"", Some(1)).await;
        assert_eq!(puback(&mut client).await, 0x87, "{description}");
        sent += 1;
        send(&mut client, "data", &sent.to_string()).await;
        fixture.broker.kill().await?;
    }
    assert!(sent > 5, "too few edits were valid");
    std::fs::write(fixture.config_file(), original.to_string())?;
    topic.create(1).await;
    fixture.broker.restart().await?;
    assert_eq!(topic.values_through(&sent.to_string()).await, numbers(sent));
    let stored = StreamClient::new(fixture.broker.admin(), "all").read("earliest", sent.into()).await?;
    assert_eq!(stored.messages.into_iter().map(|one| one.payload).collect::<Vec<_>>(), numbers(sent));
    expect(&mut log_in(&fixture, persistent("reader")).await, &numbers(sent)).await;
    Ok(())
}
