//! A broken guarantee, and the part of the history that explains it.

use crate::history::{Change, ClientId, ConnectionId, Content, History, MessageId, Time};
use std::fmt::Write;
use std::time::Duration;

/// The explanation shows the client's requests from this long before the first event to this long after it.
const CONTEXT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Starts with the name of the rule.
    pub(super) text: String,
    client: Option<ClientId>,
    messages: Vec<MessageId>,
    time: Option<Time>,
}

impl Violation {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), client: None, messages: Vec::new(), time: None }
    }

    pub(super) fn of(self, client: ClientId) -> Self {
        Self { client: Some(client), ..self }
    }

    pub(super) fn at(self, time: Time) -> Self {
        Self { time: Some(time), ..self }
    }

    pub(super) fn on(self, history: &History, connection: ConnectionId) -> Self {
        let connection = &history.connections[connection];
        self.of(connection.client).at(connection.ended.map_or(connection.opened, |(time, _)| time))
    }

    pub(super) fn about(mut self, message: MessageId) -> Self {
        self.messages.push(message);
        self
    }

    pub(crate) fn explain(&self, history: &History) -> String {
        let time = self.messages.first().map(|id| history.messages[*id].sent).or(self.time);
        let is_near = |(at, _): &(Time, String)| time.is_none_or(|time| time.abs_diff(*at) < CONTEXT);
        let mut events = history.notes.clone();
        events
            .extend(self.client.iter().flat_map(|client| events_of_client(history, *client)).filter(is_near));
        if let Some((client, start)) = self.client.zip(time.and_then(|time| time.checked_sub(CONTEXT))) {
            events.extend(earlier_changes(history, client, start).into_iter().flat_map(events_of_change));
        }
        events.extend(self.messages.iter().flat_map(|id| self.events_of_message(history, *id)));
        events.sort_by_key(|(time, _)| *time);
        events.dedup();
        let mut text = self.text.clone();
        if let Some(client) = self.client {
            let _ = write!(text, " (client-{client})");
        }
        for (time, event) in events {
            let _ = write!(text, "\n{:11.6} {event}", time.as_secs_f64());
        }
        text
    }

    fn events_of_message(&self, history: &History, id: MessageId) -> Vec<(Time, String)> {
        let message = &history.messages[id];
        let (topic, qos, client) = (message.topic, message.qos, history.publisher_of(id));
        let attempts =
            [(message.sent, message.connection)].into_iter().chain(message.retries.iter().copied());
        let expiry = message.expiry_secs.map_or(String::new(), |seconds| format!(", expiry {seconds}s"));
        let attempts = attempts.map(|(time, connection)| {
            let broker = history.connections[connection].broker + 1;
            (
                time,
                format!(
                    "* client-{client} publishes message {id} to {topic} at QoS {qos} on broker-{broker}{expiry}"
                ),
            )
        });
        let acknowledgment =
            message.acknowledged.map(|time| (time, format!("* message {id} is acknowledged")));
        let deliveries =
            history.deliveries.iter().filter(|delivery| delivery.content == Content::Message(id));
        let deliveries = deliveries.filter_map(|delivery| {
            let client = history.connections[delivery.connection].client;
            let flag = if delivery.retain { " with RETAIN" } else { "" };
            let mut text = format!("* client-{client} receives message {id} at QoS {}{flag}", delivery.qos);
            for identifier in delivery.properties.iter().flat_map(|properties| &properties.identifiers) {
                let _ = write!(text, ", identifier {identifier}");
            }
            self.client.is_none_or(|wanted| wanted == client).then_some((delivery.time, text))
        });
        attempts.chain(acknowledgment).chain(deliveries).collect()
    }
}

fn events_of_client(history: &History, client: ClientId) -> Vec<(Time, String)> {
    let mut events = Vec::new();
    for (id, connection) in
        history.connections.iter().enumerate().filter(|(_, connection)| connection.client == client)
    {
        let (kind, broker) =
            (if connection.is_persistent { "persistent" } else { "clean" }, connection.broker + 1);
        let start = if connection.clean_start { ", Clean Start" } else { "" };
        let text =
            format!("  CONNECT {id}, {kind}{start}, expiry {:?}, to broker-{broker}", connection.expiry);
        events.push((connection.opened, text));
        events.extend(
            connection
                .accepted
                .map(|(time, is_present)| (time, format!("  CONNACK {id}, Session Present {is_present}"))),
        );
        events.extend(
            connection.ended.map(|(time, ending)| (time, format!("  connection {id} ends: {ending:02X?}"))),
        );
    }
    events.extend(changes_of(history, client).flat_map(events_of_change));
    events
}

fn changes_of(history: &History, client: ClientId) -> impl Iterator<Item = &Change> {
    history.changes.iter().filter(move |change| history.connections[change.connection].client == client)
}

/// The changes before `time` that can still be in effect.
fn earlier_changes(history: &History, client: ClientId, time: Time) -> Vec<&Change> {
    let mut changes: Vec<&Change> = Vec::new();
    for change in changes_of(history, client).filter(|change| change.sent < time) {
        changes.retain(|earlier| earlier.filter != change.filter || change.response.is_none());
        changes.push(change);
    }
    changes
}

fn events_of_change(change: &Change) -> impl Iterator<Item = (Time, String)> {
    let filter = change.filter;
    let (request, response) = match change.options {
        Some(options) => {
            let option = if options.no_local { " with No Local" } else { "" };
            let identifier =
                change.identifier.map_or(String::new(), |number| format!(", identifier {number}"));
            (format!("  SUBSCRIBE {filter} at QoS {}{option}{identifier}", options.qos), "SUBACK")
        }
        None => (format!("  UNSUBSCRIBE {filter}"), "UNSUBACK"),
    };
    let response =
        change.response.map(|(time, code)| (time, format!("  {response} {filter} {:02X?}", code.as_slice())));
    let suffix = if response.is_none() { ", without a response" } else { "" };
    [(change.sent, request + suffix)].into_iter().chain(response)
}
