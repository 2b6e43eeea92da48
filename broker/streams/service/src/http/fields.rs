//! Request fields that several operations share.

use super::Failure;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use tidemill_core::topic::TopicFilter;

/// Fields that clients put into the URL by mistake. Other query parameters may be meant for a proxy or a cache.
const BODY_FIELDS: [&str; 10] = [
    "before",
    "consumer",
    "deliveries",
    "filter",
    "idempotencyKey",
    "last",
    "max",
    "topic",
    "visibilityTimeout",
    "wait",
];

pub(super) fn check_query(query: &str) -> Result<(), Failure> {
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    names.find(|name| BODY_FIELDS.contains(name)).map_or(Ok(()), |name| {
        Err(Failure::invalid(format!("{name} is not a query parameter; send it in the JSON body")))
    })
}

pub(super) fn filter(text: Option<String>) -> Result<Option<TopicFilter>, Failure> {
    text.map(TopicFilter::parse).transpose().map_err(|error| Failure::invalid(error).within("filter"))
}

/// Reads a number of messages.
pub(super) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<usize>, D::Error> {
    Option::deserialize(deserializer)
        .map_err(|_| Error::custom("expected a whole number without quotes, such as 10"))
}

/// Reads a position in a stream. A Unix time may be a JSON number.
///
/// # Errors
///
/// The value is neither a string nor a number.
pub fn position<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a Unix time")]
    enum Position {
        Text(String),
        UnixTime(serde_json::Number),
    }
    Ok(Option::deserialize(deserializer)?.map(|position| match position {
        Position::Text(text) => text,
        Position::UnixTime(number) => number.to_string(),
    }))
}
