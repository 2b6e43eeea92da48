//! `/v1/traces`, `/v1/tail` and the OTLP exporter.

mod otlp;
pub(crate) mod tail;

use crate::client::{Client, connect};
use crate::http::{request, request_with};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::cluster::Cluster;
use crate::worlds::{World, in_both_worlds, until};
use serde_json::{Value, json};
use tidemill_broker::assembly::Running;
use tidemill_core::packet::{AckKind, QoS, Version};
use tidemill_testkit::relay::LinkState;

in_both_worlds!(
    a_filter_trace_has_each_step_of_a_durable_message,
    a_client_trace_has_events_denials_and_drops_but_no_password,
    any_broker_continues_a_cursor,
    traces_are_limited_in_number_and_time,
);

/// Returns the path of the trace.
async fn start(world: &World, request: Value) -> String {
    let (status, trace) = world.request("POST", "/v1/traces", Some(request)).await;
    assert_eq!((status, &trace["missing"]), (201, &json!([])), "{trace}");
    format!("/v1/traces/{}", trace["id"].as_str().unwrap())
}

fn entry<'a>(page: &'a Value, kind: &str) -> Option<&'a Value> {
    page["entries"].as_array().unwrap().iter().find(|entry| entry["kind"] == kind)
}

fn is_tracing(broker: &Running) -> bool {
    broker.data_path().metrics.diagnostics().traces.is_active()
}

async fn a_filter_trace_has_each_step_of_a_durable_message() {
    let world = World::start().await;
    let path = start(&world, json!({"filter": "a/#"})).await;
    let session = connect(Version::V3_1_1, "app").persistent(600);
    let mut app = world.subscriber_with(session, "a/+", QoS::ExactlyOnce).await;
    let mut sensor = Client::connect(world.address(), Version::V3_1_1, "sensor").await;

    sensor.publish("other", b"x", None).await;
    sensor.publish_exactly_once("a/b", "confidential", 1).await;
    let packet_id = app.receive().await.message().1.unwrap();
    app.ack(AckKind::PubRec, packet_id).await;

    let steps = [("published", "sensor"), ("stored", "sensor"), ("sent", "app"), ("acknowledged", "app")];
    let page = world.get_until(&path, |page| steps.iter().all(|(kind, _)| entry(page, kind).is_some())).await;
    let entries = page["entries"].as_array().unwrap();
    assert_eq!(entries.len(), 4, "{page:#}");
    for (kind, client) in steps {
        let found = entry(&page, kind).unwrap();
        assert_eq!([&found["client"], &found["topic"]], [client, "a/b"]);
        assert_eq!(found["message"], entries[0]["message"]);
    }
    assert_eq!(entries[0]["broker"] != entry(&page, "sent").unwrap()["broker"], world.is_cluster());
    assert_eq!(entries[0]["message"]["payloadBytes"], 12);
    assert!(!page.to_string().contains("confidential"));
}

async fn a_client_trace_has_events_denials_and_drops_but_no_password() {
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "rules: [{deny: all, topics: locked}, {allow: all}]").unwrap();
    let world = World::start_with(&format!("acl: {{files: '{}'}}", rules.path().display())).await;
    let path = start(&world, json!({"client": "device", "payloads": true})).await;
    let of_topic = start(&world, json!({"filter": "locked"})).await;
    let _other = Client::connect(world.address(), Version::V5, "other").await;
    let login = connect(Version::V5, "device").with_login("anna", "s3cret").with_packet_limit(200);
    let mut device = world.subscriber_with(login, "large", QoS::AtMostOnce).await;

    device.publish("locked", b"x", None).await;
    device.publish("large", &[0xFF; 300], None).await;
    device.ping_once().await;
    drop(device);

    let page = world.get_until(&path, |page| entry(page, "closed").is_some()).await;
    let kinds: Vec<_> = page["entries"].as_array().unwrap().iter().map(|entry| &entry["kind"]).collect();
    assert_eq!(kinds, ["connected", "subscribed", "denied", "published", "dropped", "closed"]);
    assert_eq!(entry(&page, "dropped").unwrap()["message"]["payloadBase64"], "/".repeat(400));
    assert!(!page.to_string().contains("s3cret"));
    assert_eq!(world.get(&of_topic).await["entries"], json!([entry(&page, "denied")]));
}

async fn any_broker_continues_a_cursor() {
    let world = World::start().await;
    let path = start(&world, json!({"filter": "n/+"})).await;
    let mut cursor = world.get(&path).await["next"].clone();
    let published: Vec<_> = (0..20).map(|number| format!("n/{number}")).collect();
    for topic in &published {
        let mut client = Client::connect(world.address(), Version::V5, "").await;
        client.publish_acked(topic, b"", 1).await;
    }

    let mut read = Vec::new();
    for _ in 0..8 {
        let page = world.get(&format!("{path}?limit=3&after={}", cursor.as_str().unwrap())).await;
        read.extend(page["entries"].as_array().unwrap().iter().map(|entry| entry["topic"].clone()));
        assert_eq!((&page["more"], &page["skipped"]), (&json!(read.len() < 20), &json!(0)));
        cursor = page["next"].clone();
    }
    assert_eq!(read, published);
}

async fn traces_are_limited_in_number_and_time() {
    let world = World::start().await;
    let mut paths = Vec::new();
    for _ in 0..8 {
        paths.push(start(&world, json!({"client": "c"})).await);
    }
    assert_eq!(world.request("POST", "/v1/traces", Some(json!({"client": "c"}))).await.0, 409);
    for path in paths {
        assert_eq!(world.request("DELETE", &path, None).await.0, 204);
        assert_eq!(world.request("GET", &path, None).await.0, 404);
    }
    assert!(!world.all().into_iter().any(is_tracing));

    start(&world, json!({"client": "c", "durationSecs": 1})).await;
    until(|| !world.all().into_iter().any(is_tracing)).await;
    assert_eq!(world.get("/v1/traces").await["traces"][0]["running"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_broker_starts_and_deletes_a_trace_later() {
    let cluster = Cluster::start("").await;
    let (admin, last) = (cluster.nodes[0].running.admin_address(), &cluster.nodes[2]);
    let cut = async || {
        last.proxy.set(LinkState::Closed);
        let waiting = async {
            while request(last.running.admin_address(), "GET", "/v1/traces").await.json()["missing"][1]
                .is_null()
            {}
        };
        tokio::time::timeout(tail::PATIENCE, waiting).await.unwrap();
    };

    cut().await;
    let trace = request_with(admin, "POST", "/v1/traces", r#"{"client": "c"}"#).await.json();
    assert_eq!(trace["missing"][0]["broker"], "broker-2");
    last.proxy.set(LinkState::HEALTHY);
    until(|| is_tracing(&last.running)).await;

    cut().await;
    assert_eq!(
        request(admin, "DELETE", &format!("/v1/traces/{}", trace["id"].as_str().unwrap())).await.status,
        204
    );
    assert!(is_tracing(&last.running));
    last.proxy.set(LinkState::HEALTHY);
    until(|| !cluster.nodes.iter().any(|node| is_tracing(&node.running))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_with_their_cause() {
    let world = World::start().await;
    for (path, body, cause) in [
        ("/v1/traces", Some(json!({})), "set client, filter or both"),
        ("/v1/traces", Some(json!({"topic": "a"})), "unknown field `topic`"),
        ("/v1/traces", Some(json!({"client": ""})), "1 to 4096 bytes"),
        ("/v1/traces", Some(json!({"filter": "a/#/b"})), "is not valid"),
        ("/v1/traces", Some(json!({"client": "c", "durationSecs": 0})), "1 to 86400"),
        ("/v1/traces/x?after=dA0", None, "not a valid cursor"),
        ("/v1/traces/x?limit=0", None, "1 to 1000"),
        ("/v1/tail", None, "missing field `filter`"),
        ("/v1/tail?filter=", None, "write # as %23"),
        ("/v1/tail?filter=$share/g/a", None, "use only its topic filter"),
        ("/v1/tail?filter=a&payloadBytes=262145", None, "0 to 262144"),
    ] {
        let (status, problem) = world.request(if body.is_some() { "POST" } else { "GET" }, path, body).await;
        assert!(status == 400 && problem["detail"].as_str().unwrap().contains(cause), "{path}: {problem}");
    }
}
