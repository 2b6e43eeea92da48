//! Remembers for all brokers that a version of a route has worked.
//!
//! The key `BRIDGE/routes/works/HASH` has the time of the first success, as 20 decimal digits.
//!
//! While the key cannot be written, each broker remembers its own successes until it exits.

use crate::host::Host;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::bridges::{Bridge, InRoute, OutRoute};
use tidemill_core::message::Message;
use tidemill_runtime::clock::unix_ms;
use xxhash_rust::xxh3::xxh3_64;

const KEYS_MAX: usize = 1_024;

/// Whether each route of one plan has mapped a message.
#[derive(Default)]
pub(crate) struct RouteSuccesses {
    pub(crate) out: Vec<Arc<Success>>,
    pub(crate) inbound: Vec<Arc<Success>>,
    /// An HTTP target has accepted a result of the outbound route.
    pub(crate) accepted: Vec<Arc<Success>>,
}

#[derive(Debug)]
pub(crate) struct Success {
    directory: String,
    key: String,
    /// With `keptBytes: 0`, no message waits for the first success.
    is_optional: bool,
    is_known: AtomicBool,
    is_unstored: AtomicBool,
    is_replaced: AtomicBool,
}

impl RouteSuccesses {
    pub(crate) fn new(bridge: &Bridge) -> Self {
        let success = |version: serde_json::Result<Vec<u8>>| {
            Arc::new(Success::new(bridge, &version.unwrap_or_default()))
        };
        let inbound = |route: &InRoute| {
            success(serde_json::to_vec(&("in", InRoute { paused: false, rate: None, ..route.clone() })))
        };
        let http = bridge.http.as_ref().map(|http| (&http.url, &http.headers, http.batch.is_some()));
        let outbound = |kind: &str| {
            let routes =
                bridge.out.iter().map(|route| OutRoute { held: false, paused: false, ..route.clone() });
            routes.map(|route| success(serde_json::to_vec(&(kind, route, http)))).collect()
        };
        Self {
            out: outbound("mapped"),
            inbound: bridge.inbound.iter().map(inbound).collect(),
            accepted: outbound("accepted"),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Success>> {
        self.out.iter().chain(&self.inbound).chain(&self.accepted)
    }

    pub(crate) fn store(&self, host: &Host) {
        self.all().for_each(|success| success.store(host));
    }

    pub(crate) fn mark_replaced(&self) {
        for success in self.all() {
            success.is_replaced.store(true, Ordering::Relaxed);
        }
    }
}

impl Success {
    fn new(bridge: &Bridge, version: &[u8]) -> Self {
        let directory = format!("{}/routes/works/", bridge.name);
        Self {
            key: format!("{directory}{:016x}", xxh3_64(version)),
            directory,
            is_optional: bridge.kept_bytes == Some(0),
            is_known: AtomicBool::new(false),
            is_unstored: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
        }
    }

    /// Whether failed messages must wait for the first success.
    pub(crate) fn is_awaited(&self, host: &Host) -> bool {
        !self.is_optional && self.is_missing(host)
    }

    /// Whether the route has never worked.
    pub(crate) fn is_missing(&self, host: &Host) -> bool {
        if self.is_known.load(Ordering::Relaxed) {
            return false;
        }
        let is_stored = host.router.kept().get(&self.key).is_some();
        !self.is_known.fetch_or(is_stored, Ordering::Relaxed) && !is_stored
    }

    /// Whether the bridge has a later plan.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Relaxed)
    }

    /// The route has a result for `message`. [`Self::store`] writes the key later.
    pub(crate) fn note(&self, message: &Message) {
        // A deletion skips the steps.
        if !(self.is_known.load(Ordering::Relaxed) || message.retain && message.payload.is_empty()) {
            self.set_known();
        }
    }

    /// Notes a success and stores it.
    pub(crate) fn record(&self, host: &Host) {
        self.set_known();
        self.store(host);
    }

    fn set_known(&self) {
        self.is_known.store(true, Ordering::Relaxed);
        self.is_unstored.store(true, Ordering::Relaxed);
    }

    /// After a failed write, the next plan or broker with this route writes the key.
    fn store(&self, host: &Host) {
        if !self.is_unstored.load(Ordering::Relaxed) {
            return;
        }
        self.is_unstored.store(false, Ordering::Relaxed);
        if host.router.kept().get(&self.key).is_some() {
            return;
        }
        let mut stored = host.router.kept().list(&self.directory);
        stored.sort_by(|(_, first), (_, second)| second.cmp(first));
        let oldest = stored.into_iter().skip(KEYS_MAX - 1).map(|(key, _)| (key, Bytes::new()));
        let own = (self.key.clone(), format!("{:020}", unix_ms()).into());
        tokio::spawn(host.router.store_kept(oldest.chain([own]).collect()));
    }
}
