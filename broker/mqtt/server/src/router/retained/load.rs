//! Loads the stored retained messages when the broker starts.

use super::copy::SharedLog;
use super::internal::row_id;
use super::{Internal, Retained, Router};
use bytestring::ByteString;
use std::sync::Arc;
use tidemill_auth::access::AccessControl;
use tidemill_core::message::Message;
use tidemill_core::retained::{RetainedStore, stored};
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::retained::{LoadError, RetainedEntry, RetainedLog, RetainedStorage};

/// Damaged messages that are logged one by one. Others are only counted.
const LOGGED_MAX: u64 = 100;

/// Number of stored messages that were not loaded.
#[derive(Default)]
struct Found {
    expired: u64,
    damaged: u64,
    no_room: u64,
}

impl Router {
    /// Makes the router retain messages, in at most `bytes_max` bytes of memory, and loads those of its own storage in the order of their
    /// topics. Messages that do not fit or are damaged are not served, but stay in the log until a newer message of the topic
    /// replaces them. Call it at most once, before anything is published. A shared log is read by
    /// [`Router::follow_retained`].
    ///
    /// # Errors
    ///
    /// [`LoadError`]: the broker must not serve.
    pub async fn serve_retained(
        &self,
        bytes_max: u64,
        storage: Option<RetainedStorage>,
        gate: &AccessControl,
    ) -> Result<(), LoadError> {
        let internal = Internal {
            bans: Arc::clone(gate.bans()),
            kept: Arc::clone(&self.kept),
            users: Arc::clone(gate.user_table()),
            tenants: Arc::clone(gate.tenants()),
        };
        let (log, shared) = match storage {
            Some(RetainedStorage::Own(log)) => (Some(log), None),
            Some(RetainedStorage::Shared(log)) => (None, Some(SharedLog::new(log))),
            None => (None, None),
        };
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let mut store = RetainedStore::new();
        if let Some(log) = &log {
            let found = load(&mut store, bytes_max, &**log, &internal).await?;
            self.metrics.set_retained(store.len(), store.bytes());
            self.metrics.set_retained_left(found.damaged, found.no_room);
            found.log(&store);
        }
        if shared.is_some() {
            internal.bans.begin_load();
            internal.users.begin_load();
            internal.tenants.begin_load();
        }
        let is_first =
            self.retained.set(Retained { shared, ..Retained::new(bytes_max, store, log, internal) }).is_ok();
        debug_assert!(is_first, "a router begins to retain once");
        Ok(())
    }
}

/// Loads batch by batch. Each one starts after the last topic of the one before, so this terminates.
async fn load(
    store: &mut RetainedStore,
    bytes_max: usize,
    log: &dyn RetainedLog,
    internal: &Internal,
) -> Result<Found, LoadError> {
    let mut found = Found::default();
    let mut next = log.load(None);
    loop {
        let entries = next.await?;
        let Some(last) = entries.last() else { return Ok(found) };
        // Read the next batch while this one is processed.
        next = log.load(Some(last.topic.clone()));
        let now_ms = unix_ms();
        for entry in entries {
            let version = entry.version;
            let Some(message) = found.decode(entry) else { continue };
            if let Some(id) = row_id(&message.topic) {
                internal.apply(id, &message.payload, version);
            } else if message.is_expired(now_ms) {
                found.expired += 1;
                log.store(message.topic.text(), None, None);
            } else if store.set(Arc::new(message), bytes_max, now_ms).is_err() {
                found.no_room += 1;
            }
        }
        log.until_uncongested().await;
    }
}

impl Found {
    fn decode(&mut self, entry: RetainedEntry) -> Option<Message> {
        let named = String::from_utf8_lossy(&entry.topic).into_owned();
        let topic = ByteString::try_from(entry.topic).ok().and_then(|text| TopicName::parse(text).ok());
        let error = match topic.map(|topic| stored::decode(topic, entry.message)) {
            Some(Ok(message)) => return Some(message),
            Some(Err(error)) => error.to_string(),
            None => "the key is not a valid topic".to_owned(),
        };
        self.damaged += 1;
        if self.damaged <= LOGGED_MAX {
            tracing::error!(
                topic = named,
                error,
                "skipping a corrupt retained message; the next retained publish to the topic replaces it"
            );
        }
        None
    }

    fn log(&self, store: &RetainedStore) {
        let Self { expired, damaged, no_room } = self;
        if *no_room > 0 {
            tracing::error!(
                messages = no_room,
                "limits.retainedBytes is too low to load all retained messages; the excess messages remain \
                 stored but are not delivered"
            );
        }
        if *damaged > 0 {
            tracing::error!(messages = damaged, "skipped corrupt retained messages");
        }
        tracing::info!(messages = store.len(), bytes = store.bytes(), expired, "retained messages loaded");
    }
}
