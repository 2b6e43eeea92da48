//! Parses the filters of stream subscriptions, and adds the stream properties to their deliveries.

use crate::message::Message;
use crate::stream::receipt::Receipt;
use crate::stream::timestamp::Timestamp;
use crate::topic::{SubscriptionTarget, TopicFilter};
use bytestring::ByteString;

/// With the name of a stream, what clients subscribe to and rules are about.
pub const STREAM_PREFIX: &str = "$stream/";
/// With its client id, the consumer of a persistent session.
pub const SESSION_CONSUMER: &str = "mqtt:";
/// The user property of a SUBSCRIBE that says where to begin, and its former name in EMQX.
pub const OFFSET_PROPERTIES: [&str; 2] = ["stream-offset", "$stream.start-from"];
/// On the first delivery after messages were deleted or lost: the time of the last of them.
pub const MISSED_PROPERTY: &str = "stream-missed";
/// On the first delivery after the position of a subscriber was lost.
pub const REPOSITIONED_PROPERTY: &str = "stream-repositioned";
const STAMPS: [&str; 3] = ["stream-timestamp", "stream-attempt", "stream-id"];
/// Of a longer client id or ShareName, the name of a consumer has the beginning and a hash.
const NAME_BYTES_MAX: usize = 200;

/// `[$share/GROUP/]$stream/NAME[/@START][/FILTER]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamTarget {
    pub stream: String,
    pub start: Option<String>,
    pub filter: Option<TopicFilter>,
    pub role: Role,
}

/// Who keeps the progress of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// The connection.
    Reader,
    /// This consumer, which only one persistent session uses.
    Session(ByteString),
    /// This consumer, which others use too.
    Member(ByteString),
}

/// The stream that a topic or filter names, if it is below `$stream/`.
#[must_use]
pub fn stream_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(STREAM_PREFIX)?.split('/').next()
}

impl StreamTarget {
    /// `session` is the client id of a persistent session.
    ///
    /// # Errors
    ///
    /// The reason string for 0x8F.
    pub fn parse(target: &SubscriptionTarget, session: Option<&str>) -> Result<Self, &'static str> {
        const FORM: &str = "expected $stream/NAME, optionally followed by /@START and /FILTER";
        let (stream, rest) = first_level(target.filter().as_str().strip_prefix(STREAM_PREFIX).ok_or(FORM)?);
        let (start, rest) = match rest.and_then(|rest| rest.strip_prefix('@')).map(first_level) {
            Some(("", _)) => return Err(FORM),
            Some((start, rest)) => (Some(start.to_owned()), rest),
            None => (None, rest),
        };
        let filter = rest.map(TopicFilter::parse).transpose().map_err(|_| FORM)?;
        let role = match (target, session) {
            (SubscriptionTarget::Shared(group), _) if group.share().starts_with(SESSION_CONSUMER) => {
                return Err("share names that start with mqtt: are reserved for sessions");
            }
            (SubscriptionTarget::Shared(group), _) => Role::Member(consumer("", group.share(), rest)),
            (SubscriptionTarget::Filter(_), Some(id)) => Role::Session(consumer(SESSION_CONSUMER, id, rest)),
            (SubscriptionTarget::Filter(_), None) => Role::Reader,
        };
        Ok(Self { stream: stream.to_owned(), start, filter, role })
    }

    #[must_use]
    pub fn consumer(&self) -> Option<&ByteString> {
        match &self.role {
            Role::Reader => None,
            Role::Session(name) | Role::Member(name) => Some(name),
        }
    }

    #[must_use]
    pub fn is_of_session(&self) -> bool {
        matches!(self.role, Role::Session(_))
    }

    /// Whether both would be the same consumer, which is meant for one.
    #[must_use]
    pub fn collides_with(&self, other: &Self) -> bool {
        self.is_of_session() && self.role == other.role && self.stream == other.stream
    }
}

fn first_level(text: &str) -> (&str, Option<&str>) {
    text.split_once('/').map_or((text, None), |(first, rest)| (first, Some(rest)))
}

/// A consumer passes over what its filter does not match, so each filter needs its own. A name that has `#` gets a hash too,
/// so that no client id can pose as another one's filter.
fn consumer(prefix: &str, name: &str, filter: Option<&str>) -> ByteString {
    if filter.is_none() && name.len() <= NAME_BYTES_MAX && !name.contains('#') {
        return format!("{prefix}{name}").into();
    }
    let hash = xxhash_rust::xxh3::xxh3_128(format!("{name}\0{}", filter.unwrap_or_default()).as_bytes());
    format!("{prefix}{}#{hash:032x}", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]).into()
}

/// The message with the user properties of a delivery, in the place of any that its publisher gave these names.
#[must_use]
pub fn stamped(message: &Message, timestamp: Timestamp, id: Receipt) -> Message {
    let mut message = message.clone();
    let properties = &mut message.properties.get_or_insert_default().user_properties;
    properties.retain(|(name, _)| {
        !STAMPS.contains(&&**name) && name != MISSED_PROPERTY && name != REPOSITIONED_PROPERTY
    });
    let values = [timestamp.to_string(), id.attempt.to_string(), id.to_string()].map(ByteString::from);
    properties.extend(STAMPS.map(ByteString::from_static).into_iter().zip(values));
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer_of(filter: &str, client_id: &str) -> ByteString {
        let target = SubscriptionTarget::parse(&filter.into()).unwrap();
        StreamTarget::parse(&target, Some(client_id)).unwrap().consumer().unwrap().clone()
    }

    #[test]
    fn each_client_id_and_filter_has_a_consumer_of_its_own() {
        let (long, filtered) = ("€".repeat(100), consumer_of("$stream/s/a/#", "c"));

        assert_eq!(consumer_of("$stream/s/@earliest", "c"), "mqtt:c");
        assert_eq!(consumer_of("$share/g/$stream/s", "c"), "g");
        assert_eq!(consumer_of("$stream/s/@earliest/a/#", "c"), filtered);
        assert_ne!(consumer_of("$stream/s/b/#", "c"), filtered);
        assert_ne!(consumer_of("$stream/s", &filtered[SESSION_CONSUMER.len()..]), filtered);
        assert_ne!(consumer_of("$stream/s", &long), consumer_of("$stream/s", &format!("{long}x")));
        assert!(consumer_of("$stream/s", &long).len() <= 256);
    }
}
