//! Valid messages that a receiver may reject by closing its connection (MQTT 5.0 sections 1.5.4 and 3.3.2.3.2).
//!
//! Many clients accept these messages, so the broker forwards them. It inspects a message only after a failed delivery.

use super::Message;

/// A rejectable message becomes a dead letter after this many unacknowledged deliveries.
pub const REJECTIONS_MAX: u8 = 5;

/// Control characters and noncharacters.
pub(crate) fn is_disallowed(character: char) -> bool {
    character.is_control()
        || ('\u{fdd0}'..='\u{fdef}').contains(&character)
        || u32::from(character) & 0xfffe == 0xfffe
}

impl Message {
    /// Whether the standard lets a receiver disconnect on this message. MQTT 3.x receivers get no properties.
    #[must_use]
    pub fn is_rejectable(&self, is_v5: bool) -> bool {
        self.topic.as_str().contains(is_disallowed)
            || self.properties.as_deref().filter(|_| is_v5).is_some_and(|properties| {
                let user = properties.user_properties.iter().flat_map(|(name, value)| [name, value]);
                let mut texts = user.chain(&properties.content_type).chain(&properties.response_topic);
                texts.any(|text| text.contains(is_disallowed))
                    || (properties.payload_is_utf8 == Some(true) && str::from_utf8(&self.payload).is_err())
            })
    }

    /// A copy for a dead letter, with properties that every receiver accepts. A space replaces each disallowed character,
    /// so no string grows. The topic is unchanged, because ACL rules apply to it.
    #[must_use]
    pub fn with_acceptable_properties(&self) -> Self {
        let mut copy = self.clone();
        if let Some(properties) = copy.properties.as_deref_mut() {
            let user = properties.user_properties.iter_mut().flat_map(|(name, value)| [name, value]);
            for text in user.chain(&mut properties.content_type).chain(&mut properties.response_topic) {
                *text = text.replace(is_disallowed, " ").into();
            }
            properties.payload_is_utf8.take_if(|is_utf8| *is_utf8 && str::from_utf8(&self.payload).is_err());
        }
        copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::PublishProperties;
    use crate::topic::TopicName;

    #[test]
    fn each_string_and_the_payload_format_can_make_a_message_rejectable() {
        let of = |topic| Message {
            payload: vec![0xff].into(),
            ..Message::clearing(TopicName::parse(topic).unwrap(), 0)
        };
        let changes: [fn(&mut PublishProperties); 5] = [
            |properties| properties.user_properties.push(("a\t".into(), "ü".into())),
            |properties| properties.user_properties.push(("a".into(), "\u{85}".into())),
            |properties| properties.content_type = Some("\u{fdd0}".into()),
            |properties| properties.response_topic = Some("\u{1ffff}".into()),
            |properties| properties.payload_is_utf8 = Some(true),
        ];
        for change in changes {
            let mut message = of("t");
            change(message.properties.get_or_insert_default());

            assert!(message.is_rejectable(true) && !message.is_rejectable(false), "{message:?}");
            assert!(!message.with_acceptable_properties().is_rejectable(true), "{message:?}");
        }
        assert!(of("a\nb").is_rejectable(false));
    }
}
