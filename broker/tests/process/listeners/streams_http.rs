//! Streams over HTTP: documents, users, web pages and limits.

mod bans;
mod input;
mod permissions;

use super::authority::Authority;
use super::services::{Service, token};
use super::site::{Folder, PASSWORD, Site, user, users};
use super::wire::Wire;
use crate::http::request;
use crate::steps::Endpoint;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::version::TLS13;
use serde_json::{Value, json};

pub(crate) const CHAT: &str = "streams: [{name: chat, filters: ['chat/#'], visibilityTimeout: 1h}]\n";
const HI: &str = r#"{"topic": "chat/lobby", "payload": "hi"}"#;
const USERS: &str = "auth: {passwordFiles: users}\n";

/// `listener` has the keys of the second listener.
async fn start(folder: Folder, listener: &str, config: &str) -> Site {
    let mqtt = "{name: m, protocol: mqtt, address: '127.0.0.1:0'}";
    folder
        .serve(&format!(
            "{CHAT}listeners: [{mqtt}, {{name: h, address: '127.0.0.1:0', {listener}}}]\n{config}"
        ))
        .await
}

fn basic(user: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:{password}")))
}

#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    json: Value,
}

impl Site {
    fn web(&self) -> Wire {
        Wire::to(self.addresses[1])
    }
}

impl Wire {
    fn post(&mut self, verb: &str, headers: &str, body: impl ToString) -> Reply {
        self.begin_post(verb, headers, &body.to_string());
        self.reply()
    }

    /// Of two headers with one name the first counts.
    fn begin_post(&mut self, verb: &str, headers: &str, body: &str) {
        let usual =
            format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
        let text = format!("POST /v1/streams/chat/{verb} HTTP/1.1\r\n{headers}{usual}\r\n\r\n{body}");
        self.0.write_all(text.as_bytes()).and_then(|()| self.0.flush()).unwrap();
    }

    fn reply(&mut self) -> Reply {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(self.take(1).expect("an answer comes")[0].into());
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let json = length.map(|length| {
            let body = self.take(length).unwrap();
            if head.contains("content-encoding: gzip") {
                return serde_json::from_reader(flate2::read::GzDecoder::new(&body[..])).unwrap();
            }
            serde_json::from_slice(&body).unwrap()
        });
        Reply { status: head[9..12].parse().unwrap(), head, json: json.unwrap_or_default() }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_is_sent_in_any_form_is_received_as_it_was_and_reaches_subscribers() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let mut subscriber = site.reader(user("s"), "chat/#").await;
    let text = json!({"topic": "chat/\"a\"", "payload": "\0\n\\ 🌊", "contentType": "text/plain",
        "userProperties": [{"name": "k", "value": "1"}, {"name": "k", "value": "2"}]});
    let binary = json!({"topic": "chat/b", "payloadBase64": "/w==", "responseTopic": "re/1",
        "correlationDataBase64": "/wE="});
    let once =
        json!({"topic": "chat/c", "payload": "", "deliveries": 1, "userProperties": {"deliveries": "9"}});
    let mut web = site.web();

    let first = web.post("messages", "", format!("\u{feff}{text}\r\n")).json;
    let second = web.post("messages", "", json!([binary])).json;
    web.post("messages", "", format!("{:#}", json!({"messages": [once]})));
    let all = web.post("receive", "", r#"{"consumer": "c"}"#).json["messages"].take();

    assert_eq!([&all[0]["timestamp"], &all[1]["timestamp"]], [&first["timestamp"], &second["timestamps"][0]]);
    for (sent, got) in [(text, &all[0]), (binary, &all[1])] {
        sent.as_object().unwrap().iter().for_each(|(name, value)| assert_eq!(&got[name], value));
    }
    assert_eq!(all[2]["userProperties"], json!([{"name": "deliveries", "value": "1"}]));
    assert_eq!(subscriber.next_topic().await, "chat/\"a\"");

    let [a, b, c] = [0, 1, 2].map(|index| &all[index]["id"]);
    let verdicts =
        json!({"consumer": "c", "acks": [a], "retries": [{"id": b}], "extend": [{"id": c, "by": "1s"}]});
    assert_eq!(web.post("ack", "", verdicts).json, json!({"ignored": [c]}));
    let again = web.post("receive", "", r#"{"consumer": "c", "wait": "50s"}"#).json["messages"][0].take();
    assert_eq!([&again["topic"], &again["attempt"]], [&json!("chat/b"), &json!(2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_wrong_request_names_stream_and_cause_and_stores_nothing() {
    let site = start(Folder::with(&[]), "protocol: http", "limits: {maximumPacketBytes: 2000}").await;
    let large = json!({"topic": "chat/a", "payload": "x".repeat(2_000)}).to_string();
    for (verb, body, status, cause) in [
        ("messages", "{", 400, "not valid JSON"),
        ("messages", "[]", 400, "at least one"),
        ("messages", r#"{"topic": "chat/a", "payload": "", "responseTopic": "+"}"#, 400, "responseTopic: "),
        ("messages", r#"{"topic": "chat/a"}"#, 400, "payloadBase64"),
        ("messages", r#"{"topic": "chat/a", "payload": {}}"#, 400, "payload: "),
        ("messages", r#"{"topic": "chat/a", "payloadBase64": "*"}"#, 400, "payloadBase64: "),
        ("messages", r#"{"topic": "chat/\n", "payload": ""}"#, 400, "control"),
        ("messages", r#"{"topic": "chat/+", "payload": ""}"#, 400, "wildcard"),
        ("messages", r#"{"topic": "other", "payload": ""}"#, 400, "other"),
        ("messages", r#"{"deliveries": 0}"#, 400, "deliveries: "),
        ("messages", &format!("[{HI}, {large}]"), 413, "messages[1]"),
        ("messages", &format!("[{}]", [HI; 1_001].join(",")), 413, "1000"),
        ("receive", r#"{"lats": ""}"#, 400, "lats"),
        ("receive", r#"{"last": "yesterday"}"#, 400, "last"),
        ("receive", r#"{"last": "2026-12-24"}"#, 400, "no time zone; for UTC, write 2026-12-24T00:00:00Z"),
        ("receive", r#"{"last": "2026-12-24 18:00"}"#, 400, "write 2026-12-24T18:00:00Z"),
        ("receive", r#"{"last": "20991231"}"#, 400, "write 2099-12-31T00:00:00Z"),
        ("receive", r#"{"last": 202612241800}"#, 400, "write 2026-12-24T18:00:00Z"),
        ("receive", r#"{"last": true}"#, 400, "last: expected a string or a Unix time"),
        ("receive", r#"{"wait": 20}"#, 400, r#"such as "20s""#),
        ("receive", r#"{"max": "10"}"#, 400, "max: expected a whole number without quotes"),
        ("receive?_=1&last=latest", "", 400, "last is not a query parameter"),
        ("messages?deliveries=1", HI, 400, "JSON body"),
        ("receive", r#"{"wait": "61s"}"#, 400, "wait: "),
        ("receive", r#"{"max": 10001}"#, 400, "max: "),
        ("receive", r#"{"filter": "a/#/b"}"#, 400, "filter: "),
        ("receive", r#"{"visibilityTimeout": "1s"}"#, 400, "consumer"),
        ("receive", r#"{"consumer": "mqtt:c"}"#, 400, "sessions"),
        ("ack", r#"{"consumer": "mqtt:c"}"#, 400, "sessions"),
        ("ack", r#"{"consumer": "c", "acks": ["7"]}"#, 400, "acks[0]"),
    ] {
        let reply = site.web().post(verb, "", body);
        let detail = reply.json["detail"].as_str().unwrap_or_default();
        assert!(
            reply.status == status && detail.starts_with("stream chat: ") && detail.contains(cause),
            "{reply:?}"
        );
    }
    let huge = b"POST /v1/streams/chat/messages HTTP/1.1\r\ncontent-length: 99999999\r\n\r\n";
    assert_eq!(site.web().after(huge).reply().status, 413);
    assert_eq!(site.web().post("messages", "content-type: text/plain\r\n", HI).status, 415);
    for (method, path) in
        [("POST", "/v1/streams/no/receive"), ("DELETE", "/v1/streams/chat"), ("GET", "/v1/config")]
    {
        assert_eq!(request(site.addresses[1], method, path).await.status, 404);
    }
    assert_eq!(site.status("PUT", "/v1/streams/a", r#"{"name": "b"}"#).await, 400);
    assert_eq!(site.web().post("receive", "", "").json["messages"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_idempotency_key_belongs_to_its_user() {
    let site = start(Folder::with(&[("users", &users(&["anna", "bert"]))]), "protocol: http", USERS).await;
    let send = |user, body: &str| {
        site.web().post("messages", &(basic(user, PASSWORD) + "idempotency-key: k\r\n"), body).status
    };
    let (two, own) =
        (format!("[{HI}, {HI}]"), r#"{"topic": "chat/a", "payload": "", "idempotencyKey": "k"}"#);

    for (user, body) in [("anna", &*two), ("bert", HI), ("anna", own)].repeat(2) {
        assert_eq!(send(user, body), 200);
    }

    let all = Wire::to(site.admin).post("receive", &crate::http::authorization(site.admin).await, "").json;
    let publishers: Vec<_> =
        all["messages"].as_array().unwrap().iter().map(|one| &one["publisher"]).collect();
    assert_eq!(publishers, ["http:anna", "http:anna", "http:bert", "http:anna"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_request_has_the_rights_of_its_own_user_for_as_long_as_they_last() {
    let rules = "user anna\ntopic write chat/lobby\ntopic read chat/#\nuser bert\ntopic read $stream/chat\n";
    let folder = Folder::with(&[("users", &users(&["anna", "bert"])), ("rules", rules)]);
    let site =
        start(folder, "protocol: http", "auth: {mosquitto: {passwordFile: users, aclFile: rules}}").await;
    let (anna, bert, mut web) = (basic("anna", PASSWORD), basic("bert", PASSWORD), site.web());

    for (user, statuses) in [(&anna, [200, 403, 403]), (&bert, [403, 200, 200])] {
        let calls = [("messages", HI), ("receive", ""), ("ack", r#"{"consumer": "c"}"#)];
        assert_eq!(calls.map(|(verb, body)| web.post(verb, user, body).status), statuses);
    }
    for wrong in ["", &basic("bert", "neap"), "authorization: Basic *\r\n"] {
        let mut proxy = site.web();
        assert_eq!([&*bert, wrong].map(|user| proxy.post("receive", user, "").status), [200, 401]);
        assert_eq!(proxy.rest(), "");
    }
    web.begin_post("receive", &bert, r#"{"last": "latest", "wait": "60s"}"#);
    site.replace("rules", "user anna\ntopic #\n").await;
    assert_eq!(web.reply().status, 403);
    site.replace("users", &users(&["anna"])).await;
    assert_eq!(web.post("receive", &bert, "").status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bearer_token_logs_in_and_a_service_is_asked_for_the_rest_of_its_rights() {
    let (issuer, rights) = (Service::start().await, Service::start().await);
    issuer.publishes_key(1);
    let bearer = format!("authorization: Bearer {}\r\n", token(1, &json!({"sub": "anna"})));
    for place in ["password", "username"] {
        let jwt = format!("{{jwksUrl: '{}', anyAudience: true, from: {place}}}", issuer.url);
        let auth = format!("auth: {{jwt: {jwt}, http: {{rights: {{url: '{}'}}}}}}", rights.url);
        let site = start(Folder::with(&[]), "protocol: http", &auth).await;
        for (says, result, status) in [(200, "allow", 200), (200, "deny", 403), (500, "allow", 503)] {
            rights.says(says, json!({"result": result}));
            let calls = [("messages", HI), ("receive", "")];
            assert_eq!(calls.map(|(verb, body)| site.web().post(verb, &bearer, body).status), [status; 2]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_certificate_logs_in_behind_a_proxy_until_it_is_revoked() {
    let authority = Authority::new();
    let folder = super::tls::folder(&authority);
    folder.write("rules", "rules: [{allow: all, users: pump, addresses: 192.0.2.7}]");
    let listener = "protocol: https, proxyProtocol: true, trustedProxies: [127.0.0.1], \
                    tls: {certificateFile: own, keyFile: own, caFile: ca, crlFile: crl, userName: commonName}";
    let site = start(folder, listener, "acl: {files: rules}").await;
    let client = authority.client(&TLS13, Some(&authority.issue("pump")));
    let from =
        |address| site.web().after(format!("PROXY TCP4 {address} 127.0.0.1 1 2\r\n").as_bytes()).tls(&client);
    let (mut web, payload) = (from("192.0.2.7"), "x".repeat(500_000));

    web.post("messages", "", json!({"topic": "chat/a", "payload": payload}));

    assert!(web.post("receive", "", "").json["messages"][0]["payload"] == payload);
    let claiming = |address| from(address).post("messages", "x-forwarded-for: 192.0.2.7\r\n", HI).status;
    assert_eq!(["127.0.0.1", "192.0.2.8"].map(claiming), [200, 403]);
    site.replace("crl", &authority.revoke("pump")).await;
    assert_eq!(web.post("receive", "", "").status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_pages_of_this_machine_use_an_open_listener_and_none_the_admin_port() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let own = "origin: http://localhost:8000\r\n";

    let mut page = site.web().after(format!("OPTIONS /v1/streams/chat/ack HTTP/1.1\r\n{own}\r\n").as_bytes());

    for (reply, status) in
        [(page.reply(), 204), (page.post("messages", own, HI), 200), (page.post("ack", own, ""), 400)]
    {
        assert!(
            reply.status == status && reply.head.contains(&format!("access-control-allow-{own}")),
            "{reply:?}"
        );
    }
    for foreign in ["origin: https://app.example\r\n", "origin: null\r\n", "host: app.example\r\n"] {
        let reply = site.web().post("messages", foreign, HI);
        assert!(reply.status == 403 && !reply.head.contains("access-control"), "{reply:?}");
    }
    assert_eq!(Wire::to(site.admin).post("messages", own, HI).status, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn receives_that_wait_at_the_admin_port_leave_room_for_probes() {
    let site = start(Folder::with(&[]), "protocol: http", "").await;
    let wait = |_| {
        let mut wire = Wire::to(site.admin);
        assert_eq!(wire.post("receive", "", "").status, 200);
        wire.begin_post("receive", "", r#"{"wait": "60s"}"#);
        wire
    };

    let waiting: Vec<_> = (0..128).map(wait).collect();

    assert_eq!(Wire::to(site.admin).post("receive", "", "").status, 429);
    assert_eq!(request(site.admin, "GET", "/readyz").await.status, 200);
    site.web().post("messages", "", HI);
    waiting.into_iter().for_each(|mut wire| assert_eq!(wire.reply().json["messages"][0]["payload"], "hi"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_of_mqtt_hold_and_a_stop_ends_a_receive_that_waits() {
    let site =
        start(Folder::with(&[]), "protocol: http", "limits: {connections: 1, publishesPerSecond: 1}").await;
    let (mut web, many) = (site.web(), format!("[{}]", [HI; 1_000].join(",")));

    assert_eq!([&*many, HI].map(|body| web.post("messages", "", body).status), [200, 429]);
    let _refused = site.web();
    site.line_with("limits.connections is reached").await;

    web.begin_post("receive", "", r#"{"consumer": "c", "last": "latest", "wait": "60s"}"#);
    site.until_shown("/v1/streams/chat", r#""consumers":1"#).await;
    site.stop().await;
    let reply = web.reply();
    assert!(reply.status == 503 && reply.head.contains("retry-after"), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_listener_with_ignore_credentials_ignores_the_authorization_header() {
    let folder = Folder::with(&[("users", &users(&["anna"]))]);
    let site = start(folder, "protocol: http, anonymous: true, ignoreCredentials: true", USERS).await;

    assert_eq!(site.web().post("messages", &basic("factory", "1234"), HI).status, 200);
}
