//! Templates whose result is an MQTT topic. Bridges bypass the ACL, so values must not select arbitrary topics.

use crate::record::Source;
use crate::routes::RouteKey;
use crate::template::{Input, Template, quote};
use crate::{MappingError, Unmappable};
use tidemill_contract::bridges::is_broker_topic;
use tidemill_core::topic::{TopicFilter, TopicName};

const ALLOWED_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct TopicTemplate {
    template: Template,
    allowed: Vec<TopicFilter>,
    is_inbound: bool,
    /// The config determines that the result starts with `$`.
    has_dollar: bool,
}

impl TopicTemplate {
    pub(crate) fn parse(
        key: RouteKey<'_>,
        text: &str,
        allowed: &[String],
        input: Input<'_>,
    ) -> Result<Self, MappingError> {
        let template = key.template(text, input).map_err(|reason| key.error("topic", reason))?;
        let is_inbound = !matches!(input, Input::Local(_));
        let example = template.example();
        if parse_topic(&example).is_none() {
            return Err(
                key.error("topic", "must be an MQTT topic name without wildcards and control characters")
            );
        }
        let keeps_dollar = text.starts_with("${topic}")
            && matches!(input, Input::Remote(filter) if filter.as_str().starts_with('$'));
        let is_fixed = template.has_literal_first_level() && !is_broker_topic(&example)
            || text == "${topic}"
                && matches!(input, Input::Remote(filter) if !is_broker_topic(filter.as_str()));
        let has_dollar = example.starts_with('$') || keeps_dollar;
        if is_inbound && has_dollar && !is_fixed {
            let reason =
                "a local first level with $ must be fixed, and not one that the broker uses, such as $SYS";
            return Err(key.error("topic", reason));
        }
        // The filter of the route already limits an unchanged topic.
        if is_inbound && allowed.is_empty() && text != "${topic}" && !template.has_literal_first_level() {
            return Err(key.error(
                "allowed",
                "must list topic filters, because the first level of topic has a placeholder",
            ));
        }
        if allowed.len() > ALLOWED_MAX {
            return Err(key.error("allowed", "must have at most 64 topic filters"));
        }
        let allowed: Result<_, _> = allowed.iter().map(TopicFilter::parse).collect();
        Ok(Self {
            template,
            allowed: allowed.map_err(|cause| key.error("allowed", cause))?,
            is_inbound,
            has_dollar,
        })
    }

    pub(crate) fn render(&self, source: &Source<'_>) -> Result<TopicName, Unmappable> {
        let is_listed = !self.allowed.is_empty();
        let text =
            if is_listed { self.template.render(source)? } else { self.template.render_levels(source)? };
        let may_be_reserved = || {
            if self.is_inbound {
                return self.has_dollar;
            }
            is_listed || self.template.has_literal_first_level() || text == source.message.topic.as_str()
        };
        let topic = parse_topic(&text).filter(|_| !text.starts_with('$') || may_be_reserved());
        let topic = topic.ok_or_else(|| Unmappable::InvalidTopic(quote(&text)))?;
        if is_listed && !self.allowed.iter().any(|filter| filter.matches(&topic)) {
            return Err(Unmappable::NotAllowed(quote(&text)));
        }
        Ok(topic)
    }

    /// Filters that match every possible result, for a route with the filter `from`.
    pub(crate) fn results(&self, from: &TopicFilter) -> Vec<String> {
        if self.allowed.is_empty() {
            // An unchanged topic may start with $, and a wildcard in the first level does not match it.
            let unchanged = from.as_str().starts_with('$') && !self.template.has_literal_first_level();
            let unchanged = unchanged.then(|| from.as_str().to_owned());
            return unchanged.into_iter().chain([self.template.result_filter(from.as_str())]).collect();
        }
        self.allowed.iter().map(|filter| filter.as_str().to_owned()).collect()
    }
}

pub(crate) fn parse_topic(text: &str) -> Option<TopicName> {
    is_mqtt_string(text).then(|| TopicName::parse(text).ok())?
}

/// A receiver may close its connection after a string with a control character or a Unicode noncharacter.
#[must_use]
pub fn is_mqtt_string(text: &str) -> bool {
    let is_noncharacter = |code: u32| (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe;
    text.len() <= u16::MAX.into()
        && !text.contains(|one: char| one.is_control() || is_noncharacter(one.into()))
}

/// Whether a topic can match both filters.
#[must_use]
pub fn filters_overlap(one: &str, other: &str) -> bool {
    tidemill_core::filter::overlap(one, other).is_some()
}
