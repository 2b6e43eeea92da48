//! The checks of a bridge that need the Kafka client.

use anyhow::{Context, anyhow, bail};
use tidemill_bridges::{Layout, Target, TargetError};
use tidemill_contract::bridges::Bridge;
use tidemill_contract::config::{Config, Kafka};
use tidemill_kafka::ClientSettings;
use tidemill_mapping::Outcome;

/// Describes the topic, and returns the line to print.
pub(super) async fn check_topic(
    config: &Config,
    bridge: &Bridge,
    topic: &str,
    outcome: &Outcome,
) -> anyhow::Result<String> {
    let kafka = bridge.connection(config.kafka.as_ref()).context("the bridge has no Kafka address")?;
    let (partitions, remark) = match (describe(&kafka, topic).await, bridge.create_topics) {
        (Ok(layout), _) => {
            if let Outcome::Record(record) = outcome
                && let Some(reason) = layout.rejection(record, record.bytes())
            {
                bail!("the message becomes a dead letter: {reason}");
            }
            (layout.partitions, "")
        }
        (Err(TargetError::Missing(_)), Some(create)) => {
            (create.partitions, " (the topic does not exist; the broker will try to create it)")
        }
        (Err(error), _) => return Err(error.into()),
    };
    Ok(match outcome {
        Outcome::Record(record) => {
            format!("partition: {} of {partitions}{remark}", record.partition(partitions))
        }
        Outcome::Message(_) | Outcome::Request(_) => format!("partitions: {partitions}{remark}"),
    })
}

/// Checks the client properties and the credential files.
pub(super) fn check_client(config: &Config, bridge: &Bridge) -> anyhow::Result<()> {
    let Some(kafka) = bridge.connection(config.kafka.as_ref()) else { return Ok(()) };
    let (client, name) = (ClientSettings::new(&kafka, None), &bridge.name);
    client.check_further().map_err(|reason| anyhow!("bridges[{name}].kafka.client: {reason}"))?;
    client.security.read_changes().with_context(|| format!("bridges[{name}]"))?;
    Ok(())
}

async fn describe(kafka: &Kafka, topic: &str) -> Result<Layout, TargetError> {
    Target::connect(&ClientSettings::new(kafka, None)).await?.describe(topic).await
}
