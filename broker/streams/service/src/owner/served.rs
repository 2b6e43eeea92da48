//! One partition of a stream while this broker owns it: what its loops and its callers share, and its commits.

use super::StreamOwner;
use super::block::BlockReader;
use super::buffer::BufferPartition;
use super::definition::{Defined, rules};
use super::fetch::Fetcher;
use super::monitor::{Count, Work};
use super::{archiver, consumer_metrics, fold};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidemill_archive::Archive;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::stream::key::Address;
use tidemill_core::stream::partition::StreamPartition;
use tidemill_core::stream::wake::{EPOCH_SHIFT, WakeHistory, WakeKey};
use tidemill_core::tenant::Tenant;
use tidemill_owner::release::Release;
use tidemill_owner::stream_state::Store;
use tidemill_runtime::clock::to_calendar_ms;
use tidemill_store::{Bounds, Log, ReadError};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// What nobody waits for is stored this often.
pub(super) const TICK: Duration = Duration::from_secs(1);
const AHEAD_MS_MAX: u64 = 60_000;
/// An archive that works may fall so far behind `hotBytes`.
const BEHIND_BYTES_MAX: u64 = 1 << 30;

static NUMBERS: AtomicU64 = AtomicU64::new(0);

pub(super) struct ServedPartition {
    pub(super) owner: Arc<StreamOwner>,
    pub(super) address: Address,
    pub(super) name: String,
    /// The stream is the buffer of a bridge.
    pub(super) is_buffer: bool,
    pub(super) tenant: Option<Tenant>,
    /// Names it in the cache.
    pub(super) number: u64,
    pub(super) epoch: OwnerEpoch,
    pub(super) log: Arc<dyn Log>,
    pub(super) fetcher: Fetcher,
    pub(super) blocks: BlockReader,
    pub(super) head: Mutex<fold::Head>,
    /// Held while a loss is accepted.
    pub(super) accepting: tokio::sync::Mutex<()>,
    /// Rises whenever a receive that waits may get something. That of a later owner is higher.
    pub(super) version: watch::Sender<u64>,
    pub(super) wakes: Mutex<WakeHistory>,
    pub(super) ended: CancellationToken,
    pub(super) is_archive_away: AtomicBool,
    partition: Mutex<StreamPartition>,
    commits: watch::Sender<Commits>,
    commit_wanted: Notify,
}

#[derive(Default)]
struct Commits {
    begun: u64,
    done: u64,
    under_way_since: Option<Instant>,
}

impl ServedPartition {
    pub(super) fn new(
        owner: &Arc<StreamOwner>,
        address: &Address,
        epoch: OwnerEpoch,
        partition: StreamPartition,
        log: &Arc<dyn Log>,
        defined: &Defined,
    ) -> Arc<Self> {
        let version = u64::from(epoch.0) << EPOCH_SHIFT;
        Arc::new(Self {
            owner: Arc::clone(owner),
            address: address.clone(),
            name: defined.stream.name.clone(),
            is_buffer: defined.stream.buffer_of().is_some(),
            tenant: defined.stream.tenant.as_deref().map(Tenant::new),
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            epoch,
            log: Arc::clone(log),
            fetcher: Fetcher::default(),
            blocks: BlockReader::default(),
            head: Mutex::default(),
            accepting: tokio::sync::Mutex::default(),
            version: watch::Sender::new(version),
            wakes: Mutex::new(WakeHistory::new(version)),
            ended: CancellationToken::new(),
            is_archive_away: AtomicBool::new(false),
            partition: Mutex::new(partition),
            commits: watch::Sender::default(),
            commit_wanted: Notify::new(),
        })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self: Arc<Self>, store: &mut Store, release: Release) {
        let _ends = self.ended.drop_guard_ref();
        let serving = async {
            fold::prepare(&self).await;
            self.owner.served.lock().insert(self.address.clone(), Arc::clone(&self));
            let bridge = self.defined().and_then(|defined| defined.stream.buffer_of().map(str::to_owned));
            let buffer = bridge.map(|bridge| BufferPartition { bridge, served: Arc::clone(&self), release });
            let sending = OptionFuture::from(buffer.map(&self.owner.buffer_sender));
            tokio::join!(
                fold::run(&self),
                sending,
                self.tick(),
                archiver::run(&self),
                consumer_metrics::run(&self),
                self.fetcher.read_ahead(&self)
            );
        };
        tokio::join!(self.store(store), serving);
    }

    /// Gives the partition an input, after the time.
    pub(super) fn with<T>(&self, input: impl FnOnce(&mut StreamPartition) -> T) -> T {
        let mut partition = self.partition.lock();
        partition.handle_time(self.owner.now());
        let output = input(&mut partition);
        for run in partition.poll_closed() {
            if !self.is_buffer {
                partition.index_topics(&run);
            }
            self.owner.cache.insert(self.number, run);
        }
        output
    }

    /// Completes when every change before the call is committed; never for a former owner.
    pub(super) async fn commit(&self) {
        let mut commits = self.commits.subscribe();
        let begun = commits.borrow().begun;
        self.commit_wanted.notify_one();
        drop(commits.wait_for(|commits| commits.done > begun).await);
    }

    /// The bounds of the log, as offsets of the stream.
    pub(super) async fn bounds(&self) -> Result<Bounds, ReadError> {
        let shift = self.with(|partition| partition.shift());
        let Bounds { start, end } = self.log.bounds(self.address.partition).await?;
        Ok(Bounds { start: start + shift, end: end + shift })
    }

    /// How long the present commit has taken.
    pub(super) fn commit_age(&self) -> Duration {
        self.commits.borrow().under_way_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    async fn store(&self, store: &mut Store) {
        loop {
            self.commit_wanted.notified().await;
            self.commits.send_modify(|commits| {
                commits.begun += 1;
                commits.under_way_since = Some(Instant::now());
            });
            store.commit(self.with(StreamPartition::poll_writes)).await;
            self.commits.send_modify(|commits| {
                commits.done = commits.begun;
                commits.under_way_since = None;
            });
        }
    }

    async fn tick(&self) {
        let (mut every, mut definitions) =
            (tidemill_runtime::tick::every(TICK), self.owner.definitions.clone());
        loop {
            tokio::select! { _ = every.tick() => {} Ok(()) = definitions.changed() => {} }
            let Some(defined) = self.defined() else { continue };
            let mut rules = rules(&defined.stream, self.owner.parts.state.entry_bytes_max());
            if self.log.has_wrong_clock() {
                rules.retention_ms = u64::MAX;
            }
            let (status, seam) = self.with(|partition| {
                partition.set_rules(rules);
                partition.handle_tick();
                if partition.has_changed() {
                    self.commit_wanted.notify_one();
                }
                (partition.status(), partition.seam())
            });
            self.wake_pending(None);
            self.fetcher.tick(self);
            self.blocks.tick(seam);
            let slack = if self.is_archive_away.load(Ordering::Relaxed) { 0 } else { BEHIND_BYTES_MAX };
            let is_full = rules
                .archive
                .is_some_and(|archive| status.hot_bytes.saturating_sub(slack) > archive.hot_bytes);
            if defined.stream.buffer_of().is_none() {
                self.set_full(is_full);
            }
            self.tell(
                Work::Append,
                is_full.then_some("the stream is full: publishers are blocked until archiving catches up"),
            );
            // The log uses the later of the two clocks. A bridge does not depend on the timestamps of its buffer.
            let now_ms = self.owner.now().unix_ms;
            let last = status.last.filter(|_| defined.stream.buffer_of().is_none());
            let ahead_ms = last.unwrap_or_default().ms().saturating_sub(now_ms.max(to_calendar_ms(now_ms)));
            self.tell(
                Work::Clock,
                (ahead_ms > AHEAD_MS_MAX).then(|| {
                    format!("the stream timestamps are {} min ahead of the clock", ahead_ms / 60_000)
                }),
            );
        }
    }

    pub(super) fn set_full(&self, is_full: bool) {
        // The log of a single broker rejects the appends itself.
        let is_unusable =
            self.with(|partition| partition.is_end_lost()) && self.log.capabilities().multi_writer;
        self.owner.monitor.set_full(&self.address, is_full || is_unusable);
    }

    pub(super) fn defined(&self) -> Option<Defined> {
        self.owner.definitions.borrow().get(&*self.address.stream).cloned()
    }

    pub(super) fn archive(&self) -> Option<Arc<Archive>> {
        self.defined()?.archive
    }

    /// Wakes all waiting requests.
    pub(super) fn wake(&self) {
        self.wake_for(WakeKey::ALL);
    }

    /// Wakes the requests with `key`, and those whose filter matches a new message.
    pub(super) fn wake_for(&self, key: WakeKey) {
        self.wake_pending(Some(key));
    }

    fn wake_pending(&self, key: Option<WakeKey>) {
        let mut keys = self.with(StreamPartition::poll_woken);
        keys.extend(key);
        if !keys.is_empty() {
            let mut wakes = self.wakes.lock();
            wakes.push(keys);
            self.version.send_replace(wakes.version());
        }
    }

    pub(super) fn tell(&self, work: Work, reason: Option<impl ToString>) {
        self.owner.monitor.tell(&self.address, work, reason.map(|reason| reason.to_string()));
    }

    pub(super) fn count(&self, count: Count) {
        self.owner.monitor.counter(&self.name, count).inc();
    }
}
