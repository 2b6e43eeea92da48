//! The receive requests that wait for one stream at this broker. They share one watch request per partition.

use super::Owners;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{Query, Reply, Request};
use tidemill_core::stream::key::Address;
use tidemill_core::stream::wake::{EPOCH_SHIFT, WakeKey};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

#[derive(Default)]
pub(super) struct Waiters(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    next_id: u64,
    by_key: BTreeMap<(WakeKey, u64), Arc<Notify>>,
    /// Invariant: removing or replacing a watch wakes all requests.
    watches: BTreeMap<Partition, Watch>,
}

struct Watch {
    /// The task reports all changes after this version.
    from: u64,
    _task: AbortOnDropHandle<()>,
}

/// The registration of one request.
pub(super) struct Waiter<'a> {
    state: &'a Arc<Mutex<State>>,
    id: u64,
    keys: [Option<WakeKey>; 2],
    woken: Arc<Notify>,
}

impl Waiters {
    /// Must precede the first read, so that a change between a read and the wait is not lost.
    pub(super) fn register(&self, query: &Query) -> Waiter<'_> {
        let keys = [
            Some(query.filter.as_ref().map_or(WakeKey::UNFILTERED, WakeKey::filter)),
            query.taker.as_ref().map(|taker| WakeKey::consumer(&taker.consumer)),
        ];
        let (woken, mut state) = (Arc::new(Notify::new()), self.0.lock());
        state.next_id += 1;
        let id = state.next_id;
        state.by_key.extend(keys.into_iter().flatten().map(|key| ((key, id), Arc::clone(&woken))));
        Waiter { state: &self.0, id, keys, woken }
    }
}

impl Waiter<'_> {
    /// Ensures that a relevant change after `version` wakes this request.
    pub(super) fn watch(&self, owners: &Arc<Owners>, address: Address, version: u64) {
        let mut state = self.state.lock();
        if let Some(watch) = state.watches.get(&address.partition) {
            if version < watch.from {
                return self.woken.notify_one();
            }
            if version >> EPOCH_SHIFT == watch.from >> EPOCH_SHIFT {
                return;
            }
            // The previous owner may never respond.
            state.wake_all();
        }
        let partition = address.partition;
        let task = owners.run(follow(Arc::downgrade(self.state), Arc::clone(owners), address, version));
        state.watches.insert(partition, Watch { from: version, _task: task });
    }

    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        for key in self.keys.into_iter().flatten() {
            state.by_key.remove(&(key, self.id));
        }
    }
}

impl State {
    fn wake_all(&self) {
        self.by_key.values().for_each(|woken| woken.notify_one());
    }
}

/// Ends when no request waits, or when the owner does not report keys. The next wait starts a new task.
async fn follow(state: Weak<Mutex<State>>, owners: Arc<Owners>, address: Address, mut version: u64) {
    loop {
        let reply = owners.ask(&address, &Request::WatchKeys { version }).await;
        let Some(state) = state.upgrade() else { return };
        let mut state = state.lock();
        if let Ok(Reply::Woken { version: next, keys }) = reply
            && !state.by_key.is_empty()
        {
            version = next;
            for key in keys {
                state.by_key.range((key, 0)..=(key, u64::MAX)).for_each(|(_, woken)| woken.notify_one());
            }
        } else {
            state.watches.remove(&address.partition);
            return state.wake_all();
        }
    }
}
