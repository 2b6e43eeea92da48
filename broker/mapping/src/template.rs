//! Templates with placeholders such as `${clientid}`. A value is inserted as text and never expanded again.

use crate::record::Source;
use serde_json::Value;
use std::borrow::Cow;
use tidemill_core::topic::{TopicFilter, levels};

const RESULT_BYTES_MAX: usize = 65_536;

/// Why a message cannot be mapped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unmappable {
    #[error("the publisher has no authenticated username")]
    NoUsername,
    #[error("the MQTT topic has no level {0}")]
    NoLevel(usize),
    #[error("the message has no user property {0:?}")]
    NoProperty(String),
    #[error("the payload is not JSON of at most 1 MiB")]
    NotJson,
    #[error("the payload has no string or number at {0:?}")]
    NoField(String),
    #[error("the result of a template exceeds 64 KiB")]
    TooLong,
    #[error("the Kafka topic {0:?} is not listed in allowed")]
    NotAllowed(String),
}

#[derive(Debug)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(String),
    ClientId,
    Username,
    Topic,
    /// Counted from 1.
    Level(usize),
    /// The MQTT topic after this number of levels.
    Rest(usize),
    Property(String),
    /// A path with dots.
    Field(String),
}

impl Template {
    /// Parses a template of the route with `filter`. The error names the cause.
    pub(crate) fn parse(mut text: &str, filter: &TopicFilter) -> Result<Self, String> {
        let (mut parts, mut literal) = (Vec::new(), String::new());
        while let Some((before, after)) = text.split_once('$') {
            literal.push_str(before);
            let Some(inside) = after.strip_prefix('{') else {
                literal.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            let (name, rest) = inside.split_once('}').ok_or("a placeholder has no closing }")?;
            parts.extend([Part::Text(std::mem::take(&mut literal)), Part::parse(name, filter.as_str())?]);
            text = rest;
        }
        parts.push(Part::Text(literal + text));
        parts.retain(|part| !matches!(part, Part::Text(text) if text.is_empty()));
        Ok(Self(parts))
    }

    pub(crate) fn depends_only_on_topic(&self) -> bool {
        self.0.iter().all(|part| matches!(part, Part::Text(_) | Part::Topic | Part::Level(_) | Part::Rest(_)))
    }

    pub(crate) fn render<'a>(&'a self, source: &'a Source<'_>) -> Result<Cow<'a, str>, Unmappable> {
        let mut result = Cow::Borrowed("");
        for part in &self.0 {
            let value = part.value(source)?;
            if result.len() + value.len() > RESULT_BYTES_MAX {
                return Err(Unmappable::TooLong);
            }
            if matches!(part, Part::Rest(_)) && value.is_empty() && result.ends_with('/') {
                result.to_mut().pop();
            }
            result += value;
        }
        Ok(result)
    }
}

impl Part {
    fn parse(name: &str, filter: &str) -> Result<Self, String> {
        let is_open_ended = filter.ends_with('#');
        if let Some(number) = name.strip_prefix("level:") {
            let last = if is_open_ended { 128 } else { levels(filter) };
            let level = number.parse().ok().filter(|level| (1..=last).contains(level));
            return level
                .map(Self::Level)
                .ok_or_else(|| format!("${{level:N}} needs a level from 1 to {last}"));
        }
        if let Some(property) = name.strip_prefix("property:").filter(|property| !property.is_empty()) {
            return Ok(Self::Property(property.to_owned()));
        }
        if let Some(path) = name.strip_prefix("payload.").filter(|path| !path.split('.').any(str::is_empty)) {
            return Ok(Self::Field(path.to_owned()));
        }
        match name {
            "clientid" => Ok(Self::ClientId),
            "username" => Ok(Self::Username),
            "topic" => Ok(Self::Topic),
            "rest" if is_open_ended => Ok(Self::Rest(levels(filter) - 1)),
            "rest" => Err("${rest} needs a filter that ends with #".to_owned()),
            _ => Err(format!(
                "unknown placeholder {name:?}; expected clientid, username, topic, level:N, rest, \
                 property:NAME or payload.FIELD"
            )),
        }
    }

    fn value<'a>(&'a self, source: &'a Source<'_>) -> Result<Cow<'a, str>, Unmappable> {
        let (message, topic) = (source.message, source.message.topic.as_str());
        Ok(Cow::Borrowed(match self {
            Self::Text(text) => text,
            Self::ClientId => &message.publisher,
            Self::Username => source.username.ok_or(Unmappable::NoUsername)?,
            Self::Topic => topic,
            Self::Level(level) => topic.split('/').nth(level - 1).ok_or(Unmappable::NoLevel(*level))?,
            Self::Rest(skipped) => topic.splitn(skipped + 1, '/').nth(*skipped).unwrap_or_default(),
            Self::Property(wanted) => {
                let mut properties = message.properties.iter().flat_map(|all| &all.user_properties);
                let found = properties.find(|(name, _)| name == wanted);
                &found.ok_or_else(|| Unmappable::NoProperty(wanted.clone()))?.1
            }
            Self::Field(path) => {
                let document = source.json().ok_or(Unmappable::NotJson)?;
                let child = |parent: &'a Value, name: &str| {
                    parent.get(name).or_else(|| parent.get(name.parse::<usize>().ok()?))
                };
                match path.split('.').try_fold(document, child) {
                    Some(Value::String(text)) => text,
                    Some(Value::Number(number)) => return Ok(number.to_string().into()),
                    Some(_) | None => return Err(Unmappable::NoField(path.clone())),
                }
            }
        }))
    }
}
