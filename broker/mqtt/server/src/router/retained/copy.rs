//! Keeps the in-memory store in sync with the shared retained log. It follows the log, notifies subscribers when the
//! copy is up to date, and fences dead brokers.

use super::internal::{Internal, internal_message, row_id};
use super::log_end::{LogEnd, PeerAppendEnd, RETRY, reach, retry};
use super::pending::PendingPublishes;
use super::{Retained, Router};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, Validity};
use tidemill_core::fence::{self, Fence};
use tidemill_core::member::Member;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::record::Record;
use tidemill_core::retained::Search;
use tidemill_core::retained::copy::Versions;
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::clock::boot_time_nanos;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::retained::RETAINED_PARTITION;
use tidemill_store::retained::{CompactedLog, CompactionKey};
use tidemill_store::{AppendDone, Bounds, ReadError, ReadEvent, Sequence, StoredRecord};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

/// A copy that was not up to date for so long may have missed clears that are compacted away: it is read anew.
const STALE_AFTER: Duration = Duration::from_secs(12 * 3_600);
/// How often that is checked if nobody subscribes.
const CHECK_EVERY: Duration = Duration::from_secs(600);
/// How long SUBACKs wait for the copy, so that retained messages follow them at once.
const SUBACK_WAIT: Duration = Duration::from_secs(1);
/// Unreadable records that are logged one by one.
const LOGGED_MAX: u64 = 100;

pub(super) struct SharedLog {
    log: Arc<dyn CompactedLog>,
    end: LogEnd,
    pub(super) pending: PendingPublishes,
    /// Locked before the store.
    versions: Mutex<Versions>,
    /// Counts the questions whether the copy is up to date; the first is that of the start.
    asked: watch::Sender<u64>,
    answered: watch::Sender<u64>,
    /// Since when the log is being asked.
    asking_since: Mutex<Option<Instant>>,
}

impl SharedLog {
    pub(super) fn new(log: Arc<dyn CompactedLog>) -> Self {
        Self {
            end: LogEnd::new(Arc::clone(&log)),
            log,
            pending: PendingPublishes::default(),
            versions: Mutex::default(),
            asked: watch::Sender::new(1),
            answered: watch::Sender::new(0),
            asking_since: Mutex::default(),
        }
    }

    /// Appends the record of `message`.
    pub(super) fn append(&self, message: &Message, record: impl Fn(Sequence) -> Record, done: AppendDone) {
        self.end.append(CompactionKey::of(message), &mut |place| record(place).encode(), done);
    }

    pub(super) fn is_overtaken(&self, version: Offset, message: &Message, own: &Member) -> bool {
        self.versions.lock().is_overtaken(version, message, own)
    }

    pub(super) fn read_to(&self) -> Offset {
        self.versions.lock().read_to()
    }

    /// Answers all questions that wait with one query for the end of the log. Returns when the copy is stale.
    async fn answer(
        &self,
        read_to: watch::Receiver<Offset>,
        internal: &Internal,
        own: &Member,
        ask: &PeerAppendEnd,
    ) {
        let (mut asked, mut current_at) = (self.asked.subscribe(), boot_time_nanos());
        loop {
            self.asking_since.lock().get_or_insert_with(Instant::now);
            // A broker can start while the log accepts no appends.
            let question = if *self.answered.borrow() == 0 {
                reach(&read_to, self.end.reported().await).await;
                1
            } else {
                let question = *asked.borrow();
                self.end.catch_up(&read_to, own, ask).await;
                question
            };
            let before = std::mem::replace(&mut current_at, boot_time_nanos());
            if Duration::from_nanos(current_at - before) > STALE_AFTER {
                return;
            }
            *self.asking_since.lock() = None;
            internal.users.finish_load(*read_to.borrow());
            internal.tenants.finish_load();
            internal.bans.finish_load();
            self.answered.send_replace(question);
            drop(timeout(CHECK_EVERY, asked.wait_for(|asked| *asked > question)).await);
        }
    }
}

impl Router {
    pub(super) fn shared_retained(&self) -> Option<(&Retained, &SharedLog)> {
        let retained = self.retained.get()?;
        Some((retained, retained.shared.as_ref()?))
    }

    /// Whether the retained messages here are a copy, which may be behind.
    #[must_use]
    pub fn has_retained_copy(&self) -> bool {
        self.shared_retained().is_some()
    }

    /// Whether this broker has what was retained before it started.
    #[must_use]
    pub fn has_loaded_retained(&self) -> bool {
        self.shared_retained().is_none_or(|(_, shared)| *shared.answered.borrow() > 0)
    }

    /// Completes when this broker has all that was retained before the call; not while the log is away.
    pub fn catch_up_retained(&self) -> BoxFuture<'static, ()> {
        let Some((_, shared)) = self.shared_retained() else { return std::future::ready(()).boxed() };
        shared.asked.send_modify(|asked| *asked += 1);
        let (question, mut answered) = (*shared.asked.borrow(), shared.answered.subscribe());
        async move { drop(answered.wait_for(|answered| *answered >= question).await) }.boxed()
    }

    /// The offset after the last append of this broker to a shared retained log.
    #[must_use]
    pub fn retained_append_end(&self) -> Offset {
        self.shared_retained().map_or(0, |(_, shared)| shared.end.appended())
    }

    /// How long a SUBACK waits for the copy: not at all if others have waited in vain.
    #[must_use]
    pub fn retained_patience(&self) -> Duration {
        let since = self.shared_retained().and_then(|(_, shared)| *shared.asking_since.lock());
        SUBACK_WAIT.saturating_sub(since.map(|since| since.elapsed()).unwrap_or_default())
    }

    /// Takes a change before the reader brings it. Call it before the message is delivered.
    pub(in crate::router) fn copy_ahead(&self, message: &Message, version: Offset) {
        let Some((retained, shared)) = self.shared_retained() else { return };
        let mut versions = shared.versions.lock();
        if versions.handle_routed(&message.topic, version) {
            retained.set_in_memory(message, &self.metrics, unix_ms());
        }
    }

    /// Runs all that a shared log needs. Returns when the other brokers have fenced this one, which must end then.
    pub async fn follow_retained(
        self: Arc<Self>,
        view: watch::Receiver<Arc<ClusterView>>,
        validity: Arc<Validity>,
        ask: PeerAppendEnd,
    ) {
        let Some((retained, shared)) = self.shared_retained() else { return std::future::pending().await };
        tokio::select! {
            () = self.keep_copy(retained, shared, &ask) => {}
            () = self.route_pending(shared) => {}
            () = self.fence_former_members(shared, view, &validity) => {}
        }
        if validity.is_valid() {
            warn!("broker was fenced by its peers; its retained publishes are ignored");
        }
    }

    async fn keep_copy(&self, retained: &Retained, shared: &SharedLog, ask: &PeerAppendEnd) {
        loop {
            let (progress, read_to) = watch::channel(0);
            tokio::select! {
                () = self.read_changes(retained, shared, &progress) => {}
                () = shared.answer(read_to, &retained.internal, &self.own, ask) => {}
            }
            if shared.versions.lock().is_fenced(self.own.incarnation) {
                return;
            }
            warn!("cannot update the local copy of the retained messages; reloading all of them");
            sleep(RETRY).await;
            self.drop_copy(retained, shared);
        }
    }

    /// Keeps only the messages of the broker itself.
    fn drop_copy(&self, retained: &Retained, shared: &SharedLog) {
        let mut versions = shared.versions.lock();
        *versions = Versions::default();
        retained.internal.bans.begin_reload();
        retained.internal.users.begin_load();
        retained.internal.tenants.begin_load();
        self.kept.clear();
        let former = std::mem::take(&mut *retained.store.write());
        let (filter, now_ms) = (TopicFilter::parse("$SYS/#").expect("it is a filter"), unix_ms());
        former.search(Search { filter: &filter, from: None, visits_max: usize::MAX, now_ms }, |message| {
            if message.topic.is_of_broker() {
                retained.set_in_memory(message, &self.metrics, now_ms);
            }
            ControlFlow::Continue(())
        });
    }

    /// Returns when the log does not have the reader's position, or this broker is fenced.
    async fn read_changes(&self, retained: &Retained, shared: &SharedLog, progress: &watch::Sender<Offset>) {
        let Bounds { start, end: first_end } = retry(|| shared.log.bounds(RETAINED_PARTITION)).await;
        let mut reader = shared.log.reader(RETAINED_PARTITION, start);
        let mut unreadable = 0;
        let mut pass_over = |offset: Offset| {
            shared.versions.lock().pass_to(offset + 1);
            unreadable += 1;
            self.metrics.set_retained_left(unreadable, 0);
            if unreadable <= LOGGED_MAX {
                error!(
                    offset,
                    "skipping a retained message record: it is corrupt, or another program wrote it"
                );
            }
        };
        while !shared.versions.lock().is_fenced(self.own.incarnation) {
            match reader.next().await {
                Ok(ReadEvent::Records(records)) => {
                    records
                        .into_iter()
                        .filter_map(|stored| self.copy_record(retained, shared, stored).err())
                        .for_each(&mut pass_over);
                }
                // Compaction may have left a gap at the end.
                Ok(ReadEvent::End(end)) => shared.versions.lock().pass_to(end.max(first_end)),
                Err(ReadError::Damaged { offset, .. }) => {
                    pass_over(offset);
                    reader = shared.log.reader(RETAINED_PARTITION, offset + 1);
                }
                Err(ReadError::OutOfRange { .. }) => return,
                Err(ReadError::Unavailable { .. } | ReadError::Closed) => sleep(RETRY).await,
            }
            let read_to = shared.versions.lock().read_to();
            if read_to >= first_end {
                self.append_hidden(retained, shared);
            }
            if progress.send_replace(read_to) < first_end && read_to >= first_end {
                let store = retained.store.read();
                info!(messages = store.len(), bytes = store.bytes(), "retained messages loaded");
            }
            tokio::task::yield_now().await;
        }
    }

    /// Fails with the offset of a record that is no change.
    fn copy_record(
        &self,
        retained: &Retained,
        shared: &SharedLog,
        stored: StoredRecord,
    ) -> Result<(), Offset> {
        let is_change = |message: &Message| {
            message.retain && !message.topic.is_of_broker()
                || message.topic.as_str() == fence::TOPIC
                || row_id(&message.topic).is_some()
        };
        let record = Record::decode(stored.bytes)
            .ok()
            .filter(|record| is_change(&record.message))
            .ok_or(stored.offset)?;
        let (mut versions, now_ms) = (shared.versions.lock(), unix_ms());
        if versions.handle_read(stored.offset, &record, now_ms) {
            match row_id(&record.message.topic) {
                Some(id) => retained.internal.apply(id, &record.message.payload, stored.offset),
                None => retained.set_in_memory(&record.message, &self.metrics, now_ms),
            }
        }
        Ok(())
    }

    /// Every broker does it, so it does not matter if one fails.
    fn append_hidden(&self, retained: &Retained, shared: &SharedLog) {
        let mut versions = shared.versions.lock();
        for topic in versions.take_hidden() {
            let message = match row_id(&topic) {
                Some(id) => Some(internal_message(id, retained.internal.payload(id))),
                None => retained.store.read().get(&topic, 0).cloned(),
            };
            let message = message.unwrap_or_else(|| Arc::new(Message::clearing(topic, unix_ms())));
            let read_to = Some(versions.read_to().into());
            shared.append(
                &message,
                |place| Record { mark: true, ..self.record(&message, read_to, place) },
                Box::new(drop),
            );
        }
    }

    /// An append of a dead broker may still be on its way, and must not replace a newer value.
    async fn fence_former_members(
        &self,
        shared: &SharedLog,
        mut view: watch::Receiver<Arc<ClusterView>>,
        validity: &Validity,
    ) {
        let mut known = BTreeSet::new();
        loop {
            let current = Arc::clone(&view.borrow_and_update());
            let members = current.members.values().map(|info| &info.member);
            shared.end.set_peers(members.clone().filter(|member| **member != self.own).cloned().collect());
            let members: BTreeSet<_> = members.map(|member| member.incarnation).collect();
            let fence =
                Fence { attempts: Vec::new(), brokers: known.difference(&members).copied().collect() };
            if !fence.brokers.is_empty() && members.contains(&self.own.incarnation) && validity.is_valid() {
                shared.end.append_fence(&fence, &self.own, Box::new(drop));
            }
            known = members;
            if view.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
