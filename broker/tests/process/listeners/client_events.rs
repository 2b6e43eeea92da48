//! Client events of a single broker. `mqtt/cluster_mqtt/client_events.rs` tests a cluster.

use super::http_bridges::Service;
use super::site::{Folder, user, users};
use crate::client::{connect, will};
use crate::http::request_with;
use crate::steps::Endpoint;
use tidemill_core::packet::{Connect, Version};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bridge_receives_the_disconnect_after_a_crash() {
    let mut service = Service::start().await;
    let config = format!(
        "clientEvents: true\nauth: {{passwordFiles: users}}\nbridges: [{{name: b, http: {{url: '{}'}},",
        service.url
    ) + "out: [{filter: '$events/clients/a%2F%2B/+'}]}]";
    let site = Folder::with(&[("users", &users(&["u"]))]).serve(&config).await;
    let _client = site.enter(Connect { client_id: "a/+".into(), ..user("u") }).await;
    let first = service.respond(|_| 200).await.body;
    assert_eq!(
        ["event", "clientId", "username", "address"].map(|key| &first[key]),
        ["connected", "a/+", "u", "127.0.0.1"]
    );

    let _site = site.kill().await.serve(&config).await;

    let mut last = first.clone();
    while last == first {
        last = service.respond(|_| 200).await.body;
    }
    assert_eq!(["event", "reason", "username"].map(|key| &last[key]), ["disconnected", "broker_lost", "u"]);
    assert!(last["connection"] == first["connection"] && last["order"].as_str() > first["order"].as_str());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nobody_publishes_events_and_reading_needs_a_rule() {
    for (acl, granted) in [("{allow: all}", 0x87), ("{allow: all, topics: '$events/#'}", 1), ("", 0x87)] {
        let files = if acl.is_empty() { "" } else { "acl: {files: acl, mode: report, otherwise: allow}" };
        let site = Folder::with(&[("acl", &format!("rules: [{acl}]"))])
            .serve(&format!("clientEvents: true\nstreams: [{{name: s, filters: [$events/x]}}]\n{files}"))
            .await;
        let (topic, mut client) =
            ("$events/clients/x/connected", site.enter(connect(Version::V5, "c")).await);

        assert_eq!(
            [client.put(topic).await, client.ask_for("$events/+/x/#").await],
            [0x87, granted],
            "{acl}"
        );
        assert_eq!(client.ask_for("$stream/s").await, granted, "{acl}");
        assert_eq!(site.answer(Connect { will: will(topic, 0), ..connect(Version::V5, "w") }).await, 0x87);
        assert_eq!(site.answer(connect(Version::V5, &"/".repeat(30_000))).await, 0x85);
        let response = request_with(
            site.admin,
            "POST",
            "/v1/publish",
            &format!(r#"{{"topic": "{topic}", "payloadText": ""}}"#),
        )
        .await;
        assert!(response.body.contains("reserved"), "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tenant_receives_only_its_own_events() {
    let files = [
        ("users", &*users(&["a/u", "b/u", "u"])),
        ("acl", "rules: [{allow: subscribe, topics: '$events/#'}]"),
    ];
    let config = "clientEvents: true\nauth: {passwordFiles: users}\nacl: {files: acl}\n\
        sessions: {queue: {ageSecs: 60}}\ntenants: [{name: a}, {name: b}]";
    let (site, mut readers) = (Folder::with(&files).serve(config).await, Vec::new());
    for name in ["a/u", "b/u", "u"] {
        readers.push((name, site.reader(user(name), "$events/clients/c/disconnected").await));
    }
    for (name, reader) in &mut readers {
        site.enter(Connect { client_id: "c".into(), ..user(name) }).await.leave().await;
        let event = String::from_utf8_lossy(&reader.receive().await.body).into_owned();
        assert!(event.contains(&format!(r#""clientId":"c","username":"{name}""#)), "{event}");
    }
    assert_eq!(readers[0].1.ping().await, []);
}
