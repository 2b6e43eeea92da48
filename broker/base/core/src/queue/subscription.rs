//! The subscriptions of one queue, and how they apply to a record.

use super::partition::dead_letters::has_dead_letter_reason;
use super::sorted::SortedMap;
use super::versions::Versions;
use crate::attach::StoredSubscription;
use crate::message::Message;
use crate::owner::events::is_event_topic;
use crate::packet::{QoS, SubscriptionOptions};
use crate::partition::Offset;
use crate::topic::{SharedFilter, SubscriptionTarget, TopicFilter};

/// Whether No Local applies. A dead letter or a client event has the client ID of the client that caused it, but the broker
/// has published it.
#[must_use]
pub fn is_own_message(client_id: &str, message: &Message) -> bool {
    message.publisher == client_id
        && !has_dead_letter_reason(message)
        && !is_event_topic(message.topic.as_str())
}

/// One version of a subscription. It applies to offsets in `start..end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subscription {
    /// How messages are delivered.
    pub options: SubscriptionOptions,
    /// 5.0 subscription identifier.
    pub identifier: Option<u32>,
    /// First offset that it applies to.
    pub start: Offset,
    /// One past the last offset that it applies to; `None` while it is in force.
    pub end: Option<Offset>,
}

impl Subscription {
    /// Whether its QoS is above 0, so that its messages wait in the queue.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.options.qos > QoS::AtMostOnce
    }

    /// Whether No Local lets `client_id` receive the message.
    pub(crate) fn accepts(&self, client_id: &str, message: &Message) -> bool {
        !(self.options.no_local && is_own_message(client_id, message))
    }
}

/// How a record is delivered from one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interest {
    /// min(publish QoS, highest QoS of the subscriptions that match).
    pub qos: QoS,
    /// The retain flag of the PUBLISH.
    pub retain: bool,
    /// Identifiers of the subscriptions that match, in filter order.
    pub identifiers: Vec<u32>,
}

impl Interest {
    /// For a message that is delivered again although its subscription has ended.
    #[must_use]
    pub fn of_ended_subscription() -> Self {
        Self { qos: QoS::AtLeastOnce, retain: false, identifiers: Vec::new() }
    }

    /// Whether the record stays in the queue until it is acknowledged.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.qos > QoS::AtMostOnce
    }
}

/// The subscriptions of one queue. Shared ones are kept for the session, but bring no records to the queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscriptions {
    by_filter: SortedMap<TopicFilter, Versions>,
    shared: SortedMap<SharedFilter, Versions>,
}

impl Subscriptions {
    /// Replaces or removes all versions of a subscription.
    pub(super) fn set(&mut self, target: SubscriptionTarget, versions: Option<Versions>) {
        match (target, versions) {
            (SubscriptionTarget::Filter(filter), Some(versions)) => self.by_filter.insert(filter, versions),
            (SubscriptionTarget::Filter(filter), None) => self.by_filter.remove(&filter),
            (SubscriptionTarget::Shared(shared), Some(versions)) => self.shared.insert(shared, versions),
            (SubscriptionTarget::Shared(shared), None) => self.shared.remove(&shared),
        };
    }

    /// A subscription, even if it has ended.
    #[must_use]
    pub fn get(&self, target: &SubscriptionTarget) -> Option<&Versions> {
        match target {
            SubscriptionTarget::Filter(filter) => self.by_filter.get(filter),
            SubscriptionTarget::Shared(shared) => self.shared.get(shared),
        }
    }

    /// All plain subscriptions in filter order, including ended ones.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicFilter, &Versions)> {
        self.by_filter.iter()
    }

    /// All subscriptions, including ended ones: plain ones in filter order, then shared ones.
    pub fn targets(&self) -> impl Iterator<Item = (SubscriptionTarget, &Versions)> {
        let plain = self.iter().map(|(filter, one)| (SubscriptionTarget::Filter(filter.clone()), one));
        plain.chain(self.shared.iter().map(|(shared, one)| (SubscriptionTarget::Shared(shared.clone()), one)))
    }

    /// Number of subscriptions, including ended and shared ones.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_filter.len() + self.shared.len()
    }

    #[must_use]
    pub fn count_in_force(&self) -> usize {
        self.iter().filter(|(_, one)| one.in_force().is_some()).count() + self.shared.len()
    }

    /// The subscriptions in force, for the host of a resumed session, in the order of [`Self::targets`].
    #[must_use]
    pub fn in_force(&self) -> Vec<StoredSubscription> {
        let stored = |(target, versions): (SubscriptionTarget, &Versions)| {
            let Subscription { options, identifier, .. } = *versions.in_force()?;
            Some(StoredSubscription { target, options, identifier })
        };
        self.targets().filter_map(stored).collect()
    }

    /// The filters of the plain subscriptions in force that are above QoS 0, or those that are not.
    pub fn filters(&self, is_durable: bool) -> impl Iterator<Item = &TopicFilter> {
        let is_meant = move |one: &Subscription| one.is_durable() == is_durable;
        self.iter().filter(move |(_, one)| one.in_force().is_some_and(is_meant)).map(|(filter, _)| filter)
    }

    /// The log has lost everything from `from` on, and other records get these offsets.
    pub fn lose_from(&mut self, from: Offset) {
        self.by_filter.values_mut().for_each(|one| one.translate(|offset| offset.min(from)));
    }

    /// How a record is delivered from the backlog, found by trying all filters. QoS 0 deliveries have no backlog.
    #[must_use]
    pub fn interest(&self, client_id: &str, offset: Offset, message: &Message) -> Option<Interest> {
        let matching = self.iter().filter(|(filter, _)| filter.matches(&message.topic));
        combine(matching.map(|(_, versions)| versions), client_id, offset, message)
            .filter(Interest::is_durable)
    }

    /// How a record is delivered if the subscriptions with these filters match its topic.
    #[must_use]
    pub fn interest_of<'a>(
        &self,
        filters: impl Iterator<Item = &'a TopicFilter>,
        client_id: &str,
        offset: Offset,
        message: &Message,
    ) -> Option<Interest> {
        combine(filters.filter_map(|filter| self.by_filter.get(filter)), client_id, offset, message)
    }
}

fn combine<'a>(
    matching: impl Iterator<Item = &'a Versions>,
    client_id: &str,
    offset: Offset,
    message: &Message,
) -> Option<Interest> {
    let (mut qos, mut retain, mut identifiers) = (None, false, Vec::new());
    for subscription in
        matching.filter_map(|one| one.at(offset)).filter(|one| one.accepts(client_id, message))
    {
        qos = qos.max(Some(subscription.options.qos));
        retain |= subscription.options.retain_as_published && message.retain;
        identifiers.extend(subscription.identifier);
    }
    // A QoS 0 publish is delivered from memory.
    (message.qos > QoS::AtMostOnce).then_some(Interest { qos: qos?.min(message.qos), retain, identifiers })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::{PublishProperties, RetainHandling};
    use crate::queue::partition::dead_letters::DEAD_LETTER_REASON;
    use crate::topic::TopicName;

    #[test]
    fn no_local_does_not_hide_dead_letters_and_client_events() {
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: true,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        let subscription = Subscription { options, identifier: None, start: 0, end: None };
        let own = |topic| {
            Message::new(TopicName::parse(topic).unwrap(), "".into(), QoS::AtLeastOnce, "c".into(), 0)
        };
        let user_properties = vec![(DEAD_LETTER_REASON.into(), "rejected".into())];
        let properties = Some(Box::new(PublishProperties { user_properties, ..Default::default() }));
        let messages =
            [own("t"), own("$events/clients/c/connected"), Message { properties, ..own("$dead/c") }];

        assert_eq!(messages.map(|message| subscription.accepts("c", &message)), [false, true, true]);
    }
}
