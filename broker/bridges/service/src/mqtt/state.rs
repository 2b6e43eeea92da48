//! What the bridge knows about its session on the remote broker. It is stored with the buffer.

use std::collections::BTreeMap;
use tidemill_contract::bridges::{BridgeMqtt, OutRoute};
use tidemill_core::stream::field::fields;
use tidemill_mapping::MqttRoute;

/// The QoS of a subscription, and whether its connection had the bridge bit.
pub(super) type Options = (u16, bool);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RemoteState {
    /// The URL and the client ID.
    remote: (String, String),
    /// All filters that the session may have. Only confirmed subscriptions have options.
    pub(super) subscriptions: BTreeMap<String, Option<Options>>,
    /// The filter and the topic template of each route whose retained messages were sent.
    retained: BTreeMap<String, String>,
}

impl RemoteState {
    pub(super) fn configure(&mut self, settings: &BridgeMqtt, routes: &[OutRoute]) {
        let remote = (settings.url.clone(), settings.client_id.clone());
        if self.remote != remote {
            // A new URL can refer to the same broker, so removed filters must still be unsubscribed.
            *self = Self { remote, retained: BTreeMap::new(), ..self.unconfirmed(&[]) };
        }
        let active = active_routes(routes);
        self.retained.retain(|filter, topic| active.get(filter) == Some(topic));
    }

    /// A copy without confirmed subscriptions. It also has the filters of `routes`.
    pub(super) fn unconfirmed(&self, routes: &[MqttRoute]) -> Self {
        let new =
            routes.iter().filter(|route| !route.is_paused).map(|route| route.filter.as_str().to_owned());
        let filters = self.subscriptions.keys().cloned().chain(new);
        Self { subscriptions: filters.map(|filter| (filter, None)).collect(), ..self.clone() }
    }

    pub(super) fn clear_session(&mut self) {
        self.subscriptions.clear();
        self.retained.clear();
    }

    pub(super) fn needs_retained(&self, route: &OutRoute) -> bool {
        !route.paused && !route.held && !self.retained.contains_key(&route.filter)
    }

    pub(super) fn set_retained_sent(&mut self, routes: &[OutRoute]) {
        self.retained = active_routes(routes);
    }
}

fn active_routes(routes: &[OutRoute]) -> BTreeMap<String, String> {
    routes
        .iter()
        .filter(|route| !route.paused && !route.held)
        .map(|route| (route.filter.clone(), route.topic.clone()))
        .collect()
}

fields!(RemoteState { remote, subscriptions, retained });

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::stream::field::Field;

    const GOLDEN: &[u8] = b"\x01\x01u\x01c\x02\x01a\x01\x01\x00\x01b\x00\x01\x01f\x01t";

    fn configured(url: &str, client_id: &str, topic: &str, paused: bool) -> RemoteState {
        let mut state = RemoteState::from_bytes(GOLDEN.into()).unwrap();
        let settings = BridgeMqtt { url: url.into(), client_id: client_id.into(), ..BridgeMqtt::default() };
        state.configure(
            &settings,
            &[OutRoute { filter: "f".into(), topic: topic.into(), paused, ..OutRoute::default() }],
        );
        state
    }

    #[test]
    fn the_stored_format_is_stable() {
        let state = configured("u", "c", "t", false);
        assert_eq!(state.subscriptions, [("a".into(), Some((1, false))), ("b".into(), None)].into());
        assert_eq!(state.to_bytes(), GOLDEN);
    }

    #[test]
    fn another_url_or_client_id_invalidates_the_state() {
        for state in [configured("v", "c", "t", false), configured("u", "d", "t", false)] {
            assert_eq!((state.subscriptions["a"], state.retained.len()), (None, 0));
        }
    }

    #[test]
    fn a_changed_or_paused_route_must_send_its_retained_messages_again() {
        for state in [configured("u", "c", "other", false), configured("u", "c", "t", true)] {
            assert_eq!((state.subscriptions["a"], state.retained.len()), (Some((1, false)), 0));
        }
    }
}
