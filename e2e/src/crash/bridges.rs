//! The crash harness with bridges. Each kind of bridge copies all messages to its own Kafka topic, which is audited at
//! the end of the run.

mod auditor;

use super::Scene;
use super::plan::{Disaster, Loss};
use crate::audit::auditor::Violation;
use crate::audit::{Audit, Stream, stream};
use crate::broker::READY_LIMIT;
use crate::environment::kafka;
use crate::kafka::read_to_end;
use crate::processes::unique;
use crate::stores::Store;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use auditor::{Guarantee, Record};
use rdkafka::Message;
use rdkafka::message::{Headers, OwnedMessage};
use serde_json::json;
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::Config;

const PARTITIONS: i32 = 4;
/// The bridge `inbound` reads the topic of `exact`, and `echo` writes those messages to Kafka again.
const AUDITED: [(&str, Guarantee); 6] = [
    ("item0", Guarantee::ExactlyOnce),
    ("item1", Guarantee::ExactlyOnce),
    ("direct", Guarantee::AtLeastOnce),
    ("buffered", Guarantee::AtLeastOnce),
    ("exact", Guarantee::ExactlyOnce),
    ("echo", Guarantee::AtLeastOnce),
];

/// Kills a single broker with the embedded log `rounds` times.
pub async fn on_one_broker(rounds: u32) -> Result<()> {
    let target = Target::new()?;
    let scene = Scene { config: Config { bridges: target.bridges()?, ..Config::default() }, kafka: None };
    super::on_one_broker(scene, rounds, Disaster::BrokerKilled, async |load| target.audit(load).await).await
}

/// As [`super::cluster::expect_no_violation`], with bridges.
pub async fn on_three_brokers(losses: u32, ways: &'static [Loss]) -> Result<()> {
    let target = Target::new()?;
    super::cluster::audit_cluster(
        Store::selected().await?,
        losses,
        ways,
        &target.bridges()?,
        async || (),
        async |load| target.audit(load).await,
    )
    .await
}

struct Target {
    servers: String,
    prefix: String,
}

impl Target {
    fn new() -> Result<Self> {
        Ok(Self { servers: kafka()?, prefix: unique("audited") })
    }

    fn topic(&self, bridge: &str) -> String {
        format!("{}.{bridge}", self.prefix)
    }

    fn bridges(&self) -> Result<Vec<Bridge>> {
        let out = |name| json!([{"filter": "crash/#", "topic": self.topic(name)}]);
        let inbound = json!([{
            "from": self.topic("exact"), "topic": "echo/${header:mqtt-topic}", "allowed": ["echo/#"], "start": "earliest",
        }]);
        let each = json!([{
            "filter": "crash/#", "each": "[0, 1]", "value": "raw",
            "topic": self.topic("item${item}"), "allowed": [self.topic("item0"), self.topic("item1")],
        }]);
        let bridges = [
            json!({"name": "each", "out": each, "buffer": {"partitions": 2}, "exactlyOnce": {}}),
            json!({"name": "direct", "out": out("direct")}),
            json!({"name": "buffered", "out": out("buffered"), "buffer": {"partitions": 6}}),
            json!({"name": "exact", "out": out("exact"), "buffer": {"partitions": 6}, "exactlyOnce": {}}),
            json!({"name": "inbound", "in": inbound}),
            json!({"name": "echo", "out": [{"filter": "echo/#", "topic": self.topic("echo"), "key": "${level:3}"}]}),
        ];
        let complete = bridges.map(|mut bridge| {
            bridge["kafka"] = json!({"bootstrapServers": self.servers});
            bridge["createTopics"] = json!({"partitions": PARTITIONS, "replicationFactor": 1});
            bridge
        });
        Ok(serde_json::from_value(json!(complete))?)
    }

    /// Each publisher has published after the last fault. So a topic without missing messages has all its duplicates.
    async fn audit(&self, load: &Audit) -> Result<()> {
        let sent = load.sent();
        let mut failures = Vec::new();
        for (bridge, guarantee) in AUDITED {
            let complete = || async {
                let records = self.read(bridge).await?;
                let violations = auditor::audit(&sent, &records, guarantee);
                let is_lost = |violation: &Violation| matches!(violation, Violation::Lost { .. });
                ensure!(!violations.iter().any(is_lost), summary(&violations));
                println!("bridge {bridge}: {} records", records.len());
                Ok(Some(violations))
            };
            match until("all acknowledged messages", READY_LIMIT, complete).await {
                Ok(violations) if violations.is_empty() => {}
                Ok(violations) => failures.push(format!("bridge {bridge}: {}", summary(&violations))),
                Err(error) => failures.push(format!("bridge {bridge}: {error}")),
            }
        }
        ensure!(failures.is_empty(), failures.join("\n"));
        Ok(())
    }

    /// Reads the committed records of all partitions.
    async fn read(&self, bridge: &str) -> Result<Vec<Record>> {
        read_to_end(&self.servers, &self.topic(bridge), PARTITIONS, "read_committed")
            .await?
            .iter()
            .map(parse)
            .collect()
    }
}

fn parse(message: &OwnedMessage) -> Result<Record> {
    let header =
        |name| str::from_utf8(message.headers()?.iter().find(|header| header.key == name)?.value?).ok();
    let topic = header("mqtt-topic").context("a record has no header mqtt-topic")?;
    Ok(Record {
        partition: message.partition(),
        stream: Stream::parse(topic.strip_prefix("echo/").unwrap_or(topic))?,
        sequence: stream::sequence(message.payload().unwrap_or_default())?,
        message_id: header("mqtt-message-id").map(str::to_owned),
    })
}

fn summary(violations: &[Violation]) -> String {
    format!("{} violations, starting with {:?}", violations.len(), &violations[..violations.len().min(10)])
}
