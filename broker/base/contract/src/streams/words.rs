//! The values of `key` and `deliveries`.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::num::{NonZeroU8, NonZeroU16};

/// The ordering key, which determines the partition of a message and its delivery order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub enum StreamKey {
    /// `topic`.
    Topic,
    /// `clientId`: the publisher.
    ClientId,
    /// `level:2`: one level of the topic, counted from 1.
    Level(NonZeroU8),
    /// `none`: no message waits for another.
    None,
}

impl TryFrom<String> for StreamKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.as_str() {
            "topic" => Ok(Self::Topic),
            "clientId" => Ok(Self::ClientId),
            "none" => Ok(Self::None),
            other => other
                .strip_prefix("level:")
                .and_then(|level| level.parse().ok())
                .map(Self::Level)
                .ok_or("expected topic, clientId, none, or a topic level such as level:2"),
        }
    }
}

impl From<StreamKey> for String {
    fn from(key: StreamKey) -> Self {
        match key {
            StreamKey::Topic => "topic".into(),
            StreamKey::ClientId => "clientId".into(),
            StreamKey::Level(level) => format!("level:{level}"),
            StreamKey::None => "none".into(),
        }
    }
}

/// A delivery guarantee: the maximum number of deliveries to a consumer, or `untilAcked`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema)]
#[schemars(schema_with = "deliveries_schema")]
pub enum Deliveries {
    /// A number: at most so often.
    Times(NonZeroU16),
    /// `untilAcked`.
    UntilAcked,
}

const UNTIL_ACKED: &str = "untilAcked";

fn deliveries_schema(generator: &mut SchemaGenerator) -> Schema {
    let times = generator.subschema_for::<NonZeroU16>();
    json_schema!({"oneOf": [times, {"type": "string", "const": UNTIL_ACKED}]})
}

impl Serialize for Deliveries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Times(times) => times.serialize(serializer),
            Self::UntilAcked => serializer.serialize_str(UNTIL_ACKED),
        }
    }
}

impl<'de> Deserialize<'de> for Deliveries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NumberOrWord)
    }
}

struct NumberOrWord;

impl Visitor<'_> for NumberOrWord {
    type Value = Deliveries;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("1 to 65535 or untilAcked")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Deliveries, E> {
        if text == UNTIL_ACKED {
            return Ok(Deliveries::UntilAcked);
        }
        text.parse().map(Deliveries::Times).map_err(|_| E::invalid_value(Unexpected::Other(text), &self))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Deliveries, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Deliveries, E> {
        self.visit_str(&number.to_string())
    }
}
