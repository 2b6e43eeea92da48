//! The access checks of a session's owner, on one broker and on three.

use crate::client::{Client, connect, will};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::tenants::{also, mapped, per_run, runs, session_id, shared_file};
use crate::worlds::{World, in_all_worlds, until};
use serde_json::json;
use tidemill_core::packet::{Connect, Version};

in_all_worlds!(denied_messages_do_not_fill_an_offline_queue);
// The ban of an address is broker-wide.
also!(in_one_tenant, both_worlds: a_ban_discards_a_delayed_will);

fn persistent(client_id: &str) -> Connect {
    connect(Version::V5, client_id).persistent(600)
}

async fn a_ban_discards_a_delayed_will() {
    let world = World::start().await;
    for client_id in ["allowed", "by-id", "by-address"] {
        let mut will = will(client_id, 500);
        will.as_mut().unwrap().retain = true;
        world.enter(Connect { will, ..persistent(client_id) }).await.vanish().await;
        world.until_gone(client_id).await;
    }
    // Deleting a session ends the delay.
    world.request("DELETE", &format!("/v1/sessions/{}", session_id("allowed")), None).await;
    world.get_until(&format!("/v1/retained/{}", mapped("allowed")), |_| true).await;

    let [by_id, by_address] = ["by-id", "by-address"].map(session_id);
    for (client_id, kind, value) in [(&by_id, "clientId", &*by_id), (&by_address, "address", "127.0.0.1")] {
        let ban = json!({"kind": kind, "value": value, "duration": "1h"});
        assert_eq!(world.request("POST", "/v1/bans", Some(ban)).await.0, 201);
        world.request("DELETE", &format!("/v1/sessions/{client_id}"), None).await;

        let events = format!("/v1/events?client={client_id}");
        world.get_until(&events, |page| page.to_string().contains("the client is banned")).await;
        assert_eq!(world.request("GET", &format!("/v1/retained/{client_id}"), None).await.0, 404);
    }
}

async fn denied_messages_do_not_fill_an_offline_queue() {
    let rules = "rules: [{allow: receive, topics: t/local, addresses: 127.0.0.1}, \
                 {deny: receive, topics: t/open, addresses: 10.0.0.0/8}, \
                 {deny: receive, topics: [t/secret, t/local]}, {allow: all}]";
    let file = shared_file(rules).await;
    for (policy, expected) in [("dropOldest", ["t/local", "t/last"]), ("dropNewest", ["t/open", "t/local"])] {
        let queue = format!("sessions: {{queue: {{messages: 2, policy: {policy}}}}}");
        let world = World::start_with(&format!("acl: {{files: '{}'}}\n{queue}", file.path().display())).await;
        world.reader(persistent("device"), "t/#").await.disconnect().await;
        world.until_offline(&session_id("device")).await;
        let mut publisher = Client::connect(world.address(), Version::V5, "publisher").await;
        let denied = || world.counted("tidemill_messages_dropped_total{reason=\"not_authorized\"}");

        for topic in ["t/secret", "t/open", "t/secret", "t/local", "t/secret", "t/last", "t/secret"] {
            publisher.put(topic).await;
        }
        until(|| denied() == 4 * runs() as u64).await;

        let (mut device, _) = Client::connect_with(world.address(), persistent("device")).await;
        assert_eq!([device.next_topic().await, device.next_topic().await], expected);
        assert_eq!(per_run(denied).await, 4);
    }
}
