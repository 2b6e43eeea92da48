//! What a persistent session may hold, and what an administrator sees of it, tested on the whole broker.

use crate::client::{Client, connect};
use crate::standalone::Standalone;
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::tenants::{also, mapped, session_id};
use serde_json::Value;
use std::time::Duration;
use tidemill_core::packet::{Connect, QoS, Version};

/// A test that waits longer has failed.
const PATIENCE: Duration = Duration::from_secs(20);

fn persistent(client_id: &str) -> Connect {
    Connect { clean_start: false, ..connect(Version::V3_1_1, client_id) }
}

/// A persistent session that subscribed to `q` and has disconnected.
async fn away(broker: &Standalone, client_id: &str) {
    broker.reader(persistent(client_id), "q").await.disconnect().await;
}

async fn publish(broker: &Standalone, numbers: std::ops::Range<u16>) {
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "publisher").await;
    for number in numbers {
        publisher.publish_acked("q", &number.to_be_bytes(), number + 1).await;
    }
}

/// Receives and acknowledges the next `count` messages, and returns their numbers.
async fn receive(client: &mut Client, count: usize) -> Vec<u16> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let (_, _, payload) = client.receive_acked().await.message();
        numbers.push(u16::from_be_bytes(payload.try_into().unwrap()));
    }
    numbers
}

async fn ask(broker: &Standalone, method: &str, path: &str) -> (u16, String) {
    let path = path.replace("/v1/sessions/", &format!("/v1/sessions/{}", session_id("")));
    let answer = crate::http::request(broker.running.admin_address(), method, &path).await;
    (answer.status, answer.body)
}

async fn get(broker: &Standalone, path: &str) -> Value {
    let (status, body) = ask(broker, "GET", path).await;
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// Requests the session again and again until `is_so`.
async fn session_when(broker: &Standalone, client_id: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let asked = async {
        loop {
            let session = get(broker, &format!("/v1/sessions/{client_id}")).await;
            if is_so(&session) {
                return session;
            }
        }
    };
    tokio::time::timeout(PATIENCE, asked).await.expect("the session comes to this")
}

fn queue(policy: &str) -> String {
    format!("sessions: {{queue: {{messages: 10, policy: {policy}}}}}\n")
}

async fn a_full_queue_drops_its_oldest_messages_and_says_so() {
    let broker = Standalone::start_with(&queue("dropOldest")).await;
    away(&broker, "c").await;
    publish(&broker, 0..25).await;

    let session = session_when(&broker, "c", |session| session["dropped"]["messages"] == 15).await;

    assert_eq!(session["lag"]["messages"], 10);
    let metrics = ask(&broker, "GET", "/metrics").await.1;
    assert!(metrics.contains("tidemill_queue_dropped_messages_total{reason=\"messages\"} 15"), "{metrics}");
    assert!(metrics.contains("tidemill_queues_near_limit 1"), "{metrics}");
    let mut client = broker.attach(persistent("c"), true).await;
    assert_eq!(receive(&mut client, 10).await, (15..25).collect::<Vec<_>>());
}

async fn a_full_queue_drops_what_comes_and_takes_again_when_it_has_drained() {
    let broker = Standalone::start_with(&queue("dropNewest")).await;
    away(&broker, "c").await;
    publish(&broker, 0..25).await;
    session_when(&broker, "c", |session| session["dropped"]["messages"] == 15).await;

    let mut client = broker.attach(persistent("c"), true).await;
    assert_eq!(receive(&mut client, 10).await, (0..10).collect::<Vec<_>>());
    publish(&broker, 25..27).await;

    assert_eq!(receive(&mut client, 2).await, [25, 26]);
}

async fn what_a_full_queue_gives_up_comes_to_who_is_subscribed_to_dead_letters() {
    let broker = Standalone::start_with(&queue("deadLetter")).await;
    let mut undertaker = broker.subscriber(Version::V3_1_1, "undertaker", "$dead/#", QoS::AtLeastOnce).await;
    away(&broker, "a/c").await;

    publish(&broker, 0..25).await;

    for number in 0..15_u16 {
        let (topic, _, payload) = undertaker.receive_acked().await.message();
        assert_eq!((topic.as_str(), &payload[..]), ("$dead/a%2Fc", &number.to_be_bytes()[..]));
    }
    let mut client = broker.attach(persistent("a/c"), true).await;
    assert_eq!(receive(&mut client, 10).await, (15..25).collect::<Vec<_>>());
}

async fn a_3_x_client_that_comes_back_gets_what_it_may_have_in_flight_and_more_for_each_acknowledgement() {
    let broker = Standalone::start_with("limits: {inFlight: 5}\n").await;
    away(&broker, "c").await;
    publish(&broker, 0..50).await;
    let mut client = broker.attach(persistent("c"), true).await;
    let mut ids = Vec::new();
    for _ in 0..5 {
        ids.push(client.receive().await.message().1.unwrap());
    }

    assert_eq!(client.ping().await, []);
    let session = get(&broker, "/v1/sessions/c").await;
    assert_eq!((&session["inFlight"], &session["lag"]["messages"]), (&5.into(), &45.into()));
    client.puback(ids[0]).await;
    assert_eq!(client.receive().await.message().2, 5_u16.to_be_bytes());
    let session = session_when(&broker, "c", |session| session["lag"]["messages"] == 44).await;
    assert_eq!(session["inFlight"], 5);
}

async fn sessions_are_listed_page_by_page_in_the_order_of_their_client_ids() {
    let broker = Standalone::start().await;
    for client_id in ["b-2", "b-1", "a", "b-3", "c"] {
        away(&broker, client_id).await;
    }
    let ids = |page: &Value| -> Vec<String> {
        let sessions = page["sessions"].as_array().unwrap();
        sessions.iter().map(|session| session["clientId"].as_str().unwrap().to_owned()).collect()
    };

    let first = get(&broker, "/v1/sessions?limit=3").await;
    let next = first["next"].as_str().unwrap();
    let second = get(&broker, &format!("/v1/sessions?limit=3&after={next}")).await;

    assert_eq!(ids(&first), ["a", "b-1", "b-2"].map(session_id));
    assert_eq!((ids(&second), &second["next"]), (vec![session_id("b-3"), session_id("c")], &Value::Null));
    let by_prefix = format!("/v1/sessions?prefix={}", session_id("b-"));
    assert_eq!(ids(&get(&broker, &by_prefix).await), ["b-1", "b-2", "b-3"].map(session_id));
    for path in
        ["/v1/sessions?limit=0", "/v1/sessions?limit=1001", "/v1/sessions?after=x", "/v1/sessions?x=1"]
    {
        assert_eq!(ask(&broker, "GET", path).await.0, 400, "{path}");
    }
}

async fn a_session_shows_its_connection_its_subscriptions_and_what_it_has_not_acknowledged() {
    let broker = Standalone::start().await;
    let (mut client, _) = Client::connect_with(broker.address(), persistent("c")).await;
    client.subscribe(&[("q", QoS::AtLeastOnce), ("other", QoS::ExactlyOnce)]).await;
    publish(&broker, 0..3).await;
    receive(&mut client, 1).await;
    client.receive().await;
    client.receive().await;

    let session = session_when(&broker, "c", |session| session["inFlight"] == 2).await;

    assert_eq!((&session["connected"], &session["host"]), (&true.into(), &"broker-0".into()));
    assert_eq!((&session["protocolVersion"], &session["unacknowledged"]), (&"3.1.1".into(), &2.into()));
    assert_eq!((&session["lag"]["messages"], &session["redeliveries"]), (&0.into(), &0.into()));
    let filters: Vec<_> =
        session["subscriptions"].as_array().unwrap().iter().map(|one| &one["filter"]).collect();
    assert_eq!(filters, [&mapped("other"), &mapped("q")]);
    assert!(session["lastAcknowledgementTime"].as_str().unwrap().ends_with('Z'));
    drop(client);
    let session = session_when(&broker, "c", |session| session["connected"] == false).await;
    let time = |name: &str| session[name].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(time("disconnectedTime") >= time("createdTime"), "{session}");

    broker.attach(persistent("c"), true).await;
    session_when(&broker, "c", |session| session["redeliveries"] == 2).await;
}

async fn an_ended_session_is_gone_with_its_connection_and_nothing_of_it_waits() {
    let broker = Standalone::start().await;
    let connect = connect(Version::V5, "c").persistent(3_600);
    let mut client = broker.subscriber_with(connect.clone(), "q", QoS::AtLeastOnce).await;

    assert_eq!(ask(&broker, "DELETE", "/v1/sessions/c").await.0, 204);

    let disconnect = client.receive().await;
    assert_eq!((disconnect.first_byte, disconnect.body[0]), (0xE0, 0x98));
    let (status, body) = ask(&broker, "GET", "/v1/sessions/c").await;
    assert_eq!(status, 404, "{body}");
    assert!(body.contains(&format!("\\\"{}\\\" has no persistent session", session_id("c"))), "{body}");
    assert_eq!(ask(&broker, "DELETE", "/v1/sessions/c").await.0, 404);
    broker.attach(connect, false).await;
}

also!(in_two_tenants, "current_thread":
    a_full_queue_drops_what_comes_and_takes_again_when_it_has_drained,
    what_a_full_queue_gives_up_comes_to_who_is_subscribed_to_dead_letters,
    a_3_x_client_that_comes_back_gets_what_it_may_have_in_flight_and_more_for_each_acknowledgement,
    a_session_shows_its_connection_its_subscriptions_and_what_it_has_not_acknowledged,
    an_ended_session_is_gone_with_its_connection_and_nothing_of_it_waits,
);
// These tests check broker-wide metrics or the list of all sessions.
also!(in_one_tenant, "current_thread":
    a_full_queue_drops_its_oldest_messages_and_says_so,
    sessions_are_listed_page_by_page_in_the_order_of_their_client_ids,
);
