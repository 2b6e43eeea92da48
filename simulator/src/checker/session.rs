//! The history of one session, and the subscriptions that it can have had at each time.

use super::topics::matches;
use crate::client::profile::WILL_FILTER;
use crate::history::{Change, ClientId, ConnectionId, Delivery, History, Message, MessageId, Options, Time};
use crate::routes::ROUTES;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;

const FIRST_ERROR: u8 = 0x80;

pub(super) struct Session<'a> {
    pub(super) history: &'a History,
    pub(super) client: ClientId,
    pub(super) is_persistent: bool,
    pub(super) connections: Vec<ConnectionId>,
    /// Those that were not rejected, in their order.
    pub(super) changes: Vec<&'a Change>,
    /// The deliveries of ordinary subscriptions, in their order, without the retained messages after a SUBSCRIBE.
    pub(super) deliveries: Vec<(MessageId, &'a Delivery)>,
    pub(super) by_message: BTreeMap<MessageId, Vec<&'a Delivery>>,
    queued: OnceCell<Vec<MessageId>>,
}

/// The subscriptions after one change.
pub(super) struct State<'a> {
    /// `None` for the empty state of a new session.
    pub(super) change: Option<&'a Change>,
    /// The change took effect between these two times.
    pub(super) earliest: Time,
    pub(super) latest: Time,
    filters: BTreeMap<&'static str, Options>,
}

pub(super) struct Timeline<'a>(pub(super) Vec<State<'a>>);

impl<'a> Session<'a> {
    /// One for each connection with a clean session, and one for all other connections of a client.
    pub(super) fn all(history: &'a History) -> Vec<Self> {
        let key_of = |id: ConnectionId| {
            let connection = &history.connections[id];
            (connection.client, (!connection.is_persistent).then_some(id))
        };
        let mut sessions = BTreeMap::new();
        for (id, connection) in history.connections.iter().enumerate() {
            let (client, is_persistent) = (connection.client, connection.is_persistent);
            let (connections, changes, deliveries, by_message, queued) = Default::default();
            let empty =
                Self { history, client, is_persistent, connections, changes, deliveries, by_message, queued };
            sessions.entry(key_of(id)).or_insert(empty).connections.push(id);
        }
        for change in history.changes.iter().filter(|change| {
            change.filter != WILL_FILTER && ROUTES.iter().all(|route| route.filter != change.filter)
        }) {
            if change.response.and_then(|(_, code)| code).is_none_or(|code| code < FIRST_ERROR) {
                sessions.entry(key_of(change.connection)).and_modify(|session| session.changes.push(change));
            }
        }
        for delivery in history.deliveries.iter().filter(|delivery| !delivery.retain) {
            if let Some(id) = delivery
                .content
                .message()
                .filter(|id| ROUTES.iter().all(|route| route.topic != history.messages[*id].topic))
            {
                sessions.entry(key_of(delivery.connection)).and_modify(|session| {
                    session.deliveries.push((id, delivery));
                    session.by_message.entry(id).or_default().push(delivery);
                });
            }
        }
        sessions.into_values().collect()
    }

    /// The session that has only the connections in `range`.
    pub(super) fn part(&self, range: Range<ConnectionId>) -> Self {
        let mut part = Self {
            connections: self.connections.clone(),
            changes: self.changes.clone(),
            deliveries: self.deliveries.clone(),
            by_message: BTreeMap::new(),
            queued: OnceCell::new(),
            ..*self
        };
        part.connections.retain(|id| range.contains(id));
        part.changes.retain(|change| range.contains(&change.connection));
        part.deliveries.retain(|(_, delivery)| range.contains(&delivery.connection));
        for &(id, delivery) in &part.deliveries {
            part.by_message.entry(id).or_default().push(delivery);
        }
        part
    }

    /// The time of the first delivery that must come after the delivery of this message.
    pub(super) fn first_delivery_after(&self, id: MessageId) -> Option<Time> {
        let (history, message) = (self.history, &self.history.messages[id]);
        let follows = |later: MessageId| {
            let next = &history.messages[later];
            history.publisher_of(later) == history.publisher_of(id)
                && (next.topic, next.qos) == (message.topic, message.qos)
                && (next.connection == message.connection && message.retries.is_empty()
                    || message.acknowledged.is_some_and(|time| time < next.sent))
        };
        let later = self.by_message.range(id + 1..).filter(|(later, _)| follows(**later));
        // A QoS 0 delivery can overtake a backlog.
        let queued = later.flat_map(|(_, deliveries)| deliveries).filter(|delivery| delivery.qos > 0);
        queued.map(|delivery| delivery.time).min()
    }

    /// One timeline for each combination of the outcomes of unanswered changes.
    pub(super) fn timelines(&self) -> impl Iterator<Item = Timeline<'a>> {
        let unanswered = self.changes.iter().filter(|change| change.response.is_none()).count();
        (0..1_u32 << if self.is_persistent { unanswered } else { 0 }).map(|skipped| self.timeline(skipped))
    }

    /// Each bit of `skipped` stands for an unanswered change that had no effect.
    fn timeline(&self, mut skipped: u32) -> Timeline<'a> {
        let mut filters = BTreeMap::new();
        let mut states =
            vec![State { change: None, earliest: Time::ZERO, latest: Time::ZERO, filters: filters.clone() }];
        for &change in &self.changes {
            let latest = match change.response {
                Some((time, _)) => time,
                None => {
                    let is_skipped = skipped & 1 == 1;
                    skipped >>= 1;
                    if is_skipped {
                        continue;
                    }
                    self.next_connack(change.connection)
                }
            };
            match change.options {
                Some(options) => filters.insert(change.filter, options),
                None => filters.remove(change.filter),
            };
            states.push(State {
                change: Some(change),
                earliest: change.sent,
                latest,
                filters: filters.clone(),
            });
        }
        Timeline(states)
    }

    /// A change has no effect after the session has moved to another connection.
    pub(super) fn next_connack(&self, connection: ConnectionId) -> Time {
        let later = self.connections.iter().filter(|later| **later > connection);
        later
            .filter_map(|later| self.history.connections[*later].accepted)
            .next()
            .map_or(Time::MAX, |(time, _)| time)
    }

    /// The messages that any of its filters can have added to its queue.
    pub(super) fn queued_messages(&self) -> impl Iterator<Item = (MessageId, &'a Message)> {
        let messages = &self.history.messages;
        let is_queued = |id: &MessageId| {
            messages[*id].qos > 0
                && self.changes.iter().any(|change| matches(change.filter, messages[*id].topic))
        };
        let ids = self.queued.get_or_init(|| (0..messages.len()).filter(is_queued).collect());
        ids.iter().map(|id| (*id, &messages[*id]))
    }

    /// The highest QoS of the subscriptions in `state` that match the message.
    pub(super) fn qos_in(&self, state: &State<'_>, message: MessageId) -> Option<u8> {
        let tenant_of = |id: ConnectionId| self.history.connections[id].tenant;
        if tenant_of(self.history.messages[message].connection) != tenant_of(self.connections[0]) {
            return None;
        }
        let (topic, is_own) =
            (self.history.messages[message].topic, self.history.publisher_of(message) == self.client);
        let matching = state
            .filters
            .iter()
            .filter(|(filter, options)| matches(filter, topic) && !(options.no_local && is_own));
        matching.map(|(_, options)| options.qos).max()
    }
}

impl State<'_> {
    pub(super) fn highest_qos(&self) -> u8 {
        self.filters.values().map(|options| options.qos).max().unwrap_or(0)
    }

    pub(super) fn has(&self, filter: &str) -> bool {
        self.filters.contains_key(filter)
    }
}

impl<'a> Timeline<'a> {
    /// The states that the session can have had between two times.
    pub(super) fn between(&self, from: Time, to: Time) -> &[State<'a>] {
        let first = self.0.partition_point(|state| state.latest <= from) - 1;
        &self.0[first..self.0.partition_point(|state| state.earliest <= to).max(first + 1)]
    }
}
