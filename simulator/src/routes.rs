//! The topics whose messages reach a subscriber through more than its own session.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) name: &'static str,
    pub(crate) topic: &'static str,
    /// Persistent sessions subscribe to it at QoS 1, and never unsubscribe.
    pub(crate) filter: &'static str,
}

pub(crate) const SHARED: Route =
    Route { name: "a shared subscription", topic: "jobs", filter: "$share/workers/jobs" };
pub(crate) const STREAM: Route =
    Route { name: "a stream", topic: "events", filter: "$share/workers/$stream/events/@earliest" };
pub(crate) const UPLINK: Route = Route { name: "an outbound bridge route", topic: "up", filter: "up" };
pub(crate) const DOWNLINK: Route = Route { name: "an inbound bridge route", topic: "down", filter: "down" };

pub(crate) const ROUTES: [Route; 4] = [SHARED, STREAM, UPLINK, DOWNLINK];
