//! A broker keeps its sessions in a Kafka that is encrypted, asks who it is and allows little, and goes on when its
//! certificates and passwords change.

mod managed;
mod tokens;

use crate::kafka::log_kafka::storage::settings_of;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::config::{Config, Kafka, KafkaSasl, KafkaTls, SaslMechanism};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::{Access, KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::wait::until_true;
use tidemill_e2e::watched::Watched;
use tidemill_kafka::{TopicCreation, TopicsError};
use tidemill_store_kafka::KafkaStorage;
use tokens::TokenServer;
use tokio::sync::OnceCell;

const TLS: Listener = Listener { name: "TLS", protocol: Protocol::Ssl };
const SECURE: Listener = Listener { name: "SECURE", protocol: Protocol::SaslSsl };
/// Its commands are run as they stand there.
const MANUAL: &str = include_str!("../../../../docs/stores/kafka.md");
const PATIENCE: Duration = Duration::from_secs(60);

async fn start(properties: Vec<String>, access: Access) -> KafkaCluster {
    let settings = Settings {
        properties,
        listeners: vec![TLS, SECURE],
        users: vec![("tidemill".to_owned(), "right".to_owned())],
        access,
        ..Settings::default()
    };
    KafkaCluster::start(settings).await.unwrap()
}

/// For the tests that change nothing in it.
async fn shared() -> &'static KafkaCluster {
    static SHARED: OnceCell<KafkaCluster> = OnceCell::const_new();
    let properties = [
        // Kafka ends each connection whose token expires, unless the client proves itself again.
        "listener.name.secure.connections.max.reauth.ms=60000",
        "listener.name.tls.ssl.client.auth=required",
    ];
    SHARED.get_or_init(|| start(properties.map(str::to_owned).to_vec(), Access::Everybody)).await
}

fn trust(kafka: &KafkaCluster) -> KafkaTls {
    let ca_file = kafka.authority().member("somebody").unwrap().ca_file;
    KafkaTls { ca_file: Some(ca_file), ..KafkaTls::default() }
}

fn file(folder: &Path, name: &str, content: &str) -> PathBuf {
    let path = folder.join(name);
    std::fs::write(&path, content).unwrap();
    path
}

fn password(mechanism: SaslMechanism, password_file: PathBuf) -> KafkaSasl {
    let file = password_file.to_string_lossy();
    let sasl = serde_json::json!({"mechanism": mechanism, "username": "tidemill", "passwordFile": file});
    serde_json::from_value(sasl).unwrap()
}

/// The config for the topics `<prefix>.*` by way of `listener`.
fn config(kafka: &KafkaCluster, prefix: &str, listener: Listener, sasl: Option<KafkaSasl>) -> Kafka {
    Kafka {
        bootstrap_servers: kafka.bootstrap_servers_of(listener),
        tls: Some(trust(kafka)),
        sasl,
        ..kafka.config(prefix).unwrap()
    }
}

/// With a certificate as the name of the client.
fn config_of_certificate(kafka: &KafkaCluster, prefix: &str) -> Kafka {
    let certificate = kafka.authority().member("tidemill").unwrap();
    let tls = KafkaTls {
        certificate_file: Some(certificate.certificate_file),
        key_file: Some(certificate.key_file),
        ..trust(kafka)
    };
    Kafka { tls: Some(tls), ..config(kafka, prefix, TLS, None) }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_flow_with_every_way_to_prove_a_name() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = shared().await;
    let tokens = TokenServer::start(Duration::from_secs(3_600));
    let secret = file(folder.path(), "password", "right\n");

    let mut ways = vec![("oauth", config(kafka, "oauth", SECURE, Some(tokens.sasl(folder.path()))))];
    let mechanisms = [
        ("plain", SaslMechanism::Plain),
        ("scram256", SaslMechanism::ScramSha256),
        ("scram512", SaslMechanism::ScramSha512),
    ];
    for (name, mechanism) in mechanisms {
        ways.push((name, config(kafka, name, SECURE, Some(password(mechanism, secret.clone())))));
    }
    ways.push(("certificate", config_of_certificate(kafka, "certificate")));

    let watching = ways.into_iter().map(async |(name, kafka)| {
        let watched = Watched::start(name, kafka).await.unwrap();
        watched.finish().await.unwrap();
    });
    futures::future::join_all(watching).await;
}

/// Threads of Kafka's clients may still be in a handshake when the process ends.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_stops_soon_after_its_start_does_not_crash() {
    let section = Kafka { partitions: 32, ..config_of_certificate(shared().await, "stops") };
    let mut broker = Broker::on_kafka(section).await.unwrap();
    broker.terminate().await.unwrap();

    for starts in 2..12 {
        broker.relaunch().unwrap();
        broker.wait_until_logged("broker started", starts).await.unwrap();
        broker.terminate().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_renewed_before_they_expire() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = shared().await;
    let tokens = TokenServer::start(Duration::from_secs(30));

    let sasl = Some(tokens.sasl(folder.path()));
    let watched = Watched::start("renewed", config(kafka, "renewed", SECURE, sasl)).await.unwrap();
    until_true("two newer tokens", PATIENCE, async || Ok(tokens.answered() >= 3)).await.unwrap();

    watched.expect_flow("after the first token has expired").await.unwrap();
    watched.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_is_used_while_messages_flow_and_a_wrong_one_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = start(Vec::new(), Access::Everybody).await;
    let path = file(folder.path(), "password", "right");
    let sasl = Some(password(SaslMechanism::ScramSha512, path.clone()));
    let watched = Watched::start("password", config(&kafka, "password", SECURE, sasl)).await.unwrap();

    std::fs::write(&path, "wrong").unwrap();
    watched.broker.wait_until_logged("keeping the previous ones", 1).await.unwrap();
    watched.expect_flow("with a wrong password in the file").await.unwrap();

    let changed = "SCRAM-SHA-512=[password=new]";
    let user = ["--alter", "--entity-type", "users", "--entity-name", "tidemill", "--add-config", changed];
    kafka.tool("kafka.admin.ConfigCommand", &user).await.unwrap();
    std::fs::write(&path, "new").unwrap();
    watched.broker.wait_until_logged("reloaded the Kafka certificates and credentials", 1).await.unwrap();
    kafka.stop(1).await.unwrap();
    kafka.restart(1).await.unwrap();
    watched.expect_flow("after all connections had to prove themselves with the new password").await.unwrap();

    watched.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_certificate_that_changes_is_used_while_messages_flow() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = shared().await;
    let mount = Mount { folder: folder.path().to_owned() };
    mount.put("1", kafka);
    let mut section = config(kafka, "mounted", TLS, None);
    let tls = section.tls.as_mut().unwrap();
    tls.certificate_file = Some(folder.path().join("tls.crt"));
    tls.key_file = Some(folder.path().join("tls.key"));
    let watched = Watched::start("mounted", section).await.unwrap();

    mount.put("2", kafka);
    watched.broker.wait_until_logged("reloaded the Kafka certificates", 1).await.unwrap();

    watched.expect_flow("with the new certificate").await.unwrap();
    watched.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rights_that_the_manual_names_are_enough_and_without_them_the_broker_says_what_is_missing() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = start(Vec::new(), Access::Listed).await;
    let sasl = password(SaslMechanism::ScramSha512, file(folder.path(), "password", "right"));
    let section = config(&kafka, "mq.demo", SECURE, Some(sasl));

    let refused = connect(&section).await.unwrap_err().to_string();
    assert!(refused.contains("it needs") && refused.contains("mq.demo"), "{refused}");
    managed::assert_check(&section, 1, &["needs Write on its transactional ids", "needs Describe on"]).await;

    for line in MANUAL.lines().filter_map(|line| line.strip_prefix("kafka-acls.sh ")) {
        let words: Vec<_> = line.split_whitespace().collect();
        let words = words.strip_prefix(&["--bootstrap-server", "kafka:9092"][..]).unwrap();
        kafka.tool("org.apache.kafka.tools.AclCommand", words).await.unwrap();
    }
    let watched = Watched::start("rights", section.clone()).await.unwrap();
    managed::assert_check(&section, 0, &["PASS read committed", "PASS DeleteRecords", "PASS cleanup"]).await;
    let log = watched.broker.log().unwrap();
    assert!(!log.to_lowercase().contains("authorization failed"), "{}", watched.broker.warnings());
    watched.finish().await.unwrap();

    for (operation, topic) in [("Read", "state"), ("Write", "state"), ("Delete", "log")] {
        let right = ["--allow-principal", "User:tidemill", "--operation", operation];
        let topics = ["--topic", "mq.demo.", "--resource-pattern-type", "prefixed"];
        let change = async |change: &[&str]| {
            let words = [change, &right, &topics].concat();
            kafka.tool("org.apache.kafka.tools.AclCommand", &words).await.unwrap();
        };
        change(&["--remove", "--force"]).await;
        let config = Config { kafka: Some(section.clone()), ..Config::default() };
        let broker = Broker::spawn(&folder.path().join(operation), config, &[]).unwrap();
        let missing = format!("it needs {operation} on topic mq.demo.{topic}");
        let is_told = |status: &BrokerStatus| status.troubles.iter().any(|it| it.reason.contains(&missing));
        broker.wait_for_status(&missing, is_told).await.unwrap();
        if operation != "Write" {
            managed::assert_check(&section, 1, &[&missing, "FAIL topic mq.demo.index"]).await;
        }
        change(&["--add"]).await;
        if operation == "Delete" {
            broker.wait_for_status("the log can be trimmed", |status| !is_told(status)).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_told_with_its_cause_and_the_key_to_look_at() {
    let folder = tempfile::tempdir().unwrap();
    let kafka = shared().await;
    let secret = |text| file(folder.path(), text, text);
    let scram = |text| Some(password(SaslMechanism::ScramSha512, secret(text)));
    let told = async |section: Kafka| connect(&section).await.unwrap_err().to_string();

    let wrong_password = told(config(kafka, "refusal", SECURE, scram("wrong"))).await;
    assert!(wrong_password.ends_with("check kafka.sasl"), "{wrong_password}");
    let mut of_system = config(kafka, "refusal", SECURE, scram("right"));
    of_system.tls = Some(KafkaTls::default());
    let unknown_authority = told(of_system).await;
    assert!(unknown_authority.contains("check kafka.tls"), "{unknown_authority}");
    let no_file =
        told(config(kafka, "refusal", SECURE, Some(password(SaslMechanism::Plain, "/none".into())))).await;
    assert!(no_file.contains("kafka.sasl.passwordFile: /none cannot be read"), "{no_file}");
}

async fn connect(section: &Kafka) -> Result<(), TopicsError> {
    KafkaStorage::connect(settings_of(section), TopicCreation::Create).await.map(drop)
}

/// A folder whose files change as those of a mounted Secret do: `tls.crt` leads to `..data/tls.crt`, and `..data` to a
/// folder of its own for each version.
struct Mount {
    folder: PathBuf,
}

impl Mount {
    fn put(&self, version: &str, kafka: &KafkaCluster) {
        let tls = kafka.authority().member("tidemill").unwrap();
        let target = self.folder.join(format!("..{version}"));
        std::fs::create_dir(&target).unwrap();
        std::fs::copy(tls.certificate_file, target.join("tls.crt")).unwrap();
        std::fs::copy(tls.key_file, target.join("tls.key")).unwrap();
        let link = self.folder.join("..data_tmp");
        std::os::unix::fs::symlink(&target, &link).unwrap();
        std::fs::rename(&link, self.folder.join("..data")).unwrap();
        for name in ["tls.crt", "tls.key"] {
            let _ = std::os::unix::fs::symlink(format!("..data/{name}"), self.folder.join(name));
        }
    }
}
