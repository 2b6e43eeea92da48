//! Tenants that are added and removed while the broker runs, and their bridges and HTTP clients.

use super::site::{Folder, PASSWORD, Site, lasting, user, users};
use super::wire::Wire;
use crate::client::connect;
use crate::http::request;
use crate::steps::Endpoint;
use base64::Engine;
use tidemill_core::packet::Version;

const AUTH: &str = "auth: {passwordFiles: users}\n";
const TENANT: &str = "tenants: [{name: a, users: 'pump-*', queue: {ageSecs: 600}}]\n";

fn folder() -> Folder {
    Folder::with(&[("users", &users(&["pump-1", "pump-2", "outsider"]))])
}

async fn set_tenants(site: &Site, tenants: &str) {
    let config = std::fs::read_to_string(site.folder.path("config")).unwrap();
    site.replace("config", &[config.split("tenants:").next().unwrap(), tenants].concat()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_removed_tenant_stays_closed_and_keeps_its_data_until_it_is_purged() {
    let site = folder().serve(&format!("{AUTH}{TENANT}")).await;
    let mut device = site.reader(lasting(user("pump-1")), "t").await;
    device.ask_for("$share/g/jobs").await;
    device.leave().await;
    let mut publisher = site.enter(user("pump-2")).await;
    publisher.put_with("t", true).await;
    set_tenants(&site, "tenants: [{name: a, isolated: false}]").await;
    site.until_shown("/v1/status", "isolated: cannot change").await;
    assert_eq!(request(site.admin, "DELETE", "/v1/tenants/a?keepUsers=true").await.status, 409);
    set_tenants(&site, "").await;
    assert_eq!(publisher.disconnect_reason().await, 0x83);

    let site = site.kill().await.serve(AUTH).await;
    assert_eq!(
        [site.answer(user("pump-2")).await, site.enter(user("outsider")).await.ask_for("$t/#").await],
        [0x88, 0x87]
    );
    set_tenants(&site, TENANT).await;
    let mut device = site.enter(lasting(user("pump-1"))).await;
    assert_eq!(device.next_topic().await, "t");

    set_tenants(&site, "").await;
    assert!(request(site.admin, "DELETE", "/v1/tenants/a").await.body.contains("pump-1"));
    let purge = async || request(site.admin, "DELETE", "/v1/tenants/a?keepUsers=true").await.json();
    assert_eq!(purge().await, serde_json::json!({"sessions": 1, "retainedMessages": 1, "complete": false}));
    while purge().await["complete"] == false {}
    let site = site.stop().await.serve(AUTH).await;
    for path in ["/v1/tenants", "/v1/groups", "/v1/sessions", "/v1/retained?filter=$t/%23"] {
        let list = request(site.admin, "GET", path).await.body;
        assert!(list.contains("[]") && !list.contains("[{"), "{list}");
    }
    assert_eq!(site.answer(user("pump-2")).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_first_tenant_is_protected_from_earlier_subscriptions() {
    let site = folder().serve(AUTH).await;
    let (mut outsider, mut moved) = (site.enter(user("outsider")).await, site.enter(user("pump-1")).await);
    assert_eq!(outsider.ask_for("$t/#").await, 1);
    set_tenants(&site, TENANT).await;
    site.enter(user("pump-2")).await.put("t").await;
    assert_eq!((outsider.ping().await, moved.disconnect_reason().await), (vec![], 0x83));

    let open = folder().serve("").await;
    let mut anonymous = open.enter(connect(Version::V5, "c")).await;
    set_tenants(&open, TENANT).await;
    assert_eq!(anonymous.disconnect_reason().await, 0x83);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bridge_exchanges_only_the_messages_of_its_tenant() {
    let hub = folder().serve("").await;
    let mut remote = hub.enter(connect(Version::V5, "remote")).await;
    remote.put_with("down/x", true).await;
    remote.ask_for("out/#").await;
    let bridge = format!(
        "bridges: [{{name: b, tenant: a, mqtt: {{url: 'mqtt://{}', clientId: b}},",
        hub.addresses[0]
    ) + "out: [{filter: 'up/#', topic: 'out/${clientid}/${rest}'}], in: [{filter: 'down/#', topic: 'in/${rest}'}],"
        + "expect: [{out: {topic: up/x}, gives: {topic: out/client/x}}, {in: {topic: down/x}, gives: {topic: in/x}}]}]";
    let site = folder().serve(&format!("{AUTH}{TENANT}{bridge}")).await;
    let (mut device, mut outsider) = (site.enter(user("pump-1")).await, site.enter(user("outsider")).await);
    device.ask_for("in/#").await;
    assert_eq!(device.next_topic().await, "in/x");
    outsider.ask_for("in/#").await;
    assert_eq!(outsider.ping().await, []);
    outsider.put("up/foreign").await;
    site.enter(user("pump-2")).await.put("up/own").await;
    assert_eq!(remote.next_topic().await, "out/pump-2/own");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn http_clients_use_only_the_streams_of_their_tenant() {
    let rest = "listeners: [{name: http, protocol: http, address: '127.0.0.1:0'}]
streams: [{name: own, tenant: a, filters: [t]}, {name: common, filters: [t]}]";
    let site = folder().serve(&format!("{AUTH}{TENANT}{rest}")).await;
    for (name, stream, status) in
        [("pump-1", "own", 200), ("pump-1", "common", 404), ("outsider", "own", 403)]
    {
        for (verb, body) in
            [("messages", r#"{"topic": "t", "payload": "x"}"#), ("receive", "{}"), ("history", "{}")]
        {
            let login = base64::engine::general_purpose::STANDARD.encode(format!("{name}:{PASSWORD}"));
            let request = format!(
                "POST /v1/streams/{stream}/{verb} HTTP/1.1\r\nhost: localhost\r\nauthorization: Basic {login}\r\n\
                 connection: close\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            let response = Wire::to(site.addresses[0]).after(request.as_bytes()).rest();
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{name} {stream} {verb}: {response}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_clients_of_a_removed_entry_are_rejected_until_they_are_released() {
    let with = |entry: &str| format!("tenants: [{{name: a, queue: {{ageSecs: 600}}, {entry}}}]");
    let entries = ["users: 'pump-*'", "listeners: mqtt"];
    for entry in entries {
        let site = folder().serve(&format!("{AUTH}{}", with(entry))).await;
        let mut device = site.enter(user("pump-1")).await;
        set_tenants(&site, &with("users: other")).await;
        site.until_shown("/v1/status", "tidemill tenants release a").await;
        assert_eq!(device.disconnect_reason().await, 0x83);
        let site = site.kill().await.serve(&format!("{AUTH}{}", with(""))).await;
        assert_eq!(site.answer(user("pump-1")).await, 0x88);

        for selecting in entries {
            set_tenants(&site, &with(selecting)).await;
            assert_eq!(site.answer(user("pump-1")).await, 0);
        }
        set_tenants(&site, &with("")).await;
        site.until_shown("/v1/status", "tidemill tenants release a").await;
        assert_eq!(request(site.admin, "POST", "/v1/tenants/a/release").await.status, 204);
        site.until_shown("/v1/status", r#""troubles":[]"#).await;
        assert_eq!(site.answer(user("pump-1")).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_with_a_mistyped_prefix_is_not_created() {
    let site = folder().serve(&format!("auth: {{storedUsers: true}}\n{TENANT}")).await;
    for (name, status) in [("a/x", 201), ("b/x", 409), ("pump-1/x", 201), ("x", 201)] {
        let body = format!(r#"{{"name": "{name}"}}"#);
        assert_eq!(site.status("POST", "/v1/users", &body).await, status, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_another_isolated_tenant_replaces_a_removed_entry() {
    let with = |first: &str, other: &str| {
        format!(
            "tenants: [{{name: a, queue: {{ageSecs: 9}}, {first}}}, {{name: b, queue: {{ageSecs: 9}}, users: outsider}}, {other}]"
        )
    };
    let site = folder().serve(&format!("{AUTH}{}", with("users: pump-1, listeners: mqtt", ""))).await;
    assert_eq!(site.answer(user("pump-1")).await, 0);
    set_tenants(&site, &with("", "{name: c, isolated: false, users: pump-1, listeners: mqtt}")).await;
    site.until_shown("/v1/status", "tidemill tenants release a").await;
    assert_eq!(site.answer(user("pump-1")).await, 0x88);
    set_tenants(&site, &with("", "")).await;
    assert_eq!([site.answer(user("pump-1")).await, site.answer(user("outsider")).await], [0x88, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_release_also_applies_after_an_undone_rename() {
    let site = folder().serve(&format!("{AUTH}{TENANT}")).await;
    for tenants in [&TENANT.replace("name: a", "name: b"), TENANT] {
        set_tenants(&site, tenants).await;
        assert_eq!(site.answer(user("pump-1")).await, 0);
    }
    set_tenants(&site, &TENANT.replace("pump-*", "other")).await;

    assert_eq!(request(site.admin, "POST", "/v1/tenants/a/release").await.status, 204);
    assert_eq!(site.answer(user("pump-1")).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_edit_that_moved_connected_clients_can_be_undone() {
    let with = |entries: &str| format!("tenants: [{{name: a, queue: {{ageSecs: 600}}, {entries}}}]");
    // `pump-2` is not connected during the edit, so an entry for only that user is not released.
    for (before, wrong, other_code) in [
        (with(""), "users: [pump-1, pump-2]", 0x88),
        (with(""), "listeners: mqtt", 0),
        (with("users: pump-2"), "users: 'pump-*'", 0x88),
        (String::new(), "users: 'pump-*'", 0),
    ] {
        let site = folder().serve(&format!("{AUTH}{before}")).await;
        site.enter(user("pump-2")).await.leave().await;
        site.until_shown("/v1/clients", r#""total":0"#).await;
        let mut device = site.reader(lasting(user("pump-1")), "t").await;
        set_tenants(&site, &with(wrong)).await;
        assert_eq!(device.disconnect_reason().await, 0x83);
        assert_eq!(site.answer(user("pump-1")).await, 0);

        set_tenants(&site, &before.replace("users: pump-2", "")).await;
        site.line_with("tenant entries were undone").await;
        site.enter(user("outsider")).await.put("t").await;
        assert_eq!(site.enter(lasting(user("pump-1"))).await.next_topic().await, "t");
        assert_eq!(site.answer(user("pump-2")).await, other_code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_rejected_clients_of_a_removed_tenant_are_reported_and_can_be_released() {
    let site = folder().serve(&format!("{AUTH}{TENANT}")).await;
    assert_eq!(site.answer(user("pump-1")).await, 0);
    set_tenants(&site, "").await;
    assert_eq!(site.answer(user("pump-1")).await, 0x88);
    site.until_shown("/v1/status", "tenant a is not in the config").await;
    site.until_shown("/v1/tenants", r#""removedEntries":["user pump-*","user a/*"]"#).await;

    assert_eq!(request(site.admin, "POST", "/v1/tenants/a/release").await.status, 204);
    assert_eq!(site.enter(user("pump-1")).await.ask_for("$t/a/#").await, 0x87);
    site.until_shown("/v1/status", r#""troubles":[]"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tenant_whose_name_moved_connected_clients_can_be_undone() {
    let site = Folder::with(&[("users", &users(&["a/x"]))]).serve(AUTH).await;
    let mut device = site.enter(user("a/x")).await;
    set_tenants(&site, TENANT).await;
    assert_eq!([device.disconnect_reason().await, site.answer(user("a/x")).await], [0x83, 0]);

    set_tenants(&site, "").await;
    site.line_with("tenant entries were undone").await;
    let site = site.kill().await.serve(AUTH).await;
    assert_eq!(site.enter(user("a/x")).await.ask_for("$t/a/#").await, 0x87);
}
