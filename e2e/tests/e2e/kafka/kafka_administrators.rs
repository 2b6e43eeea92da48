//! A Kafka with the settings that it ships with, compression of its administrators' choice, and programs that write to topics
//! which are not theirs.

use crate::http;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tidemill_contract::admin::trouble::Affected;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::{KafkaCluster, SHIPPED, Settings, client_config};
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::{until_ok, until_true};
use tidemill_e2e::watched::Watched;

const PATIENCE: Duration = Duration::from_secs(60);
const PARTITIONS: i32 = 8;

/// Sends a record that no broker of the cluster has written to every partition of `topic`.
async fn send_foreign(kafka: &KafkaCluster, topic: &str) {
    let mut config = client_config(&kafka.bootstrap_servers());
    config.set("allow.auto.create.topics", "false");
    let topic = topic.to_owned();
    let sending = tokio::task::spawn_blocking(move || {
        let producer: BaseProducer = config.create().unwrap();
        for partition in 0..PARTITIONS {
            let record = BaseRecord::to(&topic).partition(partition).key("hello").payload("a line of text");
            producer.send(record).map_err(|(error, _)| error).unwrap();
        }
        producer.flush(PATIENCE).unwrap();
    });
    sending.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_of_somebody_else_in_each_topic_disturbs_nobody() {
    let properties =
        SHIPPED.iter().chain(&["compression.type=zstd"]).map(|line| (*line).to_owned()).collect();
    let kafka = KafkaCluster::start(Settings { properties, ..Settings::default() }).await.unwrap();
    let mut watched = Watched::start("foreign", kafka.config("foreign").unwrap()).await.unwrap();

    for topic in ["log", "state", "index", "retained", "backlog"] {
        send_foreign(&kafka, &format!("foreign.{topic}")).await;
    }
    watched.expect_flow("after foreign records").await.unwrap();
    watched.broker.kill_and_restart().await.unwrap();
    watched.expect_flow("after a restart on foreign records").await.unwrap();

    watched.finish().await.unwrap();
}

/// Accepts for ever what partitions have lost.
async fn accept_losses(admin: SocketAddr) {
    let mut look = tokio::time::interval(Duration::from_millis(200));
    loop {
        look.tick().await;
        http::request(admin, "POST", "/v1/partitions/accept-loss").await;
    }
}

async fn delete(kafka: &KafkaCluster, topic: &str) {
    kafka.tool("org.apache.kafka.tools.TopicCommand", &["--delete", "--topic", topic]).await.unwrap();
}

/// Makes a missing topic with the command that the status names.
async fn make_again(kafka: &KafkaCluster, broker: &Broker, topic: &str) {
    let advice = format!("{topic} does not exist; to fix this, run");
    let troubles = broker.wait_for_issue(&advice).await.unwrap().troubles;
    let told = troubles.iter().find(|trouble| trouble.affected == Affected::Topics).unwrap();
    let command: Vec<_> = told.reason.split(' ').skip_while(|word| *word != "--create").collect();
    kafka.tool("org.apache.kafka.tools.TopicCommand", &command).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_was_deleted_and_made_again_loses_nothing_that_is_acknowledged_afterwards() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let watched = Watched::start("again", kafka.config("again").unwrap()).await.unwrap();

    delete(&kafka, "again.log").await;
    watched.forgive();
    make_again(&kafka, &watched.broker, "again.log").await;
    assert!(!watched.broker.wait_for_end(PATIENCE).await.unwrap().success());
    watched.broker.relaunch().unwrap();
    watched.broker.wait_for_issue("the message log lost acknowledged records").await.unwrap();

    let accepting = tokio::spawn(accept_losses(watched.broker.admin().address()));
    watched.expect_flow("after the log was made again").await.unwrap();
    watched.finish().await.unwrap();
    accepting.abort();

    a_stream_continues_after_its_topic_was_recreated(&kafka).await.unwrap();
}

async fn a_stream_continues_after_its_topic_was_recreated(kafka: &KafkaCluster) -> anyhow::Result<()> {
    let (mut broker, archive) = (Broker::on_kafka(kafka.config("streams")?).await?, tempfile::tempdir()?);
    let url = format!("file://{}", archive.path().display());
    let define = |hot_for| {
        json!({"filters": ["t"], "hotFor": hot_for, "purgeEvery": "1s", "archive": {"url": url}}).to_string()
    };
    let message = |word| [json!({"topic": "t", "payload": word, "idempotencyKey": word})];
    let stream = StreamClient::new(broker.admin(), "s");
    stream.call("PUT", "", define("0s")).await?;
    stream.wait_until_served().await?;
    stream.send(&message("archived")).await?;
    stream.wait_until_archived(1).await?;
    stream.call("PUT", "", define("1h")).await?;
    stream.send(&message("lost")).await?;
    let last = stream.read("earliest", 2).await?.last;
    stream.receive(json!({"consumer": "c", "max": 0})).await?;

    broker.terminate().await?;
    delete(kafka, "streams.stream-s").await;
    broker.restart().await?;
    broker.wait_for_issue("/v1/streams/s/accept-loss").await.unwrap();
    let stream = StreamClient::new(broker.admin(), "s");
    stream.call("POST", "/accept-loss", "").await?;

    until_ok("a send", PATIENCE, async || stream.send(&message("new")).await).await?;
    assert_eq!(stream.read(&last, 1).await?.messages[0].payload, "new");
    stream.call("PUT", "", define("0s")).await?;
    stream.wait_until_archived(2).await?;
    let all = stream.receive(json!({"consumer": "c"})).await?;
    assert_eq!(all.messages.iter().map(|one| &*one.payload).collect::<Vec<_>>(), ["archived", "new"]);
    assert!(all.missed.is_some());
    broker.wait_until_healthy().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_was_deleted_is_an_alarm_and_no_new_beginning_until_somebody_accepts_that() {
    let properties = SHIPPED.map(str::to_owned).to_vec();
    let kafka = KafkaCluster::start(Settings { properties, ..Settings::default() }).await.unwrap();
    let mut watched = Watched::start("again", kafka.config("again").unwrap()).await.unwrap();
    let broker = &mut watched.broker;

    delete(&kafka, "again.state").await;
    make_again(&kafka, broker, "again.state").await;
    assert!(!broker.wait_for_end(PATIENCE).await.unwrap().success());

    broker.relaunch().unwrap();
    broker.wait_for_issue("the state is empty").await.unwrap();
    broker.terminate().await.unwrap();
    broker.relaunch().unwrap();
    broker.wait_for_issue("the state is empty").await.unwrap();

    let accepting = tokio::spawn(accept_losses(broker.admin().address()));
    broker.wait_until_healthy().await.unwrap();
    accepting.abort();
    broker.wait_for_metric("tidemill_owner_sessions", |count| count >= 1.0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_that_somebody_sets_is_told_for_as_long_as_it_is_there() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let watched = Watched::start("kept", kafka.config("kept").unwrap()).await.unwrap();

    for (setting, told) in
        [("retention.ms=86400000", Some("--add-config retention.ms=-1")), ("retention.ms=-1", None)]
    {
        let change =
            ["--alter", "--entity-type", "topics", "--entity-name", "kept.log", "--add-config", setting];
        kafka.tool("kafka.admin.ConfigCommand", &change).await.unwrap();
        match told {
            Some(text) => watched.broker.wait_for_issue(text).await.unwrap(),
            None => watched.broker.wait_until_healthy().await.unwrap(),
        };
        watched.expect_flow(setting).await.unwrap();
    }

    watched.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_of_kafka_shows_in_the_metrics_and_loses_nothing() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let watched = Watched::start("quota", kafka.config("quota").unwrap()).await.unwrap();
    let throttled = async || watched.broker.metric("tidemill_log_throttled_seconds_total").await;
    assert!(throttled().await.unwrap() == 0.0);

    let quota = [
        "--alter",
        "--entity-type",
        "clients",
        "--entity-default",
        "--add-config",
        "producer_byte_rate=2000",
    ];
    kafka.tool("kafka.admin.ConfigCommand", &quota).await.unwrap();

    until_true("a pause", PATIENCE, async || Ok(throttled().await? > 0.0)).await.unwrap();
    assert!(watched.broker.metric("tidemill_log_request_seconds_total").await.unwrap() > 0.0);
    watched.finish().await.unwrap();
}
