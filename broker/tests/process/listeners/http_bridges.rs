//! Bridges to an HTTP service.

use super::site::{Folder, PATIENCE, Site};
use crate::client::connect;
use crate::steps::{ClientSteps, Endpoint};
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_core::packet::Version;
use tokio::sync::{mpsc, oneshot};

/// The test chooses the status of each response.
pub(super) struct Service {
    pub(super) url: String,
    requests: mpsc::Receiver<(Request, oneshot::Sender<u16>)>,
}

pub(super) struct Request {
    pub(super) uri: Uri,
    headers: HeaderMap,
    pub(super) body: Value,
    arrived: Instant,
}

impl Site {
    async fn resend_dead_letters(&self) -> Value {
        crate::http::request(self.admin, "POST", "/v1/bridges/b/dead-letters/resend").await.json()
    }
}

impl Service {
    pub(super) async fn start() -> Self {
        let (sender, requests) = mpsc::channel(16);
        let handle = async move |uri: Uri, headers: HeaderMap, body: String| {
            let ((respond, status), body) =
                (oneshot::channel(), serde_json::from_str(&body).unwrap_or(body.into()));
            drop(sender.send((Request { uri, headers, body, arrived: Instant::now() }, respond)).await);
            (
                StatusCode::from_u16(status.await.unwrap_or(500)).unwrap(),
                [("retry-after", "1"), ("location", "/other")],
            )
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handle)).into_future());
        Self { url, requests }
    }

    pub(super) async fn respond(&mut self, status: impl FnOnce(&Value) -> u16) -> Request {
        let (request, respond) = tokio::time::timeout(PATIENCE, self.requests.recv()).await.unwrap().unwrap();
        // The broker may have been killed.
        let _ = respond.send(status(&request.body));
        request
    }
}

pub(super) async fn publish(site: &Site, topic: &str, payloads: &[&str]) {
    let mut client = site.enter(connect(Version::V5, "pump 1")).await;
    for payload in payloads {
        client.publish_acked(topic, payload.as_bytes(), 1).await;
    }
}

fn accept_numbers(body: &Value) -> u16 {
    if body.is_number() { 200 } else { 400 }
}

async fn until_route_fails(site: &Site, service: &mut Service) {
    tokio::select! {
        _ = site.until_shown("/v1/status", "for every message") => {}
        () = async { loop { service.respond(accept_numbers).await; } } => {}
    }
}

async fn edit(site: &Site, old: &str, new: &str) {
    let config = std::fs::read_to_string(site.folder.path("config")).unwrap();
    site.replace("config", &config.replace(old, new)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_request_has_a_length_and_only_objects_and_arrays_are_json() {
    let mut service = Service::start().await;
    let routes = "out: [{filter: plain}, {filter: converted, value: payload}]";
    let config = format!("bridges: [{{name: b, http: {{url: '{}'}}, {routes}}}]", service.url);
    let site = Site::start(&config).await;
    let (text, json) = ("text/plain; charset=utf-8", "application/json");
    let cases = [("", text), ("21.5", text), ("true", text), ("\"on\"", text), ("[1]", json), ("{}", json)];
    for (topic, cases) in [("plain", &cases[..]), ("converted", &cases[1..])] {
        for (payload, content_type) in cases {
            publish(&site, topic, &[payload]).await;
            let headers = service.respond(|_| 200).await.headers;
            assert_eq!(headers["content-length"], payload.len().to_string());
            assert_eq!(headers["content-type"], content_type, "{topic}: {payload}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_an_https_url_uses_the_proxy() {
    let (mut proxy, mut service) = (Service::start().await, Service::start().await);
    let bridge = |name: &str, url: &str| {
        format!("{{name: {name}, http: {{url: '{url}'}}, out: [{{filter: {name}}}]}}")
    };
    let config = format!(
        "bridges: [{}, {}]",
        bridge("a", &service.url),
        bridge("b", &service.url.replace("http", "https"))
    );
    let variables = [("HTTPS_PROXY", &*proxy.url), ("HTTP_PROXY", &proxy.url), ("NO_PROXY", "other")];
    let site = Folder::with(&[]).serve_with_env(&config, &variables).await;

    publish(&site, "a", &["direct"]).await;
    assert_eq!(service.respond(|_| 200).await.body, "direct");
    publish(&site, "b", &["tunneled"]).await;
    assert_eq!(format!("http://{}", proxy.respond(|_| 403).await.uri), service.url);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_and_a_resend_have_the_time_address_and_id_of_the_publish() {
    let mut service = Service::start().await;
    let route =
        "{filter: a, when: 'messageId != null', value: '[receivedAt, clientAddress, messageId, properties]'}";
    let config = format!("bridges: [{{name: b, http: {{url: '{}'}}, out: [{route}]}}]", service.url);
    let site = Site::start(&config).await;
    let start = jiff::Timestamp::now() - Duration::from_secs(1);
    publish(&site, "a", &["on"]).await;

    let first = service.respond(|_| 503).await;
    let id = first.headers["mqtt-message-id"].to_str().unwrap();
    assert_eq!(first.body, json!([first.body[0], "127.0.0.1", id, {}]));
    assert!(first.body[0].as_str().unwrap().parse::<jiff::Timestamp>().unwrap() > start);

    let site = site.kill().await.serve(&config).await;
    let mut letters = site.reader(connect(Version::V5, "letters"), "$dead/#").await;
    let letter = tokio::select! {
        letter = letters.receive() => letter,
        () = async { loop { assert_eq!(service.respond(|_| 400).await.body, first.body); } } => unreachable!(),
    };
    assert!(!String::from_utf8_lossy(&letter.body).contains("127.0.0.1"));
    site.until_counted("bridge_dead_letters_total{bridge=\"b\"}", 1).await;

    site.resend_dead_letters().await;
    let resent = service.respond(|_| 200).await;
    assert_eq!((&resent.body, resent.headers["mqtt-message-id"].to_str().unwrap()), (&first.body, id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_request_is_retried_with_its_id_across_a_crash() {
    let mut service = Service::start().await;
    let http = json!({"url": service.url.clone() + "/secret/${rest}", "tokenFile": "token"});
    let config = format!("bridges: [{{name: b, http: {http}, out: [{{filter: 'a/#'}}]}}]");
    let site = Folder::with(&[("token", "old\n")]).serve(&config).await;
    publish(&site, "a/b/c", &["on", "off"]).await;

    let first = service
        .respond(|_| {
            site.folder.write("token", "new");
            401
        })
        .await;
    assert!(!site.until_shown("/v1/status", "HTTP status 401").await.contains("secret/"));
    assert!(!site.until_shown("/v1/config", "bridges").await.contains("secret/"));
    let second = service.respond(|_| 307).await;
    assert!(second.arrived.duration_since(first.arrived).as_secs() >= 1, "Retry-After was ignored");
    assert_eq!(
        [&first.headers["authorization"], &second.headers["authorization"]],
        ["Bearer old", "Bearer new"]
    );
    assert_eq!(first.headers["mqtt-client-id"], "pump%201");

    let site = site.kill().await.serve(&config).await;
    let mut next = service.respond(|_| 204).await;
    assert_eq!(
        (next.uri.path(), &next.headers["mqtt-message-id"]),
        ("/secret/b%2Fc", &first.headers["mqtt-message-id"])
    );
    while next.body == "on" {
        next = service.respond(|_| 204).await;
    }
    assert_eq!(next.body, "off");
    site.until_counted("bridge_sent_total{bridge=\"b\"}", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rejected_batch_is_split_and_wrong_expressions_keep_the_backlog() {
    let mut service = Service::start().await;
    let config = format!("bridges: [{{name: b, http: {{url: '{}', batch: {{}}}},", service.url)
        + "out: [{filter: a, when: 'size(payload) > 1', each: payload}]}]";
    let site = Site::start(&config).await;
    let mut letters = site.reader(connect(Version::V5, "letters"), "$dead/#").await;
    publish(&site, "a", &["[1, 2]", "[9]", "[3, 0, 4]", "[5, 6]"]).await;
    for (right, wrong) in [("each: payload", "each: '[]'"), ("> 1", "> 100")] {
        edit(&site, right, wrong).await;
        service.respond(|_| 503).await;
    }

    let mut accepted = Vec::<Value>::new();
    let is_valid = |body: &Value| body.as_array().unwrap().iter().all(|item| item["payload"] != 0);
    while accepted.len() < 6 {
        let body = service.respond(|body| if is_valid(body) { 200 } else { 422 }).await.body;
        for item in body.as_array().unwrap().iter().filter(|_| is_valid(&body)) {
            accepted.extend(accepted.iter().all(|known| known["id"] != item["id"]).then(|| item.clone()));
        }
    }
    assert_eq!(
        Value::from_iter(accepted.iter().map(|item| item["payload"].clone())),
        json!([1, 2, 3, 4, 5, 6])
    );
    assert!(letters.receive().await.body.ends_with(b"[3, 0, 4]"));
    site.until_counted("bridge_filtered_total{bridge=\"b\"}", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bridge_is_failing_while_all_its_messages_become_dead_letters() {
    let mut service = Service::start().await;
    let routes = "out: [{filter: a, value: payload.t}]";
    let bridge = |name: &str| format!("{{name: {name}, http: {{url: '{}'}}, {routes}}}", service.url);
    // The service rejects the messages of the first bridge, and the expression rejects those of the second.
    let config = format!("bridges: [{}, {}]", bridge("b"), bridge("c").replace("filter: a", "filter: c"));
    let site = Site::start(&config).await;
    let publish_valid_messages = async || {
        for topic in ["a", "c"] {
            publish(&site, topic, &[r#"{"t": 0}"#]).await;
        }
    };
    let until_up = async |value| {
        for name in ["b", "c"] {
            site.until_counted(&format!("bridge_up{{bridge=\"{name}\"}}"), value).await;
        }
    };
    let traffic = async {
        publish_valid_messages().await;
        until_up(1).await;
        let publish_invalid_messages = async {
            let mut interval = tokio::time::interval(Duration::from_millis(200));
            loop {
                interval.tick().await;
                publish(&site, "a", &[r#"{"t": "text"}"#]).await;
                publish(&site, "c", &["{}"]).await;
            }
        };
        tokio::select! {
            () = until_up(0) => {}
            () = publish_invalid_messages => {}
        }
        site.until_shown("/v1/status", "messages became dead letters: the HTTP service returned status 400")
            .await;

        publish_valid_messages().await;
        until_up(1).await;
    };
    tokio::select! {
        () = traffic => {}
        () = async { loop { service.respond(accept_numbers).await; } } => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_dead_letter_is_resent_with_the_corrected_expression() {
    let mut service = Service::start().await;
    let config = format!(
        "bridges: [{{name: b, http: {{url: '{}'}}, out: [{{filter: a, value: payload.typo}}]}}]",
        service.url
    );
    let site = Site::start(&config).await;
    publish(&site, "a", &[r#"{"t": 7}"#]).await;
    site.until_counted("bridge_dead_letters_total{bridge=\"b\"}", 1).await;
    let site = site.stop().await.serve(&config.replace("typo", "t")).await;

    assert_eq!(site.resend_dead_letters().await["changed"], 1);
    assert_eq!(service.respond(|_| 200).await.body, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_resent_message_that_is_rejected_again_is_kept_above_the_limit() {
    let mut service = Service::start().await;
    let http = format!("http: {{url: '{}'}}", service.url);
    let config = format!("bridges: [{{name: b, keptBytes: 5000, {http}, out: [{{filter: a}}]}}]");
    let site = Site::start(&config).await;
    let (resent, later) = ("r".repeat(6_000), "l".repeat(6_000));
    publish(&site, "a", &["valid", &resent]).await;
    service.respond(|_| 200).await;
    service.respond(|_| 400).await;
    site.until_counted("bridge_dead_letters_total{bridge=\"b\"}", 1).await;

    // The dead letters now exceed their limit many times.
    edit(&site, "keptBytes: 5000", "keptBytes: 1000").await;
    // This message takes the room that the resend frees.
    publish(&site, "a", &[&later]).await;
    let path = "/v1/bridges/b/dead-letters";
    assert_eq!(site.resend_dead_letters().await["changed"], 1);
    assert_eq!(service.respond(|_| 400).await.body, later);
    assert_eq!(service.respond(|_| 400).await.body, resent);

    site.until_counted("bridge_dead_letters_total{bridge=\"b\"}", 3).await;
    let kept = crate::http::request(site.admin, "GET", path).await.json();
    assert_eq!(kept["messages"].as_array().unwrap().len(), 2, "{kept}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_undone_edit_loses_no_message_although_the_dead_letters_are_full() {
    for (right, wrong, dead_letters) in [("payload.t", "payload", 1), ("/in", "/${payload.typo}", 0)] {
        let mut service = Service::start().await;
        let http = format!("http: {{url: '{}/in'}}", service.url);
        let bridges =
            format!("bridges: [{{name: b, keptBytes: 1, {http}, out: [{{filter: a, value: payload.t}}]}}]");
        let site = Site::start(&bridges).await;
        publish(&site, "a", &[r#"{"t": 0}"#]).await;
        service.respond(|_| 200).await;
        site.until_counted("bridge_sent_total{bridge=\"b\"}", 1).await;
        let site = site.stop().await.serve(&bridges.replace(right, wrong)).await;
        publish(&site, "a", &[r#"{"t": 1}"#, r#"{"t": 2}"#, r#"{"t": 3}"#]).await;
        until_route_fails(&site, &mut service).await;
        site.until_counted("bridge_dead_letters_total{bridge=\"b\"}", dead_letters).await;

        let _site = site.stop().await.serve(&bridges).await;
        for number in dead_letters + 1..=3 {
            while service.respond(accept_numbers).await.body != number {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_conflict_makes_a_dead_letter_only_if_it_can_be_kept() {
    let mut service = Service::start().await;
    let http = format!("http: {{url: '{}'}}", service.url);
    let config = format!("bridges: [{{name: b, keptBytes: 1, {http}, out: [{{filter: a}}]}}]");
    let site = Site::start(&config).await;
    publish(&site, "a", &["kept", "valid", "retried"]).await;

    for (status, payload) in [(409, "kept"), (200, "valid"), (409, "retried"), (200, "retried")] {
        assert_eq!(service.respond(|_| status).await.body, payload);
    }
    let kept = crate::http::request(site.admin, "GET", "/v1/bridges/b/dead-letters").await.json();
    let [letter] = &kept["messages"].as_array().unwrap()[..] else { panic!("{kept}") };
    assert_eq!(letter["reason"], "the HTTP service returned status 409");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_the_message_that_blocks_a_batch_is_set_aside() {
    let mut service = Service::start().await;
    let http = format!("http: {{url: '{}', batch: {{}}}}", service.url);
    let config = format!("bridges: [{{name: b, keptBytes: 0, {http}, out: [{{filter: a, held: true}}]}}]");
    let site = Site::start(&config).await;
    publish(&site, "a", &["1", "666", "3"]).await;
    edit(&site, ", held: true", "").await;
    let post =
        async |path: &str| crate::http::request(site.admin, "POST", &format!("/v1/bridges/b/{path}")).await;
    let status =
        |body: &Value| if body.as_array().unwrap().iter().any(|it| it["payload"] == 666) { 500 } else { 200 };
    let set_aside = async {
        let shown = site.until_shown("/v1/bridges/b", r#""payloadBytes":3"#).await;
        let shown = serde_json::from_str::<Value>(&shown).unwrap()["blocking"][0].take();
        let path = format!("blocking/{}/set-aside", shown["id"].as_str().unwrap());
        assert_eq!(post(&path).await.json(), shown);
        assert_eq!(post(&path).await.status, 404);
        assert!(site.line_with("setAsideMessage").await.contains("pump 1"));
        site.until_counted("bridge_sent_total{bridge=\"b\"}", 2).await;
    };
    tokio::select! {
        () = set_aside => {}
        () = async { loop { service.respond(status).await; } } => {}
    }

    assert_eq!(post("dead-letters/resend").await.json()["changed"], 1);
    assert_eq!(service.respond(|_| 200).await.body[0]["payload"], 666);
}
