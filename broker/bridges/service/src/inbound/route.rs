//! One inbound route on this broker, and the state that its activities share.

use super::clients::{Connection, Source};
use super::group::Group;
use super::progress::GroupPositions;
use super::readers::Readers;
use super::slot::Slot;
use super::{inspection, progress, reading};
use crate::bridge::{Bridge, BridgeMap, Plan};
use crate::host::Host;
use crate::success::Success;
use crate::task::{Backlog, TaskStatus};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_kafka::Offsets;
use tidemill_mapping::RecordRoute;
use tokio::sync::{Notify, watch};

pub(super) struct Route {
    pub(super) host: Arc<Host>,
    pub(super) bridge: Arc<Bridge>,
    pub(super) bridges: watch::Receiver<BridgeMap>,
    /// When this broker first had the route in its config.
    pub(super) configured_ms: u64,
    pub(super) connection: Arc<Connection>,
    /// `$bridge/NAME/TOPIC`, the stream name in the addresses of its slots.
    pub(super) name: String,
    pub(super) topic: String,
    pub(super) state: Mutex<State>,
    /// Tells `reading` that another activity has changed the state.
    pub(super) changed: Notify,
    pub(super) inspect_now: Notify,
    pub(super) copy_now: Notify,
    status: Arc<TaskStatus>,
}

#[derive(Default)]
pub(super) struct State {
    /// `None` while the topic is unavailable.
    pub(super) source: Option<Source>,
    pub(super) slots: BTreeMap<u16, Slot>,
    pub(super) readers: Readers,
    pub(super) inspection_error: Option<String>,
    /// The last known end offsets.
    pub(super) ends: Offsets,
    pub(super) lag_error: Option<String>,
    /// The positions of the last finished copy to the consumer group, also if it failed.
    pub(super) last_copy: GroupPositions,
}

/// A route in one version of the config.
pub(super) struct Definition {
    pub(super) plan: Arc<Plan>,
    index: usize,
}

impl Definition {
    pub(super) fn route(&self) -> &RecordRoute {
        &self.plan.mapping.from_kafka[self.index]
    }

    pub(super) fn success(&self) -> &Arc<Success> {
        &self.plan.successes.inbound[self.index]
    }

    pub(super) fn is_paused(&self) -> bool {
        self.route().definition.paused
    }
}

impl Route {
    pub(super) fn new(
        host: &Arc<Host>,
        bridge: &Arc<Bridge>,
        bridges: watch::Receiver<BridgeMap>,
        connection: Arc<Connection>,
        name: &str,
        topic: &str,
    ) -> Self {
        Self {
            host: Arc::clone(host),
            bridge: Arc::clone(bridge),
            bridges,
            configured_ms: bridge.plan().map_or(u64::MAX, |plan| plan.applied_ms),
            connection,
            name: name.to_owned(),
            topic: topic.to_owned(),
            state: Mutex::default(),
            changed: Notify::new(),
            inspect_now: Notify::new(),
            copy_now: Notify::new(),
            status: bridge.context.monitor.task(format!("in/{topic}")),
        }
    }

    /// Runs until the route is removed or the broker owns no group.
    pub(super) async fn run(&self, groups: watch::Receiver<Vec<Arc<Group>>>) {
        tokio::select! {
            biased;
            () = reading::run(self, groups) => {}
            () = inspection::run(self) => {}
            () = progress::measure_lag(self) => {}
            () = progress::copy_positions(self) => {}
        }
    }

    /// `None` after the route was removed.
    pub(super) fn definition(&self) -> Option<Definition> {
        self.find_in(self.bridge.plan())
    }

    fn find_in(&self, plan: Option<Arc<Plan>>) -> Option<Definition> {
        let plan = plan?;
        let index = plan.mapping.from_kafka.iter().position(|route| route.from() == self.topic)?;
        Some(Definition { plan, index })
    }

    pub(super) fn source(&self) -> Option<Source> {
        self.state.lock().source.clone()
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.changed.notify_one();
        change(&mut self.state.lock())
    }

    pub(super) fn note_missing_topic(&self, bootstrap_servers: &str) {
        self.update(|state| {
            for slot in state.slots.values_mut() {
                slot.addition.missing_in = Some(bootstrap_servers.to_owned());
            }
        });
    }

    pub(super) fn report(&self, state: &State, is_paused: bool) {
        let State { slots, readers, ends, .. } = state;
        let lag = |(partition, position): (&u16, &u64)| {
            let fetched = readers.all.get(partition).map(|reader| &reader.fetched);
            ends.get(partition).max(fetched).map_or(0, |end| end.saturating_sub(*position))
        };
        let error = (state.inspection_error.clone())
            .or_else(|| slots.values().find_map(|slot| slot.error.clone()))
            .or_else(|| readers.all.values().find_map(|reader| reader.error()))
            .or_else(|| state.lag_error.clone());
        // The state `paused` promises that the route no longer writes to the consumer group.
        let has_paused = is_paused
            && readers.all.is_empty()
            && slots.values().all(Slot::is_stored)
            && progress::stored_positions(state) == state.last_copy;
        let is_ready = state
            .source
            .as_ref()
            .is_some_and(|source| slots.values().all(|slot| slot.is_ready(&source.layout, is_paused)));
        self.status.set_backlog(Backlog {
            messages: slots.values().flat_map(|slot| &slot.current).flat_map(|it| &it.offsets).map(lag).sum(),
            oldest_ms: readers.all.values().filter_map(|reader| reader.oldest_ms()).min(),
            is_held: false,
            stall: error.clone().filter(|_| !has_paused),
        });
        self.status.set_state(if has_paused && (is_ready || error.is_some()) {
            BridgeState::Paused
        } else if is_ready {
            BridgeState::Running
        } else {
            BridgeState::Connecting
        });
    }
}
