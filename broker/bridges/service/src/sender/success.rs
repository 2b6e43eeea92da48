//! Remembers for all brokers that a version of a route has worked.
//!
//! The key `BRIDGE/routes/works/HASH` has the time of the first success, as 20 decimal digits.

use crate::host::Host;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::bridges::{Bridge, OutRoute};
use tidemill_runtime::clock::unix_ms;
use xxhash_rust::xxh3::xxh3_64;

const KEYS_MAX: usize = 1_024;

pub(super) struct Success {
    host: Arc<Host>,
    directory: String,
    key: String,
    /// Also set if the bridge keeps no messages.
    is_known: AtomicBool,
}

impl Success {
    pub(super) fn new(host: &Arc<Host>, bridge: &Bridge, route: &OutRoute, kind: &str) -> Self {
        let route = OutRoute { held: false, paused: false, ..route.clone() };
        let http = bridge.http.as_ref().map(|http| (&http.url, &http.headers, http.batch.is_some()));
        let hash = xxh3_64(&serde_json::to_vec(&(kind, route, http)).unwrap_or_default());
        let directory = format!("{}/routes/works/", bridge.name);
        let is_known = AtomicBool::new(bridge.kept_bytes == Some(0));
        Self { host: Arc::clone(host), key: format!("{directory}{hash:016x}"), directory, is_known }
    }

    /// Whether the first success is still missing. False while it could not be stored.
    pub(super) fn is_awaited(&self) -> bool {
        if self.is_known.load(Ordering::Relaxed) || !(self.host.may_keep)() {
            return false;
        }
        let is_stored = self.host.router.kept().get(&self.key).is_some();
        self.is_known.store(is_stored, Ordering::Relaxed);
        !is_stored
    }

    /// After a failed write, the next sender of this route writes the key.
    pub(super) fn record(&self) {
        self.is_known.store(true, Ordering::Relaxed);
        let mut stored = self.host.router.kept().list(&self.directory);
        stored.sort_by(|(_, first), (_, second)| second.cmp(first));
        let oldest = stored.into_iter().skip(KEYS_MAX - 1).map(|(key, _)| (key, Bytes::new()));
        let own = (self.key.clone(), format!("{:020}", unix_ms()).into());
        tokio::spawn(self.host.router.store_kept(oldest.chain([own]).collect()));
    }
}
