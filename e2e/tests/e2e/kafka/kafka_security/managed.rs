//! The logins and restrictions of managed services, imitated by plugins in a local Kafka.

use super::{PATIENCE, SECURE, TokenServer, config, connect, file};
use crate::kafka::kafka_bridges::fixture::{Fixture, exactly_once, numbers, send_numbers};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::kafka::log_kafka::storage::settings_of;
use rdkafka::consumer::Consumer as _;
use serde_json::json;
use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;
use tidemill_contract::config::Kafka;
use tidemill_contract::topics::desired_topics;
use tidemill_e2e::environment::binary;
use tidemill_e2e::kafka::{ApiKey, KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::wait::until_true;
use tidemill_e2e::watched::Watched;
use tidemill_kafka::{
    Admin, ClientSettings, Outcome, StoreCheck, TopicCreation, TopicsError, TransactionalProducer,
    watermark_probe,
};
use tokio::sync::OnceCell;

const IAM: Listener = Listener { name: "IAM", protocol: Protocol::SaslSsl };
const PARTIAL: Listener = Listener { name: "PARTIAL", protocol: Protocol::Plaintext };

async fn kafka() -> &'static KafkaCluster {
    static SHARED: OnceCell<KafkaCluster> = OnceCell::const_new();
    let properties = [
        "create.topic.policy.class.name=Plugins$Policy",
        "alter.config.policy.class.name=Plugins$Policy",
        "listener.name.secure.oauthbearer.sasl.server.callback.handler.class=Plugins$Extensions",
        "listener.name.secure.connections.max.reauth.ms=60000",
        "listener.name.iam.oauthbearer.sasl.server.callback.handler.class=Plugins$Iam",
        "log.retention.bytes=1000000000",
    ];
    let settings = Settings {
        properties: properties.map(str::to_owned).to_vec(),
        listeners: vec![SECURE, IAM, PARTIAL],
        plugins: Some(include_str!("Plugins.java")),
        ..Settings::default()
    };
    SHARED.get_or_init(async || KafkaCluster::start(settings).await.unwrap()).await
}

/// Runs `check-kafka`, and returns its output.
pub(super) async fn assert_check(section: &Kafka, status: i32, expected: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let config = file(folder.path(), "config.yaml", &json!({"kafka": section}).to_string());
    let mut command = tokio::process::Command::new(binary("tidemill-broker").unwrap());
    let output = command.args(["check-kafka", "--config"]).arg(config).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{text}");
    assert_eq!(output.status.code(), Some(status));
    expected.iter().for_each(|expected| assert!(text.contains(expected), "missing: {expected}"));
    text
}

/// With a credentials file, the broker never uses the default credential chain.
async fn iam(folder: &Path, key_id: &str) -> Kafka {
    let key = file(folder, key_id, &format!("AWS_ACCESS_KEY_ID={key_id}\nAWS_SECRET_ACCESS_KEY=dummy\n"));
    let sasl = json!({"mechanism": "AWS_MSK_IAM", "region": "eu-west-1", "credentialsFile": key});
    config(kafka().await, "iam", IAM, serde_json::from_value(sasl).unwrap())
}

async fn with_extensions(tokens: &TokenServer, folder: &Path) -> Kafka {
    let mut sasl = tokens.sasl(folder);
    sasl.extensions =
        [("logicalCluster".into(), "lkc-1".into()), ("identityPoolId".into(), "p".into())].into();
    config(kafka().await, "extensions", SECURE, Some(sasl))
}

async fn assert_store_and_bridge_work(section: &Kafka, cluster: &str) {
    let topic = Topic::missing(kafka().await.bootstrap_servers());
    topic.create(1).await;
    let mut bridge = exactly_once("data", &topic);
    bridge["kafka"] =
        json!({"bootstrapServers": section.bootstrap_servers, "tls": section.tls, "sasl": section.sasl});
    let fixture =
        Fixture::with_config(json!({"cluster": cluster, "kafka": section, "bridges": [bridge]})).await;

    send_numbers(&mut fixture.client("pump").await, "data", 1..=3).await;

    assert_eq!(topic.values_through("3").await, numbers(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn store_and_bridge_authenticate_with_aws_iam() {
    let folder = tempfile::tempdir().unwrap();

    assert_store_and_bridge_work(&iam(folder.path(), "KNOWN").await, "iam").await;
    assert_check(&iam(folder.path(), "OTHER").await, 1, &["FAIL connection", "check kafka.sasl"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_and_bridge_send_sasl_extensions() {
    let (folder, tokens) = (tempfile::tempdir().unwrap(), TokenServer::start(Duration::from_secs(3_600)));
    let section = with_extensions(&tokens, folder.path()).await;

    assert_store_and_bridge_work(&section, "extensions").await;
    let without = Kafka { sasl: Some(tokens.sasl(folder.path())), ..section };
    assert_check(&without, 1, &["FAIL connection", "logicalCluster: is missing"]).await;
    file(folder.path(), "client-secret", "wrong");
    assert_check(&without, 1, &["FAIL connection", "invalid_client"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_client_gets_new_tokens() {
    let (folder, tokens) = (tempfile::tempdir().unwrap(), TokenServer::start(Duration::from_secs(5)));
    let settings = ClientSettings::new(&with_extensions(&tokens, folder.path()).await, None);
    let producer = TransactionalProducer::start(&settings, "state", 1_000, "idle").unwrap();

    let has_expired = async || Ok(tokens.answered() >= 3);
    until_true("the first token has expired", PATIENCE, has_expired).await.unwrap();

    assert_eq!(producer.fence(PATIENCE), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_may_forbid_only_settings_with_correct_defaults() {
    let kafka = kafka().await;
    let section = |prefix| Kafka { partitions: 1, partition_groups: None, ..kafka.config(prefix).unwrap() };

    connect(&section("serverless")).await.unwrap();
    connect(&section("company")).await.unwrap();

    for (prefix, expected) in [
        ("capped", "retention.bytes=1000000000 instead of -1"),
        ("expiring", "Kafka rejects the required retention.ms=-1: policy 7 forbids retention.ms"),
    ] {
        assert_check(&section(prefix), 1, &[expected, "PASS cleanup"]).await;
        let error = connect(&section(prefix)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_request_is_not_an_outage() {
    let kafka = kafka().await;
    let section = Kafka { tls: None, ..config(kafka, "partial", PARTIAL, None) };
    let store = settings_of(&section);
    let mut topics = desired_topics(&store.topics, store.topic_numbers());
    topics.iter_mut().for_each(|topic| topic.preferences.clear());
    let admin = Admin::connect(&store.client, "admin", PATIENCE).unwrap();
    admin.create(&topics).await.unwrap();
    kafka.hide(PARTIAL, 1, &[ApiKey::IncrementalAlterConfigs, ApiKey::DeleteRecords]).unwrap();

    connect(&section).await.unwrap();
    assert_check(&section, 1, &["WARN alter topics", "FAIL DeleteRecords: this Kafka cluster does not"])
        .await;

    topics[0].name = "weak.log".to_owned();
    topics[0].settings.remove("retention.ms");
    admin.create(&topics[..1]).await.unwrap();
    let error =
        connect(&Kafka { topic_prefix: Some("weak".to_owned()), ..section.clone() }).await.unwrap_err();
    assert!(matches!(error, TopicsError::Refused { .. }), "{error}");

    kafka.hide(PARTIAL, 1, &[ApiKey::DescribeConfigs]).unwrap();
    let error = connect(&section).await.unwrap_err().to_string();
    assert!(error.starts_with("this Kafka cluster does not support DescribeConfigs"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_does_not_affect_a_running_broker() {
    let section = kafka().await.config("running").unwrap();
    let watched = Watched::start("running", section.clone()).await.unwrap();

    let output = assert_check(&section, 0, &["PASS fencing"]).await;

    let manual = include_str!("../../../../../docs/stores/kafka.md");
    assert!(manual.contains(&output.replace("running.", "mq.demo.")), "the manual shows other output");
    watched.expect_flow("after the check").await.unwrap();
    assert!(!watched.broker.log().unwrap().contains("fenced"), "{}", watched.broker.warnings());
    watched.finish().await.unwrap();
    let probe = watermark_probe(&ClientSettings::new(&section, None), 1 << 20).unwrap();
    let metadata = probe.fetch_metadata(None, PATIENCE).unwrap();
    assert_eq!(metadata.topics().iter().filter(|topic| topic.name().starts_with("running.")).count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_fails_a_step_of_the_check() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let section = kafka.config("frozen").unwrap();
    let store = settings_of(&section);
    let timed_out = RefCell::new(Vec::new());
    let report = |name: &str, outcome: Outcome| {
        println!("{name}: {outcome:?}");
        match name {
            "transactions" | "topic frozen.retained" => kafka.freeze(1).unwrap(),
            _ => kafka.thaw(1).unwrap(),
        }
        if matches!(outcome, Outcome::Fail(reason) if reason.ends_with("brokers are reachable")) {
            timed_out.borrow_mut().push(name.to_owned());
        }
    };
    let check = StoreCheck {
        numbers: store.topic_numbers(),
        settings: store.client,
        topics: store.topics,
        creation: TopicCreation::Create,
        run: 1,
        report: &report,
    };

    check.run().await;

    // On a busy machine, the step after a thaw can time out as well.
    let timed_out = timed_out.take();
    for step in ["__transaction_state", "temporary topics"] {
        assert!(timed_out.iter().any(|name| name == step), "{step} did not time out: {timed_out:?}");
    }
}
