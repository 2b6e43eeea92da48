//! Runs the `expect` cases of a bridge.

use crate::{InboundRecord, KafkaRecord, Mapped, Mapping, MappingError, MqttRoute, Source, Unmappable};
use bytestring::ByteString;
use std::sync::Arc;
use tidemill_contract::bridges::{Bridge, Expectation, ExpectedResult, SampleMessage, SampleRecord};
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS};
use tidemill_core::topic::{TopicError, TopicName};

/// The message of an `expect` case or of `check-bridge`.
#[derive(Debug)]
struct Sample {
    message: Arc<Message>,
    username: Option<ByteString>,
}

impl Sample {
    fn new(sample: SampleMessage) -> Result<Self, TopicError> {
        let SampleMessage { topic, client_id, username, payload, properties } = sample;
        let user_properties =
            properties.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let message = Message {
            topic: TopicName::parse(topic)?,
            payload: payload.into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: Some(Box::new(PublishProperties { user_properties, ..PublishProperties::default() })),
            publisher: client_id.as_deref().unwrap_or("client").into(),
            publish_time_ms: 0,
            skips_group_queues: false,
        };
        Ok(Self { message: Arc::new(message), username: username.map(Into::into) })
    }

    fn source(&self) -> Source<'_> {
        Source::new(&self.message, self.username.as_ref(), None)
    }
}

/// The route that a sample matches, and its result.
#[derive(Debug)]
pub struct Trial {
    /// The index in `out` or `in`.
    pub route: usize,
    pub outcome: Result<Outcome, Unmappable>,
}

/// The result of a route.
#[derive(Debug)]
pub enum Outcome {
    Record(KafkaRecord),
    Message(Arc<Message>),
}

impl Outcome {
    #[must_use]
    pub fn topic<'a>(&'a self, mapping: &'a Mapping) -> &'a str {
        match self {
            Self::Record(record) => &mapping.topics()[record.topic],
            Self::Message(message) => {
                let topic = message.topic.as_str();
                mapping.local.0.as_ref().and_then(|tenant| tenant.strip(topic)).unwrap_or(topic)
            }
        }
    }

    /// The headers or the user properties.
    #[must_use]
    pub fn headers(&self) -> Vec<(String, String)> {
        let mut headers = Vec::new();
        let mut add =
            |name: &str, value: &[u8]| headers.push((name.into(), String::from_utf8_lossy(value).into()));
        match self {
            Self::Record(record) => record.for_each_header(add),
            Self::Message(message) => {
                let properties = message.properties.iter().flat_map(|all| &all.user_properties);
                properties.for_each(|(name, value)| add(name, value.as_bytes()));
            }
        }
        headers
    }
}

impl Mapping {
    /// Maps an outbound sample as if no route were paused. `None` if no route matches.
    ///
    /// # Errors
    ///
    /// [`TopicError`] if the topic is not a valid MQTT topic name.
    pub fn try_outbound(&self, sample: SampleMessage) -> Result<Option<Trial>, TopicError> {
        let topic =
            self.local.0.as_ref().map_or_else(|| sample.topic.clone(), |tenant| tenant.text(&sample.topic));
        let sample = Sample::new(SampleMessage { topic, ..sample })?;
        let Some(route) = self.route(&sample.message.topic) else {
            return Ok(try_mqtt(&self.to_mqtt, &sample));
        };
        Ok(Some(Trial { route: route.index, outcome: route.map(&sample.source()).map(Outcome::Record) }))
    }

    /// As [`Self::try_outbound`], for an inbound sample.
    ///
    /// # Errors
    ///
    /// [`TopicError`] if the topic is not a valid MQTT topic name.
    pub fn try_inbound(&self, sample: SampleRecord) -> Result<Option<Trial>, TopicError> {
        let SampleRecord { topic, key, payload, headers } = sample;
        let Some(route) = self.from_kafka.iter().find(|route| route.from() == topic) else {
            let sample = Sample::new(SampleMessage {
                topic,
                payload,
                properties: headers,
                ..SampleMessage::default()
            })?;
            return Ok(try_mqtt(&self.from_mqtt, &sample));
        };
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let (key, value) = (key.as_deref().map(str::as_bytes), Some(payload.as_bytes()));
        let outcome = match route.map(&InboundRecord { key, value, headers: &headers, timestamp_ms: None }, 0)
        {
            Mapped::Publish(message) => Ok(Outcome::Message(message)),
            Mapped::DeadLetter(_, cause) => Err(cause),
            Mapped::Tombstone | Mapped::Expired => return Ok(None),
        };
        Ok(Some(Trial { route: route.index, outcome }))
    }
}

fn try_mqtt(routes: &[MqttRoute], sample: &Sample) -> Option<Trial> {
    let route = routes.iter().find(|route| route.filter.matches(&sample.message.topic))?;
    Some(Trial {
        route: route.index,
        outcome: route.map(&sample.source()).map(Arc::new).map(Outcome::Message),
    })
}

pub(crate) fn run(bridge: &Bridge, mapping: &Mapping) -> Result<(), MappingError> {
    bridge.expect.iter().enumerate().try_for_each(|(index, case)| {
        run_case(case, mapping).map_err(|reason| MappingError {
            bridge: bridge.name.clone(),
            key: format!("expect[{index}]"),
            reason,
        })
    })
}

fn run_case(Expectation { out, inbound, gives }: &Expectation, mapping: &Mapping) -> Result<(), String> {
    let expected = match (&gives.topic, gives.dead_letter, gives.no_route) {
        (Some(topic), false, false) => format!("the topic {topic:?}"),
        (None, ..) if gives.key.is_some() || !gives.headers.is_empty() => {
            return Err("gives.key and gives.headers require gives.topic".to_owned());
        }
        (None, true, false) => "a dead letter".to_owned(),
        (None, false, true) => "no route".to_owned(),
        _ => return Err("gives must have exactly one of topic, deadLetter and noRoute".to_owned()),
    };
    let trial = match (out.clone(), inbound.clone()) {
        (Some(out), None) => {
            mapping.try_outbound(out).map_err(|error| format!("out.topic is invalid: {error}"))?
        }
        (None, Some(inbound)) => {
            mapping.try_inbound(inbound).map_err(|error| format!("in.topic is invalid: {error}"))?
        }
        _ => return Err("set exactly one of out and in".to_owned()),
    };
    let actual = match trial.map(|trial| trial.outcome) {
        None if gives.no_route => return Ok(()),
        Some(Err(_)) if gives.dead_letter => return Ok(()),
        Some(Ok(outcome)) if gives.topic.as_deref() == Some(outcome.topic(mapping)) => {
            return compare(gives, &outcome);
        }
        None => "no route matches".to_owned(),
        Some(Err(cause)) => cause.to_string(),
        Some(Ok(outcome)) => format!("the result is the topic {:?}", outcome.topic(mapping)),
    };
    Err(format!("expected {expected}, but {actual}"))
}

fn compare(expected: &ExpectedResult, outcome: &Outcome) -> Result<(), String> {
    let same = |subject: &str, expected: &str, actual: Option<&str>| match actual {
        Some(actual) if actual == expected => Ok(()),
        Some(actual) => Err(format!("expected {subject} to be {expected:?}, but it is {actual:?}")),
        None => Err(format!("expected {subject} to be {expected:?}, but it is absent")),
    };
    if let Some(key) = &expected.key {
        same(
            "the key",
            key,
            if let Outcome::Record(record) = outcome { record.key.as_deref() } else { None },
        )?;
    }
    expected.headers.iter().try_for_each(|(wanted, expected)| {
        let actual = outcome.headers().into_iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value);
        same(&format!("the header {wanted:?}"), expected, actual.as_deref())
    })
}
