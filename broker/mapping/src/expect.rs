//! Runs the `expect` cases of a bridge.

use crate::{KafkaRecord, Mapping, MappingError, Source};
use bytestring::ByteString;
use std::sync::Arc;
use tidemill_contract::bridges::{Bridge, Expectation, ExpectedResult, SampleMessage};
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS};
use tidemill_core::topic::{TopicError, TopicName};

/// The message of an `expect` case or of `check-bridge`.
#[derive(Debug)]
pub struct Sample {
    pub message: Arc<Message>,
    username: Option<ByteString>,
}

impl Sample {
    /// # Errors
    ///
    /// [`TopicError`] if the topic is not a valid MQTT topic name.
    pub fn new(sample: SampleMessage) -> Result<Self, TopicError> {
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

    #[must_use]
    pub fn source(&self) -> Source<'_> {
        Source::new(&self.message, self.username.as_ref(), None)
    }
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

fn run_case(Expectation { out, gives }: &Expectation, mapping: &Mapping) -> Result<(), String> {
    let expected = match (&gives.topic, gives.dead_letter, gives.no_route) {
        (Some(topic), false, false) => format!("a record in {topic:?}"),
        (None, ..) if gives.key.is_some() || !gives.headers.is_empty() => {
            return Err("gives.key and gives.headers require gives.topic".to_owned());
        }
        (None, true, false) => "a dead letter".to_owned(),
        (None, false, true) => "no route".to_owned(),
        _ => return Err("gives must have exactly one of topic, deadLetter and noRoute".to_owned()),
    };
    let sample = Sample::new(out.clone()).map_err(|error| format!("out.topic is invalid: {error}"))?;
    let actual = match mapping.route(&sample.message.topic).map(|route| route.map(&sample.source())) {
        None if gives.no_route => return Ok(()),
        Some(Err(_)) if gives.dead_letter => return Ok(()),
        Some(Ok(record)) if gives.topic.as_ref() == mapping.topics().get(record.topic) => {
            return compare(gives, &record);
        }
        None => "no route matches".to_owned(),
        Some(Err(cause)) => cause.to_string(),
        Some(Ok(record)) => format!("the result is a record in {:?}", mapping.topics()[record.topic]),
    };
    Err(format!("expected {expected}, but {actual}"))
}

fn compare(expected: &ExpectedResult, record: &KafkaRecord) -> Result<(), String> {
    let same = |subject: &str, expected: &str, actual: Option<&str>| match actual {
        Some(actual) if actual == expected => Ok(()),
        Some(actual) => Err(format!("expected {subject} to be {expected:?}, but it is {actual:?}")),
        None => Err(format!("expected {subject} to be {expected:?}, but it is absent")),
    };
    if let Some(key) = &expected.key {
        same("the key", key, record.key.as_deref())?;
    }
    expected.headers.iter().try_for_each(|(wanted, expected)| {
        let mut actual = None;
        record.for_each_header(|name, value| {
            if name == wanted {
                actual = Some(String::from_utf8_lossy(value).into_owned());
            }
        });
        same(&format!("the header {wanted:?}"), expected, actual.as_deref())
    })
}
