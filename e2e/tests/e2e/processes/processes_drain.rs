//! SIGTERM for broker processes: under load, without the Kubernetes API, and for all brokers together.

use futures::future::join_all;
use futures::{StreamExt, stream};
use rustix::process::Signal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::config::{Drain, Membership};
use tidemill_e2e::broker::get;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::outage::open_api_relay;
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::relay::LinkState;
use tidemill_e2e::wire::Will;

const PUBLISHERS: usize = 4;
const END: &[u8] = b"end";

/// Three brokers that see each other in the state `Serving`.
async fn start(name: &str, infrastructure: Infrastructure, drain: Drain) -> Processes {
    let cluster =
        Processes::start_with(&unique(name), infrastructure, |_, config| config.drain = drain).await.unwrap();
    for broker in &cluster.brokers {
        let is_serving = |status: &BrokerStatus| {
            status.members.iter().filter(|one| one.state == "Serving" && one.reachable).count() == 3
        };
        broker.wait_for_status("three serving members", is_serving).await.unwrap();
    }
    cluster
}

async fn infrastructure() -> Infrastructure {
    Infrastructure::selected(3).await.unwrap()
}

/// A persistent session with a will. Also returns whether the session was present.
async fn connect(endpoint: &Endpoint, number: usize) -> (RawClient, bool) {
    let will = Will { topic: "wills", qos: 0, retain: false, delay_secs: 0 };
    let (mut client, is_present) =
        RawClient::connect_with_will(endpoint, &format!("device-{number}"), false, will).await.unwrap();
    client.set_patience(Duration::from_secs(240));
    (client, is_present)
}

/// What one subscriber has seen.
struct Journey {
    closed_at: Instant,
    offline: Duration,
    payloads: Vec<Vec<u8>>,
    /// Closing it would publish the will.
    _connection: RawClient,
}

/// Receives until the broker closes the connection, reconnects to `next`, and receives until [`END`].
async fn follow(mut client: RawClient, number: usize, next: Endpoint) -> Journey {
    let mut payloads = Vec::new();
    while let Ok(delivery) = client.next_delivery().await {
        payloads.push(delivery.payload);
    }
    let closed_at = Instant::now();
    payloads.extend(client.take_deliveries().into_iter().map(|delivery| delivery.payload));
    drop(client);
    let (mut client, is_present) = connect(&next, number).await;
    let offline = closed_at.elapsed();
    assert!(is_present, "device {number} has lost its session");
    while payloads.pop_if(|last| last == END).is_none() {
        payloads.push(client.next_delivery().await.unwrap().payload);
    }
    Journey { closed_at, offline, payloads, _connection: client }
}

/// Publishes to the subscribers in turn, first through broker 0 and then through broker 1. It repeats the message that
/// broker 0 has not acknowledged. Returns the number of messages.
async fn publish(endpoints: &[Endpoint], publisher: usize, devices: usize, stop: &AtomicBool) -> usize {
    let (id, mut count) = (format!("publisher-{publisher}"), 0);
    for endpoint in &endpoints[..2] {
        let (mut client, _) = RawClient::connect(endpoint, 5, &id, false).await.unwrap();
        while !stop.load(Ordering::Relaxed) {
            let topic = format!("devices/{}", (count * PUBLISHERS + publisher) % devices);
            if let Err(error) =
                client.publish(&topic, format!("{publisher} {count}").as_bytes(), 1, false).await
            {
                assert_eq!(endpoint.port, endpoints[0].port, "{error:#}");
                break;
            }
            count += 1;
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_moves_all_clients_at_the_set_rate_without_a_will_a_loss_or_a_repeat() {
    tidemill_e2e::usage::raise_descriptor_limit().unwrap();
    let (devices, rate) = if is_soak() { (5_000, 500) } else { (300, 100) };
    let drain = Drain { connections_per_second: Some(rate), ..Drain::default() };
    let mut cluster = start("drain", infrastructure().await, drain).await;
    cluster.wait_for_balance().await.unwrap();
    let endpoints = cluster.endpoints();
    let mut watcher = RawClient::subscriber(&endpoints[2], 5, "watcher", true, "wills", 0).await.unwrap();
    let subscribe = async |number: usize| {
        let (mut client, _) = connect(&endpoints[0], number).await;
        assert_eq!(client.subscribe(&format!("devices/{number}"), 1).await.unwrap(), 1);
        client
    };
    let clients = stream::iter(0..devices).map(subscribe).buffered(50).enumerate();
    let spawn = |(number, client): (usize, _)| {
        tokio::spawn(follow(client, number, endpoints[1 + number % 2].clone()))
    };
    let subscribers: Vec<_> = clients.map(spawn).collect().await;

    let stop = AtomicBool::new(false);
    let publishers = join_all((0..PUBLISHERS).map(|number| publish(&endpoints, number, devices, &stop)));
    let (published, ()) = tokio::join!(publishers, async {
        let broker = &mut cluster.brokers[0];
        broker.signal(Signal::TERM).unwrap();
        broker.wait_for_response("/readyz", 503).await.unwrap();
        let late = RawClient::connect(&endpoints[0], 5, "late", true).await;
        drop(late.expect("the broker accepts clients during the delay"));
        assert!(broker.wait_for_end(drain.grace_period()).await.unwrap().success());
        stop.store(true, Ordering::Relaxed);
    });
    for number in 0..devices {
        watcher.publish(&format!("devices/{number}"), END, 1, false).await.unwrap();
    }
    let journeys: Vec<_> = join_all(subscribers).await.into_iter().map(Result::unwrap).collect();

    assert_eq!(watcher.take_deliveries(), [], "wills");
    expect_each_message_once_and_in_order(&journeys, &published);
    let (pace, offline) = measure(&journeys);
    println!(
        "drain of {devices} clients: {pace:.0} closed per second (set: {rate}), offline p99 {offline:?}"
    );
    let ratio = pace / f64::from(rate);
    assert!(ratio < 2.0, "{pace} per second");
    if is_soak() {
        assert!((0.8..=1.2).contains(&ratio) && offline < Duration::from_secs(1));
    }
}

fn expect_each_message_once_and_in_order(journeys: &[Journey], published: &[usize]) {
    for (device, journey) in journeys.iter().enumerate() {
        // The number of devices is a multiple of the number of publishers, so each device has one publisher.
        let publisher = device % PUBLISHERS;
        let counts = (device / PUBLISHERS..published[publisher]).step_by(journeys.len() / PUBLISHERS);
        let expected: Vec<_> = counts.map(|count| format!("{publisher} {count}")).collect();
        let received: Vec<_> =
            journey.payloads.iter().map(|payload| String::from_utf8_lossy(payload)).collect();
        assert_eq!(received, expected, "device {device}");
    }
}

/// Closed connections per second, and the 99th percentile of the time offline.
fn measure(journeys: &[Journey]) -> (f64, Duration) {
    let closed = || journeys.iter().map(|journey| journey.closed_at);
    let span = closed().max().unwrap() - closed().min().unwrap();
    let mut offline: Vec<_> = journeys.iter().map(|journey| journey.offline).collect();
    offline.sort_unstable();
    (journeys.len() as f64 / span.as_secs_f64(), offline[journeys.len() * 99 / 100])
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_kubernetes_api_a_drain_ends_in_time_and_a_starting_broker_is_alive() {
    let folder = tempfile::tempdir().unwrap();
    let kubeconfig = folder.path().join("kubeconfig");
    let relay = open_api_relay(&kubeconfig, "default").await.unwrap();
    let infrastructure =
        Infrastructure { kubeconfig, membership: Membership::default(), ..infrastructure().await };
    let drain = Drain { delay_secs: Some(0), timeout_secs: Some(4), ..Drain::default() };
    let mut cluster = start("drain-api", infrastructure, drain).await;
    cluster.wait_for_owners().await.unwrap();
    let broker = &mut cluster.brokers[0];
    let (mut client, _) = connect(broker.mqtt(), 0).await;

    relay.set(LinkState::Closed);
    broker.signal(Signal::TERM).unwrap();

    assert!(client.next_delivery().await.is_err());
    drop(client);
    assert!(broker.wait_for_end(drain.grace_period()).await.unwrap().success());
    assert!(broker.log().unwrap().contains(r#""closed":1"#), "{}", broker.log().unwrap());

    broker.relaunch().unwrap();
    broker.wait_for_response("/healthz", 200).await.unwrap();
    assert_eq!(get(broker.admin(), "/readyz").await.unwrap().0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_or_a_signal_for_all_brokers_ends_the_drain() {
    let drain = Drain { delay_secs: Some(300), ..Drain::default() };
    let mut cluster = start("drain-all", infrastructure().await, drain).await;
    let limit = Duration::from_secs(if is_soak() { 10 } else { 40 });

    let broker = &mut cluster.brokers[2];
    broker.signal(Signal::TERM).unwrap();
    broker.wait_for_response("/readyz", 503).await.unwrap();
    broker.signal(Signal::TERM).unwrap();
    assert!(!broker.wait_for_end(limit).await.unwrap().success());
    assert!(broker.log().unwrap().contains("stopped at once by a second signal"));
    broker.restart().await.unwrap();

    let started = Instant::now();
    cluster.brokers.iter().for_each(|broker| broker.signal(Signal::TERM).unwrap());
    for ended in join_all(cluster.brokers.iter_mut().map(|broker| broker.wait_for_end(limit))).await {
        assert!(ended.unwrap().success());
    }
    println!("three brokers stopped together in {:?}", started.elapsed());
}
