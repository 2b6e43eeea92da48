//! `tidemill-broker check-bridge`: shows how a bridge maps a message. It never sends the message.

#[cfg(feature = "kafka")]
mod kafka;

use crate::config_file::{self, Environment, Overrides};
use anyhow::{Context, anyhow, bail};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use tidemill_bridges::{check_http_files, check_mqtt_files, check_mqtt_login, load_schema};
use tidemill_contract::bridges::{Bridge, PayloadSchema, RouteSteps, SampleMessage, SampleRecord};
use tidemill_contract::config::{Config, Kafka};
use tidemill_contract::yaml::parse_catalog;
use tidemill_mapping::{Mapping, Outcome, SampleError, Schemas, Trial, default_message};
use tidemill_reload::read_text;

#[derive(Debug, clap::Args)]
pub struct CheckBridge {
    /// The name of the bridge.
    name: String,
    /// The broker's config file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Test the inbound routes instead of the outbound routes.
    #[arg(long = "in", conflicts_with_all = ["client_id", "username"])]
    inbound: bool,
    /// The MQTT topic of the message. With --in, the Kafka topic or the topic on the remote broker.
    #[arg(long)]
    topic: String,
    /// The client ID of the publisher. The default is `client`.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The authenticated username. The default is an anonymous client.
    #[arg(long)]
    username: Option<String>,
    /// The IP address of the publisher. The default is 127.0.0.1.
    #[arg(long, value_name = "IP", conflicts_with = "inbound")]
    client_address: Option<String>,
    /// The value of `receivedAt`, in RFC 3339. The default is 1970-01-01T00:00:00Z.
    #[arg(long, value_name = "TIME")]
    received_at: Option<String>,
    /// The key of an inbound Kafka record. The default is no key.
    #[arg(long, requires = "inbound", conflicts_with_all = ["client_id", "username"], allow_hyphen_values = true)]
    key: Option<String>,
    /// The payload. The default is empty.
    #[arg(long, allow_hyphen_values = true)]
    payload: Option<String>,
    /// A user property, or a header of an inbound Kafka record. Can be repeated.
    #[arg(long, visible_alias = "header", value_name = "NAME=VALUE", value_parser = parse_property)]
    property: Vec<(String, String)>,
    /// Also connect to the target. Checks the Kafka topic and the schema, or the login at the remote MQTT broker.
    #[arg(long)]
    connect: bool,
}

impl CheckBridge {
    /// # Errors
    ///
    /// If the config is invalid, or if the bridge would not forward the message.
    pub fn run(self, output: &mut impl Write) -> anyhow::Result<()> {
        let config = config_file::load(Some(&self.config), &Overrides::default(), &Environment::read())?;
        let Some(bridge) = config.bridges.iter().find(|bridge| bridge.name == self.name) else {
            let names: Vec<_> = config.bridges.iter().map(|bridge| &bridge.name).collect();
            bail!("bridge {:?} does not exist; the config has {names:?}", self.name);
        };
        let schemas = Arc::<Schemas>::default();
        let mapping = Mapping::with_schemas(bridge, &schemas, std::convert::identity)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        if let Some(registry) = bridge.schema_registry.as_ref().filter(|_| self.connect) {
            // This asks for the schema of the route.
            self.map(bridge, &mapping)?;
            for (key, _) in schemas.wanted() {
                runtime
                    .block_on(Box::pin(load_schema(registry, &key, &schemas)))
                    .map_err(anyhow::Error::msg)?;
            }
        }
        let Trial { route, outcome, further } = self.map(bridge, &mapping)?;
        self.print_route(bridge, route, output)?;
        let outcome = outcome.context("the message becomes a dead letter")?;
        for outcome in [&outcome].into_iter().chain(&further) {
            print_outcome(outcome, &mapping, output)?;
            if bridge.has_steps() {
                let text =
                    str::from_utf8(outcome.payload()).ok().filter(|text| !text.contains(char::is_control));
                writeln!(
                    output,
                    "value: {}",
                    text.map_or_else(|| outcome.payload().escape_ascii().to_string(), str::to_owned)
                )?;
            }
        }
        for (key, _) in schemas.wanted() {
            writeln!(output, "schema: not checked; --connect loads {key}")?;
        }
        if self.connect {
            if bridge.http.is_some() {
                bail!("--connect does not apply to an HTTP bridge, because a request would send the message");
            }
            if let Some(mqtt) = &bridge.mqtt {
                runtime.block_on(Box::pin(check_mqtt_login(mqtt))).map_err(anyhow::Error::msg)?;
                writeln!(output, "login: accepted by {}", mqtt.url)?;
            }
            #[cfg(feature = "kafka")]
            if bridge.mqtt.is_none() {
                let topic = if self.inbound { &self.topic } else { outcome.topic(&mapping) };
                writeln!(
                    output,
                    "{}",
                    runtime.block_on(kafka::check_topic(&config, bridge, topic, &outcome))?
                )?;
            }
        }
        Ok(())
    }

    fn map(&self, bridge: &Bridge, mapping: &Mapping) -> anyhow::Result<Trial> {
        let is_record = self.inbound && bridge.kafka.is_some();
        if self.key.is_some() && !is_record {
            bail!("--key applies only to the inbound routes of a Kafka bridge");
        }
        let (topic, payload) = (self.topic.clone(), self.payload.clone().unwrap_or_default());
        // A template uses the last header of a name, but the first user property.
        let pairs = self.property.iter().cloned();
        let properties = if is_record { pairs.collect() } else { pairs.rev().collect() };
        let (received_at, client_address) = (self.received_at.clone(), self.client_address.clone());
        let trial = if self.inbound {
            mapping.try_inbound(SampleRecord {
                topic,
                key: self.key.clone(),
                payload,
                headers: properties,
                received_at,
            })
        } else {
            let (client_id, username) = (self.client_id.clone(), self.username.clone());
            mapping.try_outbound(SampleMessage {
                topic,
                client_id,
                username,
                payload,
                properties,
                received_at,
                client_address,
            })
        };
        let hint = if bridge.out.is_empty() && !self.inbound {
            "; use --in for inbound routes"
        } else if bridge.has_steps() {
            ", or when and each give no result"
        } else {
            ""
        };
        let trial = trial.map_err(|error| {
            let flag = match error {
                SampleError::Topic(_) => "--topic",
                SampleError::ReceivedAt => "--received-at",
                SampleError::ClientAddress => "--client-address",
            };
            anyhow::Error::new(error).context(format!("{flag} is invalid"))
        })?;
        trial.with_context(|| format!("no route matches the topic{hint}"))
    }

    fn print_route(&self, bridge: &Bridge, index: usize, output: &mut impl Write) -> std::io::Result<()> {
        let (list, source, is_paused) = if self.inbound {
            let route = &bridge.inbound[index];
            ("in", route.filter.as_ref().unwrap_or(&self.topic), route.paused)
        } else {
            ("out", &bridge.out[index].filter, bridge.out[index].paused)
        };
        writeln!(output, "route: {list}[{index}] ({})", source.escape_debug())?;
        if is_paused {
            writeln!(output, "paused: true (the result applies after the route is resumed)")?;
        }
        Ok(())
    }
}

fn print_outcome(outcome: &Outcome, mapping: &Mapping, output: &mut impl Write) -> std::io::Result<()> {
    writeln!(
        output,
        "{}: {}",
        if let Outcome::Request(_) = outcome { "url" } else { "topic" },
        outcome.topic(mapping)
    )?;
    let label = match outcome {
        Outcome::Request(_) => "header",
        Outcome::Record(record) => {
            let key = record.key.as_deref().map_or("none".to_owned(), |key| format!("{key:?}"));
            writeln!(output, "key: {key}")?;
            "header"
        }
        Outcome::Message(message) => {
            writeln!(output, "qos: {}\nretain: {}", message.qos as u8, message.retain)?;
            let properties = message.properties.clone().unwrap_or_default();
            let optional = [
                ("expiry", properties.message_expiry_secs.map(|secs| format!("{secs}s"))),
                ("content type", properties.content_type.map(|text| text.to_string())),
                ("response topic", properties.response_topic.map(|text| text.to_string())),
                ("correlation data", properties.correlation_data.map(|data| data.escape_ascii().to_string())),
            ];
            for (name, value) in optional {
                value.map_or(Ok(()), |value| writeln!(output, "{name}: {value}"))?;
            }
            "property"
        }
    };
    outcome.headers().iter().try_for_each(|(name, value)| writeln!(output, "{label}: {name:?} = {value:?}"))
}

/// Warns about each direct bridge that writes to a Kafka cluster other than the broker's own.
pub fn recommend_buffers(config: &Config) {
    let own = config.kafka.as_ref();
    let is_external = |kafka: Kafka| own.is_none_or(|own| own.bootstrap_servers != kafka.bootstrap_servers);
    for bridge in &config.bridges {
        if bridge.buffer.is_none()
            && !bridge.out.is_empty()
            && bridge.connection(own).is_some_and(is_external)
        {
            tracing::warn!(
                "bridges[{}] has no buffer, so its publishers wait while the target Kafka cluster is \
                 unavailable; consider adding `buffer: {{}}`",
                bridge.name
            );
        }
    }
}

/// Warns about route settings that are valid but probably unintended.
pub fn warn_about_routes(config: &Config) {
    for Bridge { name, out, inbound, .. } in &config.bridges {
        let check_filter = |list: &str, index: usize, filter: &str| {
            if filter.contains('*') {
                tracing::warn!("bridges[{name}].{list}[{index}].filter: * is not a wildcard; use + or #");
            }
        };
        let check_schemas = |list: &str, index: usize, RouteSteps { decode, encode, .. }: RouteSteps<'_>| {
            for (key, step) in [("decode", decode.map(PayloadSchema::from).as_ref()), ("encode", encode)] {
                if let Some(message) = step.and_then(default_message) {
                    tracing::warn!(
                        "bridges[{name}].{list}[{index}].{key} uses {message}, the first of several Protobuf \
                         messages; set message to choose one"
                    );
                }
            }
        };
        for (index, route) in out.iter().enumerate() {
            check_schemas("out", index, route.into());
            check_filter("out", index, &route.filter);
            if route.filter.starts_with("$events/") && !config.client_events {
                tracing::warn!(
                    "bridges[{name}].out[{index}].filter: client events require clientEvents: true"
                );
            }
            if route.key.as_ref().is_some_and(|key| key != "none" && !key.contains("${")) {
                tracing::warn!(
                    "bridges[{name}].out[{index}].key has no placeholder, so all records use one partition"
                );
            }
        }
        for (index, route) in inbound.iter().enumerate() {
            check_schemas("in", index, route.into());
            check_filter("in", index, route.filter.as_deref().unwrap_or_default());
        }
    }
}

/// Checks that `streamsFile` defines every buffer, for `check-config`. A broker starts without the entry, because the
/// file can be updated after the config.
///
/// # Errors
///
/// The first buffer that is missing or conflicts with its entry.
pub fn check_buffers(config: &Config) -> anyhow::Result<()> {
    let Some(path) = &config.streams_file else { return Ok(()) };
    let catalog = parse_catalog(&read_text(path)?).map_err(anyhow::Error::msg)?;
    for bridge in &config.bridges {
        bridge.check_against(&catalog)?;
        if let Some(buffer) = bridge.buffer_stream().filter(|buffer| catalog.get(&buffer.name).is_none()) {
            bail!(
                "bridges[{}]: streamsFile does not define the buffer {}; add it to {} (see docs/bridges/kafka.md#buffers)",
                bridge.name,
                buffer.name,
                path.display()
            );
        }
    }
    Ok(())
}

/// Checks the client properties and credential files of all bridges, for `check-config`. A broker starts despite these
/// errors and reports them in its status, because the operator cannot detect them.
///
/// # Errors
///
/// The first invalid property or unusable file.
pub fn check_clients(config: &Config) -> anyhow::Result<()> {
    for bridge in &config.bridges {
        if let Some(mqtt) = &bridge.mqtt {
            check_mqtt_files(mqtt).map_err(|reason| anyhow!("bridges[{}]: {reason}", bridge.name))?;
        }
        check_http_files(bridge).map_err(|reason| anyhow!("bridges[{}]: {reason}", bridge.name))?;
        #[cfg(feature = "kafka")]
        kafka::check_client(config, bridge)?;
    }
    Ok(())
}

fn parse_property(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}
