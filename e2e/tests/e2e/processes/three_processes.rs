//! Three broker processes, a real store and a real Kubernetes API: both stories, without pods.

use rumqttc::v5::mqttbytes::v5::{DisconnectReasonCode, Packet};
use rumqttc::v5::{AsyncClient, ConnectionError, Event, MqttOptions, StateError};
use std::time::Duration;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::{Subscriber, publish};
use tidemill_e2e::processes::{Processes, group_of, unique};
use tidemill_e2e::stores::Store;
use tidemill_e2e::wait::{until, until_ok};

const PERSISTENT: [&str; 3] = ["-i", "reader", "-c"];

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_on_one_broker_gets_what_is_published_on_another() {
    let cluster = Processes::start(&unique("live"), 3).await.unwrap();
    let endpoints = cluster.endpoints();
    let mut subscriber = Subscriber::start(&endpoints[0], "news/#", 1, &[]).await.unwrap();

    for (number, endpoint) in endpoints.iter().enumerate() {
        publish(endpoint, "news/local", &number.to_string(), u8::try_from(number % 2).unwrap(), &[])
            .await
            .unwrap();
        assert_eq!(subscriber.next_message().await.unwrap(), format!("news/local {number}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_that_was_away_gets_its_message_although_the_owner_was_killed_in_between() {
    let mut cluster = Processes::start(&unique("away"), 3).await.unwrap();
    let endpoints = cluster.endpoints();
    let owner = cluster.owner_of(group_of("reader")).await.unwrap();
    let others: Vec<_> = (0..3).filter(|number| *number != owner).collect();
    Subscriber::start(&endpoints[others[0]], "orders/#", 1, &PERSISTENT).await.unwrap().kill().await.unwrap();

    publish(&endpoints[owner], "orders/1", "kept", 1, &[]).await.unwrap();
    cluster.brokers[owner].kill().await.unwrap();

    let resumed = until_ok("the session at another broker", Duration::from_secs(60), async || {
        Subscriber::start(&endpoints[others[1]], "orders/#", 1, &PERSISTENT).await
    });
    assert_eq!(resumed.await.unwrap().next_message().await.unwrap(), "orders/1 kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_id_has_one_connection_in_the_whole_cluster() {
    let cluster = Processes::start(&unique("takeover"), 3).await.unwrap();
    let endpoints = cluster.endpoints();
    let mut options = MqttOptions::new("one", &endpoints[0].host, endpoints[0].port);
    options.set_keep_alive(Duration::from_secs(60));
    let (_first, mut events) = AsyncClient::new(options, 10);
    let connected = events.poll().await.unwrap();
    assert!(matches!(connected, Event::Incoming(Packet::ConnAck(_))), "{connected:?}");

    let mut second = Subscriber::start(&endpoints[1], "t", 1, &["-i", "one"]).await.unwrap();

    let ended = async {
        loop {
            match events.poll().await {
                Ok(_) => {}
                Err(ConnectionError::MqttState(StateError::ServerDisconnect { reason_code, .. })) => {
                    break reason_code;
                }
                Err(error) => panic!("closed without a word: {error}"),
            }
        }
    };
    let reason = tokio::time::timeout(Duration::from_secs(30), ended).await.unwrap();
    assert_eq!(reason, DisconnectReasonCode::SessionTakenOver);
    publish(&endpoints[2], "t", "once", 1, &[]).await.unwrap();

    assert_eq!(second.next_message().await.unwrap(), "t once");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_message_is_lost_when_brokers_are_killed_under_load() {
    let mut cluster = Processes::start(&unique("audit"), 3).await.unwrap();
    let load = Load { name: "processes".into(), publishers: 6, pause: Duration::from_millis(5) };
    let audit = Audit::start(cluster.endpoints(), load).await.unwrap();

    if matches!(Store::selected().await.unwrap(), Store::Kafka(_)) {
        wait_for_direct_path(&cluster, &audit).await;
    }

    let rounds = if is_soak() { 20 } else { 2 };
    for round in 0..rounds {
        audit.wait_for_progress(100, Duration::from_secs(90)).await.unwrap();
        let victim = round % 3;
        cluster.brokers[victim].kill().await.unwrap();
        audit.wait_for_progress(100, Duration::from_secs(90)).await.unwrap();
        cluster.brokers[victim].restart().await.unwrap();
    }
    let verdict = audit.finish(Duration::from_secs(40)).await.unwrap();

    println!("audit: {verdict:?}");
}

/// Waits until the owners get nearly all records without a fetch. Two thirds of them come from other brokers.
async fn wait_for_direct_path(cluster: &Processes, audit: &Audit) {
    let counts = || async {
        let direct = cluster.metric("tidemill_log_direct_records_total");
        tokio::try_join!(direct, cluster.metric("tidemill_owner_records_read_total"))
    };
    let is_direct = || async {
        let before = counts().await?;
        audit.wait_for_progress(100, Duration::from_secs(90)).await?;
        let after = counts().await?;
        Ok((after.0 - before.0 > 0.95 * (after.1 - before.1)).then_some(()))
    };
    until("records on the direct path", Duration::from_secs(90), is_direct).await.unwrap();
}
