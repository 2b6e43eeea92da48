//! `tidemill-broker check-bridge`: shows how a bridge maps a message. It never writes to Kafka.

use crate::config_file::{self, Environment, Overrides};
use anyhow::{Context, anyhow, bail};
use std::io::Write;
use std::path::PathBuf;
use tidemill_bridges::{Layout, Target, TargetError};
use tidemill_contract::bridges::SampleMessage;
use tidemill_contract::config::{Config, Kafka};
use tidemill_kafka::ClientSettings;
use tidemill_mapping::{Mapping, Sample};

#[derive(Debug, clap::Args)]
pub struct CheckBridge {
    /// The name of the bridge.
    name: String,
    /// The broker's config file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The MQTT topic of the message.
    #[arg(long)]
    topic: String,
    /// The client ID of the publisher. The default is `client`.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The authenticated username. The default is an anonymous client.
    #[arg(long)]
    username: Option<String>,
    /// The payload. The default is empty.
    #[arg(long, allow_hyphen_values = true)]
    payload: Option<String>,
    /// A user property. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_property)]
    property: Vec<(String, String)>,
    /// Also connect to Kafka, check the topic and print the partition.
    #[arg(long)]
    connect: bool,
}

impl CheckBridge {
    /// # Errors
    ///
    /// If the config is invalid, or if the bridge would not write a record.
    pub fn run(self, output: &mut impl Write) -> anyhow::Result<()> {
        let Self { name, config, topic, client_id, username, payload, property, connect } = self;
        let config = config_file::load(Some(&config), &Overrides::default(), &Environment::read())?;
        let Some(bridge) = config.bridges.iter().find(|bridge| bridge.name == name) else {
            let names: Vec<_> = config.bridges.iter().map(|bridge| &bridge.name).collect();
            bail!("bridge {name:?} does not exist; the config has {names:?}");
        };
        // A template uses the first property of a name.
        let (payload, properties) = (payload.unwrap_or_default(), property.into_iter().rev().collect());
        let sample = Sample::new(SampleMessage { topic, client_id, username, payload, properties })
            .context("--topic is invalid")?;
        let mapping = Mapping::compile(bridge)?;
        let route = mapping.route(&sample.message.topic).context("no route matches the topic")?;
        writeln!(output, "route: out[{}] ({})", route.index, route.filter.as_str().escape_debug())?;
        let record = route.map(&sample.source()).context("the message becomes a dead letter")?;
        let topic = &mapping.topics()[record.topic];
        let key = record.key.as_deref().map_or("none".to_owned(), |key| format!("{key:?}"));
        let mut lines = vec![format!("topic: {topic}"), format!("key: {key}")];
        record.for_each_header(|name, value| {
            lines.push(format!("header: {name:?} = {:?}", String::from_utf8_lossy(value)))
        });
        writeln!(output, "{}", lines.join("\n"))?;

        let Some(kafka) = bridge.connection(config.kafka.as_ref()).filter(|_| connect) else { return Ok(()) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (partitions, remark) = match (runtime.block_on(describe(&kafka, topic)), bridge.create_topics) {
            (Ok(layout), _) => match layout.rejection(&record) {
                Some(reason) => bail!("the message becomes a dead letter: {reason}"),
                None => (layout.partitions, ""),
            },
            (Err(TargetError::Missing(_)), Some(create)) => {
                (create.partitions, " (the broker will create the topic)")
            }
            (Err(error), _) => return Err(error.into()),
        };
        Ok(writeln!(output, "partition: {} of {partitions}{remark}", record.partition(partitions))?)
    }
}

/// Checks the client properties and credential files of all bridges, for `check-config`. A broker starts despite these
/// errors and reports them in its status, because the operator cannot detect them.
///
/// # Errors
///
/// The first invalid property or unusable file.
pub fn check_clients(config: &Config) -> anyhow::Result<()> {
    for bridge in &config.bridges {
        let Some(kafka) = bridge.connection(config.kafka.as_ref()) else { continue };
        let (client, name) = (ClientSettings::new(&kafka, None), &bridge.name);
        client.check_further().map_err(|reason| anyhow!("bridges[{name}].kafka.client: {reason}"))?;
        client.security.read_changes().with_context(|| format!("bridges[{name}]"))?;
    }
    Ok(())
}

async fn describe(kafka: &Kafka, topic: &str) -> Result<Layout, TargetError> {
    Target::connect(&ClientSettings::new(kafka, None)).await?.describe(topic).await
}

fn parse_property(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}
