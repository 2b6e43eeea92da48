//! The compiled routes of a bridge.

use crate::record::{KafkaRecord, Source};
use crate::template::{Input, Template, Unmappable, quote};
use crate::tenancy::LocalSide;
use crate::{MqttRoute, RecordRoute, hops};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::bridges::{Bridge, CLIENT_ID_PREFIX, OutRoute};
use tidemill_core::filter::covers;
use tidemill_core::message::Message;
use tidemill_core::topic::{TopicFilter, TopicName};

/// A template is invalid, or an `expect` case fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("bridges[{bridge}].{key}: {reason}")]
pub struct MappingError {
    pub(crate) bridge: String,
    pub(crate) key: String,
    pub(crate) reason: String,
}

/// The config key of a route.
#[derive(Clone, Copy)]
pub(crate) struct RouteKey<'a> {
    pub(crate) bridge: &'a Bridge,
    pub(crate) list: &'static str,
    pub(crate) index: usize,
}

impl<'a> RouteKey<'a> {
    pub(crate) fn error(self, key: &str, reason: impl ToString) -> MappingError {
        let Self { bridge, list, index } = self;
        MappingError {
            bridge: bridge.name.clone(),
            key: format!("{list}[{index}].{key}"),
            reason: reason.to_string(),
        }
    }

    /// Parses the filter of this route. `filter_at` returns the filters of its list.
    pub(crate) fn filter(self, filter_at: impl Fn(usize) -> &'a str) -> Result<TopicFilter, MappingError> {
        if (0..self.index).any(|earlier| filter_at(earlier) == filter_at(self.index)) {
            let reason = "an earlier route has the same filter; use a second bridge to write a second copy";
            return Err(self.error("filter", reason));
        }
        let filter =
            TopicFilter::parse(filter_at(self.index)).map_err(|cause| self.error("filter", cause))?;
        if let Some(wider) = (0..self.index).map(filter_at).find(|wider| covers(wider, filter.as_str())) {
            let reason = format!("the earlier filter {wider:?} matches all its topics; put this route first");
            return Err(self.error("filter", reason));
        }
        Ok(filter)
    }
}

/// The routes of one bridge. The lists for the other kind of target are empty.
#[derive(Debug, Default)]
pub struct Mapping {
    pub from_kafka: Vec<RecordRoute>,
    pub to_mqtt: Vec<MqttRoute>,
    pub from_mqtt: Vec<MqttRoute>,
    routes: Vec<Route>,
    topics: Vec<String>,
    pub(crate) local: LocalSide,
}

/// One entry of `out` of a Kafka bridge.
#[derive(Debug)]
pub struct Route {
    /// Its index in `out`.
    pub index: usize,
    pub filter: TopicFilter,
    pub is_paused: bool,
    topic: Template,
    /// Each topic with its index in [`Mapping::topics`].
    allowed: BTreeMap<String, usize>,
    key: Key,
    headers: Vec<(ByteString, Template)>,
    tombstones: bool,
    local: LocalSide,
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
        let (out, inbound, topics) = (0..bridge.out.len(), 0..bridge.inbound.len(), bridge.topics());
        if bridge.mqtt.is_some() {
            return Ok(Self {
                to_mqtt: out.map(|index| MqttRoute::outbound(bridge, index)).collect::<Result<_, _>>()?,
                from_mqtt: inbound
                    .map(|index| MqttRoute::inbound(bridge, index))
                    .collect::<Result<_, _>>()?,
                local: LocalSide::of(bridge),
                ..Self::default()
            });
        }
        Ok(Self {
            routes: out.map(|index| Route::compile(bridge, index, &topics)).collect::<Result<_, _>>()?,
            from_kafka: inbound.map(|index| RecordRoute::compile(bridge, index)).collect::<Result<_, _>>()?,
            topics,
            local: LocalSide::of(bridge),
            ..Self::default()
        })
    }

    /// All Kafka topics, sorted.
    #[must_use]
    pub fn topics(&self) -> &[String] {
        &self.topics
    }

    /// The filters of the outbound routes in their order, each with whether it is paused. They are distinct.
    pub fn filters(&self) -> impl Iterator<Item = (&TopicFilter, bool)> {
        let to_kafka = self.routes.iter().map(|route| (&route.filter, route.is_paused));
        to_kafka.chain(self.to_mqtt.iter().map(|route| (&route.filter, route.is_paused)))
    }

    /// The first route to Kafka that matches `topic`.
    #[must_use]
    pub fn route(&self, topic: &TopicName) -> Option<&Route> {
        self.routes.iter().find(|route| route.filter.matches(topic))
    }
}

impl Route {
    fn compile(bridge: &Bridge, index: usize, topics: &[String]) -> Result<Self, MappingError> {
        let route @ OutRoute { topic, key, headers, tombstones, paused, .. } = &bridge.out[index];
        let route_key = RouteKey { bridge, list: "out", index };
        let error = |key: &str, reason: String| route_key.error(key, reason);
        let filter = route_key.filter(|index| &bridge.out[index].filter)?;
        let parse = |key: &str, text: &str| {
            Template::parse(text, Input::Local(&filter)).map_err(|reason| error(key, reason))
        };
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
                Some(text) => {
                    if let Some(intended) = intended_key(text, &filter) {
                        let reason = format!("{text:?} gives every record the same key; write {intended:?}");
                        return Err(error("key", reason));
                    }
                    Key::Template(parse("key", text)?)
                }
            },
            headers: headers.iter().map(header).collect::<Result<_, _>>()?,
            tombstones: *tombstones,
            is_paused: *paused,
            filter: LocalSide::of(bridge).filter(route_key, &filter)?,
            local: LocalSide::of(bridge),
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
        self.local.read(&Source::new(&empty, None, None), |source| self.select(source)) == Ok(to)
    }

    fn select(&self, source: &Source<'_>) -> Result<usize, Unmappable> {
        let name = self.topic.render(source)?;
        let rejected = || Unmappable::NotAllowed(quote(&name));
        self.allowed.get(&*name).copied().ok_or_else(rejected)
    }

    /// # Errors
    ///
    /// [`Unmappable`] if the message must become a dead letter.
    pub fn map(&self, source: &Source<'_>) -> Result<KafkaRecord, Unmappable> {
        self.local.read(source, |source| self.build_record(source))
    }

    fn build_record(&self, source: &Source<'_>) -> Result<KafkaRecord, Unmappable> {
        let message = source.message;
        let headers =
            self.headers.iter().map(|(name, value)| Ok((name.clone(), value.render(source)?.into_owned())));
        // Only a message that came through a bridge can be part of a loop.
        let hops = Some(hops::next(message)?)
            .filter(|hops| *hops > 1 || message.publisher.starts_with(CLIENT_ID_PREFIX));
        let headers = headers.chain(hops.map(|hops| Ok((hops::HOPS.into(), hops.to_string()))));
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

/// The correct spelling, if the key `text` is a misspelling of a placeholder or of `none`.
fn intended_key(text: &str, filter: &TopicFilter) -> Option<String> {
    if text.contains("${") {
        return None;
    }
    let name = text.trim_matches(['$', '{', '}', '(', ')', ' ']);
    if name.eq_ignore_ascii_case("none") {
        return Some("none".to_owned());
    }
    let normalized = name.to_ascii_lowercase().replace(['_', '-'], "");
    let templates = [name, &normalized].map(|name| format!("${{{name}}}"));
    templates.into_iter().find(|template| Template::parse(template, Input::Local(filter)).is_ok())
}
