//! The subscriptions and the state topic of one connection.

use super::error::Response;
use super::login::Limits;
use super::second_request::similar_filter;
use super::state::{Options, RemoteState};
use super::window::MESSAGE_IDS;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};
use tidemill_core::packet::{
    Packet, PacketId, PublishPacket, QoS, RetainHandling, Subscribe, SubscribeEntry, SubscriptionOptions,
    Unsubscribe,
};
use tidemill_mapping::MqttRoute;

/// Outbound messages wait this long for SUBACK and UNSUBACK, which can follow an inbound backlog.
const START_DELAY_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Subscribe(String, Options),
    /// A subscription that only requests the retained messages.
    Retained(String),
    Unsubscribe(String),
    State,
}

#[derive(Default)]
pub(super) struct Requests {
    /// The packets to send.
    pub(super) output: Vec<Packet>,
    pending: BTreeMap<PacketId, (Request, Instant)>,
    refused: BTreeMap<Request, Response>,
    count: u16,
    /// Every route subscribes again and requests the retained messages.
    pub(super) requests_retained: bool,
}

impl Requests {
    /// Requests the differences between `routes` and `state`.
    pub(super) fn update_subscriptions(
        &mut self,
        routes: &[MqttRoute],
        state: &mut RemoteState,
        has_bridge_bit: bool,
        now: Instant,
    ) {
        let active = routes.iter().filter(|route| !route.is_paused);
        for route in active.clone() {
            let (filter, options) = (route.filter.as_str(), (route.qos as u16, has_bridge_bit));
            if self.requests_retained || state.subscriptions.get(filter) != Some(&Some(options)) {
                state.subscriptions.insert(filter.to_owned(), None);
                self.subscribe(filter, options, now);
            }
        }
        for (filter, options) in &mut state.subscriptions {
            if !active.clone().any(|route| route.filter.as_str() == filter) {
                *options = None;
                self.unsubscribe(filter, now);
            }
        }
    }

    /// Requests the retained messages of the QoS 1 routes at QoS 0, with subscriptions that end at once.
    pub(super) fn request_retained(&mut self, routes: &[MqttRoute], state: &mut RemoteState, now: Instant) {
        for route in routes.iter().filter(|route| !route.is_paused && route.qos != QoS::AtMostOnce) {
            let filter = similar_filter(route.filter.as_str());
            if !state.subscriptions.contains_key(&filter) && !filter.starts_with("$share/") {
                let packet_id = self.add(Request::Retained(filter.clone()), now);
                self.push_subscribe(packet_id, &filter, QoS::AtMostOnce);
                self.unsubscribe(&filter, now);
                state.subscriptions.insert(filter, None);
            }
        }
    }

    fn unsubscribe(&mut self, filter: &str, now: Instant) {
        let (packet_id, filters) =
            (self.add(Request::Unsubscribe(filter.to_owned()), now), vec![filter.into()]);
        self.output.push(Packet::Unsubscribe(Unsubscribe {
            packet_id,
            filters,
            user_properties: Vec::new(),
        }));
    }

    /// Each filter has its own packet, because some brokers limit the filters in a SUBSCRIBE.
    fn subscribe(&mut self, filter: &str, options: Options, now: Instant) {
        let packet_id = self.add(Request::Subscribe(filter.to_owned(), options), now);
        self.push_subscribe(
            packet_id,
            filter,
            if options.0 == 0 { QoS::AtMostOnce } else { QoS::AtLeastOnce },
        );
    }

    fn push_subscribe(&mut self, packet_id: PacketId, filter: &str, qos: QoS) {
        let options = SubscriptionOptions {
            qos,
            no_local: true,
            retain_as_published: true,
            retain_handling: if self.requests_retained {
                RetainHandling::Send
            } else {
                RetainHandling::SendIfNew
            },
        };
        let entries = vec![SubscribeEntry { filter: filter.into(), options }];
        self.output.push(Packet::Subscribe(Subscribe {
            packet_id,
            identifier: None,
            entries,
            user_properties: Vec::new(),
        }));
    }

    /// No other PUBLISH may be in flight, because the Receive Maximum can be 1.
    pub(super) fn publish_state(&mut self, topic: &str, value: &'static str, limits: Limits, now: Instant) {
        let packet_id = (limits.qos != QoS::AtMostOnce).then(|| self.add(Request::State, now));
        self.output.push(Packet::Publish(PublishPacket {
            dup: false,
            retain: limits.can_retain,
            qos: limits.qos,
            packet_id,
            topic: topic.into(),
            topic_alias: None,
            payload: Bytes::from(value),
            properties: None,
        }));
    }

    fn add(&mut self, request: Request, now: Instant) -> PacketId {
        self.count = (self.count + 1) % (u16::MAX - MESSAGE_IDS);
        let id = PacketId(PacketId::MIN.0.saturating_add(MESSAGE_IDS + self.count));
        self.pending.insert(id, (request, now));
        id
    }

    pub(super) fn acknowledge(&mut self, id: PacketId, response: Response, state: &mut RemoteState) {
        let Some((request, _)) = self.pending.remove(&id) else { return };
        self.refused.remove(&request);
        match request {
            // The next connection retries a refused UNSUBSCRIBE. Messages without a route are discarded.
            Request::Unsubscribe(_) | Request::Retained(_) if response.0.is_failure() => {}
            _ if response.0.is_failure() => drop(self.refused.insert(request, response)),
            Request::Subscribe(filter, options) => drop(state.subscriptions.insert(filter, Some(options))),
            Request::Unsubscribe(filter) => drop(state.subscriptions.remove(&filter)),
            Request::State | Request::Retained(_) => {}
        }
    }

    /// Sends PINGREQ and retries rejected subscriptions.
    pub(super) fn ping(&mut self, now: Instant) {
        self.output.push(Packet::PingReq);
        let retries: Vec<_> = self.refused.keys().filter(|_| self.is_idle()).cloned().collect();
        for request in retries {
            if let Request::Subscribe(filter, options) = request {
                self.subscribe(&filter, options, now);
            }
        }
    }

    /// The time of the oldest request without a response.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.pending.values().map(|(_, since)| *since).min()
    }

    pub(super) fn allows_messages(&self, now: Instant) -> bool {
        self.pending
            .values()
            .all(|(request, since)| *request != Request::State && now - *since > START_DELAY_MAX)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Describes the first request without a response.
    pub(super) fn unanswered(&self) -> Option<String> {
        self.pending.values().next().map(|(request, _)| request.to_string())
    }

    pub(super) fn error(&self) -> Option<String> {
        let (request, response) = self.refused.first_key_value()?;
        Some(format!("the remote broker rejected {request}: {response}"))
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subscribe(filter, _) | Self::Retained(filter) => {
                write!(formatter, "the subscription to {filter}")
            }
            Self::Unsubscribe(filter) => write!(formatter, "the UNSUBSCRIBE for {filter}"),
            Self::State => formatter.write_str("the message to stateTopic"),
        }
    }
}
