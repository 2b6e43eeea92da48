//! The access checks of a session's owner, on one broker and on three.

use crate::client::{Client, connect, will};
use crate::worlds::{World, in_both_worlds};
use serde_json::json;
use tidemill_core::packet::{Connect, Version};

in_both_worlds!(a_ban_discards_a_delayed_will);

fn persistent(client_id: &str) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(600), ..connect(Version::V5, client_id) }
}

async fn a_ban_discards_a_delayed_will() {
    let world = World::start().await;
    for client_id in ["allowed", "by-id", "by-address"] {
        let mut will = will(client_id, 500);
        will.as_mut().unwrap().retain = true;
        Client::connect_with(world.address(), Connect { will, ..persistent(client_id) })
            .await
            .0
            .vanish()
            .await;
        world.until_gone(client_id).await;
    }
    // Deleting a session ends the delay.
    world.request("DELETE", "/v1/sessions/allowed", None).await;
    world.get_until("/v1/retained/allowed", |_| true).await;

    for (client_id, kind, value) in [("by-id", "clientId", "by-id"), ("by-address", "address", "127.0.0.1")] {
        let ban = json!({"kind": kind, "value": value, "duration": "1h"});
        assert_eq!(world.request("POST", "/v1/bans", Some(ban)).await.0, 201);
        world.request("DELETE", &format!("/v1/sessions/{client_id}"), None).await;

        let events = format!("/v1/events?client={client_id}");
        world.get_until(&events, |page| page.to_string().contains("the client is banned")).await;
        assert_eq!(world.request("GET", &format!("/v1/retained/{client_id}"), None).await.0, 404);
    }
}
