//! The compiled routes of a bridge.

use crate::record::{KafkaRecord, Source};
use crate::template::{Template, Unmappable};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::bridges::{Bridge, OutRoute};
use tidemill_core::message::Message;
use tidemill_core::topic::{TopicFilter, TopicName};

/// An error quotes at most this many bytes of a topic that a client chose.
const QUOTED_BYTES_MAX: usize = 256;

/// A template is invalid, or an `expect` case fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("bridges[{bridge}].{key}: {reason}")]
pub struct MappingError {
    pub(crate) bridge: String,
    pub(crate) key: String,
    pub(crate) reason: String,
}

/// The routes of one bridge.
#[derive(Debug)]
pub struct Mapping {
    routes: Vec<Route>,
    topics: Vec<String>,
}

/// One entry of `out`.
#[derive(Debug)]
pub struct Route {
    /// Its index in `out`.
    pub index: usize,
    pub filter: TopicFilter,
    topic: Template,
    /// Each topic with its index in [`Mapping::topics`].
    allowed: BTreeMap<String, usize>,
    key: Key,
    headers: Vec<(ByteString, Template)>,
    tombstones: bool,
}

#[derive(Debug)]
enum Key {
    ClientId,
    None,
    Template(Template),
}

impl Mapping {
    /// # Errors
    ///
    /// The first invalid filter or template.
    pub fn compile(bridge: &Bridge) -> Result<Self, MappingError> {
        let topics = bridge.topics();
        let routes = (0..bridge.out.len()).map(|index| Route::compile(bridge, index, &topics));
        Ok(Self { routes: routes.collect::<Result<_, _>>()?, topics })
    }

    /// All Kafka topics, sorted.
    #[must_use]
    pub fn topics(&self) -> &[String] {
        &self.topics
    }

    /// The filters of all routes. They are distinct.
    #[must_use]
    pub fn filters(&self) -> Vec<TopicFilter> {
        self.routes.iter().map(|route| route.filter.clone()).collect()
    }

    /// The first route that matches `topic`.
    #[must_use]
    pub fn route(&self, topic: &TopicName) -> Option<&Route> {
        self.routes.iter().find(|route| route.filter.matches(topic))
    }
}

impl Route {
    fn compile(bridge: &Bridge, index: usize, topics: &[String]) -> Result<Self, MappingError> {
        let route @ OutRoute { filter, topic, key, headers, tombstones, .. } = &bridge.out[index];
        let error = |key: &str, reason| MappingError {
            bridge: bridge.name.clone(),
            key: format!("out[{index}].{key}"),
            reason,
        };
        if bridge.out[..index].iter().any(|earlier| earlier.filter == *filter) {
            let reason = "an earlier route has the same filter; use a second bridge to write a second copy";
            return Err(error("filter", reason.to_owned()));
        }
        let filter = TopicFilter::parse(filter).map_err(|cause| error("filter", cause.to_string()))?;
        let parse =
            |key: &str, text: &str| Template::parse(text, &filter).map_err(|reason| error(key, reason));
        let header = |(name, text): (&String, &String)| {
            Ok((name.as_str().into(), parse(&format!("headers.{name}"), text)?))
        };
        Ok(Self {
            index,
            topic: parse("topic", topic)?,
            allowed: topics
                .iter()
                .cloned()
                .zip(0..)
                .filter(|(name, _)| route.topics().contains(name))
                .collect(),
            key: match key.as_deref() {
                None => Key::ClientId,
                Some("none") => Key::None,
                Some("") => {
                    return Err(error(
                        "key",
                        "must not be empty; use none for records without a key".to_owned(),
                    ));
                }
                Some(text) => Key::Template(parse("key", text)?),
            },
            headers: headers.iter().map(header).collect::<Result<_, _>>()?,
            tombstones: *tombstones,
            filter,
        })
    }

    /// The topics that this route can write, as indexes into [`Mapping::topics`].
    pub fn topics(&self) -> impl Iterator<Item = usize> {
        self.allowed.values().copied()
    }

    /// Whether a message on the MQTT topic `from` can be mapped to the Kafka topic with the index `to`.
    #[must_use]
    pub fn may_select(&self, from: &TopicName, to: usize) -> bool {
        if !self.topic.depends_only_on_topic() {
            return self.topics().any(|topic| topic == to);
        }
        let empty = Arc::new(Message::clearing(from.clone(), 0));
        self.select(&Source::new(&empty, None, None)) == Ok(to)
    }

    fn select(&self, source: &Source<'_>) -> Result<usize, Unmappable> {
        let name = self.topic.render(source)?;
        let rejected =
            || Unmappable::NotAllowed(name[..name.floor_char_boundary(QUOTED_BYTES_MAX)].to_owned());
        self.allowed.get(&*name).copied().ok_or_else(rejected)
    }

    /// # Errors
    ///
    /// [`Unmappable`] if the message must become a dead letter.
    pub fn map(&self, source: &Source<'_>) -> Result<KafkaRecord, Unmappable> {
        let message = source.message;
        let headers =
            self.headers.iter().map(|(name, value)| Ok((name.clone(), value.render(source)?.into_owned())));
        Ok(KafkaRecord {
            topic: self.select(source)?,
            key: match &self.key {
                Key::ClientId => Some(message.publisher.clone()),
                Key::None => None,
                Key::Template(template) => Some(template.render(source)?.into_owned().into()),
            },
            route_headers: headers.collect::<Result<_, _>>()?,
            is_tombstone: self.tombstones && message.retain && message.payload.is_empty(),
            username: source.username.cloned(),
            unique_id: source.unique_id,
            message: Arc::clone(message),
        })
    }
}
