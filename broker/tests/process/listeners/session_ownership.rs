//! A device keeps its client ID and gets another user.

use super::authority::Authority;
use super::site::{Site, lasting, user, users};
use super::tls::folder;
use crate::client::connect;
use crate::http::request;
use crate::steps::Endpoint;
use tidemill_core::packet::{Connect, Version};

fn pump(name: &str) -> Connect {
    Connect { client_id: "pump".into(), ..user(name) }
}

/// The user `old` has an offline session with one queued message.
async fn start(config: &str) -> Site {
    let folder = folder(&Authority::new());
    folder.write("users", &users(&["old", "new"]));
    let site = folder.serve(config).await;
    site.reader(lasting(pump("old")), "t").await.vanish().await;
    site.enter(user("new")).await.put("t").await;
    site.until_shown("/v1/sessions/pump", "disconnectedTime").await;
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_authenticated_clean_start_discards_the_session_of_a_removed_user() {
    let site = start("auth: {passwordFiles: users, anonymous: true}").await;
    assert_eq!(site.answer(pump("new")).await, 0x87);

    site.replace("users", &users(&["new"])).await;

    assert_eq!(site.answer(connect(Version::V5, "pump")).await, 0x87);
    assert_eq!(site.answer(lasting(pump("new"))).await, 0x87);
    assert_eq!(site.enter(pump("new")).await.ping().await, []);
    site.line_with("discarding the session of a removed user").await;
    assert_eq!(request(site.admin, "GET", "/v1/sessions/pump").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_session_stays_if_its_user_can_exist_elsewhere_and_the_log_has_the_remedy() {
    let certificates = "auth: {passwordFiles: users}\nlisteners:
- {name: a, protocol: mqtt, address: '127.0.0.1:0'}
- {name: b, protocol: mqtts, address: '127.0.0.1:0',
   tls: {certificateFile: own, keyFile: own, caFile: ca, userName: commonName}}";
    for config in ["auth: {passwordFiles: users, jwt: {secretFile: tickets}}", certificates] {
        let site = start(config).await;
        site.replace("users", &users(&["new"])).await;

        assert_eq!(site.answer(pump("new")).await, 0x87);

        let line = site.line_with("client ID belongs to another user").await;
        assert!(
            line.contains(r#""user":"new","session_user":"old""#) && line.contains("DELETE /v1/sessions/"),
            "{line}"
        );
        assert_eq!(request(site.admin, "DELETE", "/v1/sessions/pump").await.status, 204);
        // The deletion briefly holds the client ID. This request is handled after it.
        assert_eq!(request(site.admin, "GET", "/v1/sessions/pump").await.status, 404);
        assert_eq!(site.answer(pump("new")).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_inherits_only_an_anonymous_session_that_is_older_than_the_authentication() {
    const MIXED: &str = "auth: {passwordFiles: users, anonymous: true}";
    let anonymous = |name| lasting(connect(Version::V5, name));
    let subscribe = async |site: &Site, name| {
        site.reader(anonymous(name), "t").await.leave().await;
    };
    let site = super::site::Folder::with(&[("users", &users(&["old", "new"]))]).serve("").await;
    subscribe(&site, "old").await;
    let site = site.stop().await.serve(MIXED).await;
    for name in ["old", "new", "guest"] {
        subscribe(&site, name).await;
    }
    site.enter(connect(Version::V5, "publisher")).await.put("t").await;
    let site = site.stop().await.serve(MIXED).await;

    assert_eq!(site.enter(lasting(user("old"))).await.next_topic().await, "t");
    assert_eq!(site.enter(anonymous("guest")).await.next_topic().await, "t");
    let mut new = site.attach(lasting(user("new")), false).await;
    assert_eq!(new.ping().await, []);
    assert_eq!(site.answer(anonymous("new")).await, 0x87);
}
