//! Builds the dead letter for an undeliverable message.

use super::limits::DropReason;
use super::partition::dead_letters::DEAD_LETTER_REASON;
use crate::attach::QueueId;
use crate::message::Message;
use crate::message::rejectable::is_disallowed;
use crate::owner::events::is_event_topic;
use crate::packet::QoS;
use crate::tenant::{self, Tenant};
use crate::topic::TopicName;
use bytestring::ByteString;

/// Placeholder for the client id in the topic template.
pub const CLIENT_ID: &str = "{clientId}";
/// User property with the original topic.
pub const TOPIC: &str = "dead-letter-topic";
/// User property with the client id of the session that gave the message up.
pub const SESSION: &str = "dead-letter-session";

/// Builds the topic of a queue's dead letters. `/`, `+`, `#`, `%`, control characters and noncharacters
/// of the client id are percent-encoded, so that it is one topic level and no wildcard. Returns `None` if the result is
/// no valid topic, for example because it is too long.
#[must_use]
pub fn topic_of(template: &str, client_id: &str) -> Option<TopicName> {
    let mut level = String::with_capacity(client_id.len());
    for character in client_id.chars() {
        if matches!(character, '/' | '+' | '#' | '%') || is_disallowed(character) {
            let mut bytes = [0; 4];
            for byte in character.encode_utf8(&mut bytes).bytes() {
                level.push_str(&format!("%{byte:02X}"));
            }
        } else {
            level.push(character);
        }
    }
    let topic = ByteString::from(template.replace(CLIENT_ID, &level));
    // A client ID must not select the topics of client events.
    let is_forged = is_event_topic(&topic) && !is_event_topic(template);
    TopicName::parse(topic).ok().filter(|topic| !topic.is_of_broker() && !is_forged)
}

/// Builds the dead letter of `message`: QoS 1, with the same payload and properties but without expiry, because
/// somebody is to look at it. User properties tell the reason and the origin. Returns `None` if the topic is not valid.
#[must_use]
pub fn build(
    template: &str,
    queue: &QueueId,
    message: &Message,
    reason: DropReason,
    now_ms: u64,
) -> Option<Message> {
    let tenant =
        tenant::of_queue(queue).map(Tenant::new).filter(|own| own.strip(message.topic.as_str()).is_some());
    let name: ByteString = match (&tenant, queue.name.splitn(3, '/').collect::<Vec<_>>().as_slice()) {
        (Some(_), ["$share", share, filter]) => {
            format!("$share/{share}/{}", tenant::unprefixed(filter)).into()
        }
        (Some(_), _) => tenant::unprefixed(&queue.name).into(),
        (None, _) => queue.name.clone(),
    };
    Tenant::derive(tenant.as_ref(), message, |message| {
        let topic = topic_of(template, &name)?;
        let added = [
            (DEAD_LETTER_REASON, reason.name().into()),
            (TOPIC, message.topic.text().clone()),
            (SESSION, name),
        ];
        Some(assemble(message.clone(), topic, added, now_ms))
    })
}

/// Builds the dead letter of a stream or bridge. `added` replaces the `dead-letter-` properties of `message`. Returns
/// `None` for a message below `$dead/`, which prevents loops.
#[must_use]
pub fn build_with(
    mut message: Message,
    topic: TopicName,
    added: impl IntoIterator<Item = (&'static str, ByteString)>,
    now_ms: u64,
) -> Option<Message> {
    if let Some(properties) = &mut message.properties {
        properties.user_properties.retain(|(name, _)| !name.starts_with("dead-letter-"));
    }
    (!message.topic.as_str().starts_with("$dead/")).then(|| assemble(message, topic, added, now_ms))
}

fn assemble(
    message: Message,
    topic: TopicName,
    added: impl IntoIterator<Item = (&'static str, ByteString)>,
    now_ms: u64,
) -> Message {
    let mut properties = message.properties.unwrap_or_default();
    properties.message_expiry_secs = None;
    properties.user_properties.extend(added.into_iter().map(|(name, value)| (name.into(), value)));
    Message {
        topic,
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: Some(properties),
        publish_time_ms: now_ms,
        skips_group_queues: false,
        ..message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_is_one_level_of_the_topic_whatever_is_in_it() {
        let topic = |client_id| topic_of("$dead/{clientId}/x", client_id).map(|topic| topic.to_string());

        assert_eq!(topic_of("{clientId}/x", "$events"), None);
        assert_eq!(topic("meter-7").unwrap(), "$dead/meter-7/x");
        assert_eq!(topic("a/+#%ü\u{1}").unwrap(), "$dead/a%2F%2B%23%25ü%01/x");
        assert_eq!(topic("\u{ffff}\u{fdd0}").unwrap(), "$dead/%EF%BF%BF%EF%B7%90/x");
        assert_eq!(topic(&"x".repeat(65_535)), None, "too long");
        assert_eq!(topic_of("$SYS/{clientId}", "a"), None);
    }
}
