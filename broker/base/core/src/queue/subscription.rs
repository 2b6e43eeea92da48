//! The subscriptions of one queue, and how they apply to a record.
//!
//! Stored value: version, options (bits 0-1 QoS, 2 no local, 3 retain as published, 4-5 retain handling), flags (bit
//! 0 identifier, 1 end, 2 successor), identifier, start, end, successor's options, successor's identifier or 0.

use super::sorted::SortedMap;
use crate::attach::StoredSubscription;
use crate::binary::{FormatError, Writer};
use crate::lazy::Lazy;
use crate::message::Message;
use crate::packet::{QoS, RetainHandling, SubscriptionOptions};
use crate::partition::Offset;
use crate::state::{STATE_VERSION, flag, read_flags, read_version_1};
use crate::topic::{SharedFilter, SubscriptionTarget, TopicFilter};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

const OPTION_NO_LOCAL: u8 = 1 << 2;
const OPTION_RETAIN_AS_PUBLISHED: u8 = 1 << 3;
const FLAG_IDENTIFIER: u8 = 1;
const FLAG_END: u8 = 1 << 1;
const FLAG_SUCCESSOR: u8 = 1 << 2;
/// At this number of gaps in one queue, a new gap replaces the oldest one.
const GAPS_MAX: usize = 64;

/// One subscription of a queue. It applies to offsets in `start..end`.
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
    /// The QoS 0 subscription that replaced this one at `end`. Messages published before must still be delivered
    /// (MQTT-3.8.4-4), so it takes effect once the queue is past `end`.
    pub successor: Option<Successor>,
}

/// A QoS 0 subscription that replaces one with a higher QoS as soon as the messages of that one are handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Successor {
    /// How messages are delivered.
    pub options: SubscriptionOptions,
    /// 5.0 subscription identifier.
    pub identifier: Option<u32>,
}

impl Successor {
    /// Makes a subscription of it, whose messages are delivered live and not by the queue.
    #[must_use]
    pub fn into_subscription(self, start: Offset) -> Subscription {
        Subscription { options: self.options, identifier: self.identifier, start, end: None, successor: None }
    }
}

impl Subscription {
    /// Whether its QoS is above 0, so that messages for it go through the log.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.options.qos > QoS::AtMostOnce
    }

    /// Whether messages are still appended to the log for it: its QoS is above 0 and it has not ended.
    #[must_use]
    pub fn has_route(&self) -> bool {
        self.is_durable() && (self.end.is_none() || self.successor.is_some())
    }

    /// Whether it changes what another subscription of the session delivers: a client gets one copy of a message, with
    /// the identifiers of all matching subscriptions (MQTT-3.3.4-4).
    #[must_use]
    pub fn adds_to_deliveries(&self) -> bool {
        self.identifier.is_some() || self.options.retain_as_published
    }

    /// Options and identifier as the client knows them; `None` if it has unsubscribed.
    #[must_use]
    pub fn in_force(&self) -> Option<(SubscriptionOptions, Option<u32>)> {
        match (self.end, self.successor) {
            (_, Some(successor)) => Some((successor.options, successor.identifier)),
            (None, None) => Some((self.options, self.identifier)),
            (Some(_), None) => None,
        }
    }

    /// Whether it applies to `offset`.
    #[must_use]
    pub fn covers(&self, offset: Offset) -> bool {
        self.start <= offset && self.end.is_none_or(|end| offset < end)
    }

    /// Whether it applies to a message in the queue of `client_id`.
    pub(crate) fn counts_for(&self, client_id: &str, offset: Offset, message: &Message) -> bool {
        let own = self.options.no_local && message.publisher == client_id;
        !own && self.covers(offset)
    }

    /// The log has lost everything from `from` on, and other records get these offsets: the subscription applies to them, or
    /// has ended.
    fn lose_from(&mut self, from: Offset) {
        self.start = self.start.min(from);
        self.end = self.end.map(|end| end.min(from));
    }

    fn names(&self, offset: Offset) -> bool {
        self.start == offset || self.end == Some(offset)
    }

    /// Encodes the value in the newest version.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 24);
        writer.u8(encode_options(self.options));
        writer.u8(flag(self.identifier.is_some(), FLAG_IDENTIFIER)
            | flag(self.end.is_some(), FLAG_END)
            | flag(self.successor.is_some(), FLAG_SUCCESSOR));
        if let Some(identifier) = self.identifier {
            writer.number(identifier.into());
        }
        writer.number(self.start);
        if let Some(end) = self.end {
            writer.number(end);
        }
        if let Some(successor) = self.successor {
            writer.u8(encode_options(successor.options));
            writer.number(successor.identifier.unwrap_or(0).into());
        }
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "subscription version")?;
        let options = decode_options(reader.u8("subscription options")?)?;
        let known = FLAG_IDENTIFIER | FLAG_END | FLAG_SUCCESSOR;
        let flags = read_flags(&mut reader, "subscription flags", known)?;
        let identifier =
            if flags & FLAG_IDENTIFIER != 0 { Some(reader.number_u32("identifier")?) } else { None };
        let start = reader.number("start offset")?;
        let end = if flags & FLAG_END != 0 { Some(reader.number("end offset")?) } else { None };
        let successor = if flags & FLAG_SUCCESSOR != 0 {
            let options = decode_options(reader.u8("successor options")?)?;
            let identifier = reader.number_u32("successor identifier")?;
            Some(Successor { options, identifier: (identifier != 0).then_some(identifier) })
        } else {
            None
        };
        reader.finish()?;
        Ok(Self { options, identifier, start, end, successor })
    }
}

fn encode_options(options: SubscriptionOptions) -> u8 {
    options.qos as u8
        | flag(options.no_local, OPTION_NO_LOCAL)
        | flag(options.retain_as_published, OPTION_RETAIN_AS_PUBLISHED)
        | (options.retain_handling as u8) << 4
}

fn decode_options(byte: u8) -> Result<SubscriptionOptions, FormatError> {
    let unknown = FormatError::Unknown { field: "subscription options", value: byte.into() };
    let retain_handling = match byte >> 4 {
        0 => RetainHandling::Send,
        1 => RetainHandling::SendIfNew,
        2 => RetainHandling::DoNotSend,
        _ => return Err(unknown),
    };
    Ok(SubscriptionOptions {
        qos: QoS::from_number(byte & 0b11).ok_or(unknown)?,
        no_local: byte & OPTION_NO_LOCAL != 0,
        retain_as_published: byte & OPTION_RETAIN_AS_PUBLISHED != 0,
        retain_handling,
    })
}

/// How a record is delivered from one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interest {
    /// min(publish QoS, highest QoS of the subscriptions that match); above 0.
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
}

/// The subscriptions of one queue. Shared ones and those of QoS 0 are kept for the session, but bring no records to the
/// queue: their messages are delivered live.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscriptions {
    by_filter: SortedMap<TopicFilter, Subscription>,
    shared: SortedMap<SharedFilter, Subscription>,
    /// The offsets between an UNSUBSCRIBE or a change to QoS 0 and a SUBSCRIBE that has kept the backlog. They are not
    /// stored, so the next owner can deliver their messages.
    gaps: Lazy<VecDeque<(TopicFilter, Range<Offset>)>>,
}

impl Subscriptions {
    /// Adds or replaces a plain subscription; returns the one that was replaced.
    pub fn insert(&mut self, filter: TopicFilter, subscription: Subscription) -> Option<Subscription> {
        self.by_filter.insert(filter, subscription)
    }

    /// Excludes `offsets` from the subscription to `filter`.
    pub fn add_gap(&mut self, filter: TopicFilter, offsets: Range<Offset>) {
        let gaps = self.gaps.to_mut();
        gaps.truncate(GAPS_MAX - 1);
        gaps.push_front((filter, offsets));
    }

    #[inline]
    fn is_in_gap(&self, filter: &TopicFilter, offset: Offset) -> bool {
        !self.gaps.is_empty()
            && self.gaps.iter().any(|(other, offsets)| offsets.contains(&offset) && other == filter)
    }

    /// Removes a plain subscription.
    pub fn remove(&mut self, filter: &TopicFilter) -> Option<Subscription> {
        self.by_filter.remove(filter)
    }

    /// A plain subscription, even if it has ended.
    #[must_use]
    pub fn get(&self, filter: &TopicFilter) -> Option<&Subscription> {
        self.by_filter.get(filter)
    }

    /// All plain subscriptions in filter order, including ended ones.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicFilter, &Subscription)> {
        self.by_filter.iter()
    }

    /// Adds or replaces a shared subscription; returns the one that was replaced.
    pub fn insert_shared(
        &mut self,
        shared: SharedFilter,
        subscription: Subscription,
    ) -> Option<Subscription> {
        self.shared.insert(shared, subscription)
    }

    /// Removes a shared subscription.
    pub fn remove_shared(&mut self, shared: &SharedFilter) -> Option<Subscription> {
        self.shared.remove(shared)
    }

    /// Whether there is a subscription for `target`, even if it has ended.
    #[must_use]
    pub fn contains(&self, target: &SubscriptionTarget) -> bool {
        match target {
            SubscriptionTarget::Filter(filter) => self.by_filter.get(filter).is_some(),
            SubscriptionTarget::Shared(shared) => self.shared.get(shared).is_some(),
        }
    }

    /// Number of subscriptions, including ended and shared ones.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_filter.len() + self.shared.len()
    }

    /// The filters of all subscriptions, including ended ones: plain ones in filter order, then shared ones.
    #[must_use]
    pub fn targets(&self) -> Vec<SubscriptionTarget> {
        let plain = self.by_filter.iter().map(|(filter, _)| SubscriptionTarget::Filter(filter.clone()));
        let shared = self.shared.iter().map(|(shared, _)| SubscriptionTarget::Shared(shared.clone()));
        plain.chain(shared).collect()
    }

    /// The subscriptions in force, for the host of a resumed session: plain ones in filter order, then shared ones.
    #[must_use]
    pub fn in_force(&self) -> Vec<StoredSubscription> {
        let stored = |target, subscription: &Subscription| {
            let (options, identifier) = subscription.in_force()?;
            Some(StoredSubscription { target, options, identifier })
        };
        let plain = self.by_filter.iter();
        let plain =
            plain.filter_map(|(filter, plain)| stored(SubscriptionTarget::Filter(filter.clone()), plain));
        let shared = self.shared.iter();
        let shared =
            shared.filter_map(|(target, shared)| stored(SubscriptionTarget::Shared(target.clone()), shared));
        plain.chain(shared).collect()
    }

    /// Removes the subscriptions that have ended at or below `head` and puts their successors in their place. Returns
    /// both, in filter order.
    pub fn take_ended(&mut self, head: Offset) -> Vec<(TopicFilter, Option<Subscription>)> {
        if self.gaps.iter().all(|(_, offsets)| offsets.end <= head) {
            self.gaps = Lazy::default();
        }
        let is_over = |subscription: &Subscription| subscription.end.is_some_and(|end| end <= head);
        let ended = self.by_filter.extract(is_over);
        let replace = |(filter, ended): (TopicFilter, Subscription)| {
            let next = ended.successor.map(|successor| successor.into_subscription(head));
            if let Some(next) = next {
                self.by_filter.insert(filter.clone(), next);
            }
            (filter, next)
        };
        ended.into_iter().map(replace).collect()
    }

    /// The log has lost everything from `from` on, and other records get these offsets.
    pub fn lose_from(&mut self, from: Offset) {
        self.gaps = Lazy::default();
        self.by_filter.values_mut().chain(self.shared.values_mut()).for_each(|one| one.lose_from(from));
    }

    /// The subscriptions that start or end at `offset`. Those that [`Self::lose_from`] has changed are among them.
    #[must_use]
    pub fn at(&self, offset: Offset) -> Vec<(SubscriptionTarget, Subscription)> {
        let plain = self.by_filter.iter().filter(|(_, one)| one.names(offset));
        let plain = plain.map(|(filter, one)| (SubscriptionTarget::Filter(filter.clone()), *one));
        let shared = self.shared.iter().filter(|(_, one)| one.names(offset));
        plain.chain(shared.map(|(shared, one)| (SubscriptionTarget::Shared(shared.clone()), *one))).collect()
    }

    /// Whether a subscription has an end or a gap.
    #[must_use]
    pub fn has_ending(&self) -> bool {
        !self.gaps.is_empty() || self.by_filter.iter().any(|(_, subscription)| subscription.end.is_some())
    }

    /// How a record is delivered, found by trying all filters: for queues behind the head.
    #[must_use]
    pub fn interest(&self, client_id: &str, offset: Offset, message: &Message) -> Option<Interest> {
        let topic = &message.topic;
        let matching = self
            .by_filter
            .iter()
            .filter(|(filter, _)| filter.matches(topic) && !self.is_in_gap(filter, offset));
        combine(matching.map(|(_, subscription)| subscription), client_id, offset, message)
    }

    /// Whether the record is delivered at all; see [`Self::interest_of`].
    #[must_use]
    pub fn wants<'a>(
        &self,
        mut filters: impl Iterator<Item = &'a TopicFilter>,
        client_id: &str,
        offset: Offset,
        message: &Message,
    ) -> bool {
        message.qos > QoS::AtMostOnce
            && filters.any(|filter| {
                !self.is_in_gap(filter, offset)
                    && self.by_filter.get(filter).is_some_and(|subscription| {
                        subscription.is_durable() && subscription.counts_for(client_id, offset, message)
                    })
            })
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
        let filters = filters.filter(|filter| !self.is_in_gap(filter, offset));
        combine(filters.filter_map(|filter| self.by_filter.get(filter)), client_id, offset, message)
    }
}

fn combine<'a>(
    matching: impl Iterator<Item = &'a Subscription>,
    client_id: &str,
    offset: Offset,
    message: &Message,
) -> Option<Interest> {
    let mut qos = QoS::AtMostOnce;
    let mut retain = false;
    let mut identifiers = Vec::new();
    for subscription in matching {
        if !subscription.counts_for(client_id, offset, message) {
            continue;
        }
        qos = qos.max(subscription.options.qos);
        retain |= subscription.options.retain_as_published && message.retain;
        identifiers.extend(subscription.identifier);
    }
    let qos = qos.min(message.qos);
    (qos > QoS::AtMostOnce).then_some(Interest { qos, retain, identifiers })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::hex;
    use proptest::prelude::*;

    fn options(qos: QoS) -> SubscriptionOptions {
        SubscriptionOptions {
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        }
    }

    #[test]
    fn version_1_keeps_its_bytes() {
        let plain = Subscription {
            options: options(QoS::AtLeastOnce),
            identifier: None,
            start: 300,
            end: None,
            successor: None,
        };
        let full = Subscription {
            options: SubscriptionOptions {
                qos: QoS::ExactlyOnce,
                no_local: true,
                retain_as_published: true,
                retain_handling: RetainHandling::DoNotSend,
            },
            identifier: Some(300),
            start: 1,
            end: Some(2),
            successor: None,
        };
        let successor = Successor { options: options(QoS::AtMostOnce), identifier: Some(7) };
        let lowered = Subscription { end: Some(301), successor: Some(successor), ..plain };

        let values =
            [(plain, "01 01 00 ac02"), (full, "01 2e 03 ac02 01 02"), (lowered, "01 01 06 ac02 ad02 00 07")];
        for (subscription, bytes) in values {
            assert_eq!(hex(&subscription.encode()), bytes.replace(' ', ""));
            assert_eq!(Subscription::decode(subscription.encode()), Ok(subscription));
        }
    }

    #[test]
    fn unknown_versions_and_options_are_refused() {
        for bytes in [[2, 1, 0, 0], [1, 3, 0, 0], [1, 0x31, 0, 0], [1, 0x41, 0, 0], [1, 1, 8, 0]] {
            assert!(Subscription::decode(Bytes::copy_from_slice(&bytes)).is_err(), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
            let mut versioned = vec![STATE_VERSION];
            versioned.extend(&bytes);
            let _ = Subscription::decode(versioned.into());
            let _ = Subscription::decode(bytes.into());
        }
    }
}
