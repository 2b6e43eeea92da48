//! Serves the partitions of streams that are at home in this broker's partition groups. Each has a task of its own, so that
//! a busy stream does not delay sessions.

pub mod buffer;
pub mod definition;
pub mod monitor;

mod answer;
mod archiver;
mod block;
mod cache;
mod consumer_metrics;
mod fetch;
mod fold;
mod history;
mod loss;
mod served;
pub(crate) mod undefined;

pub use block::logged;

use buffer::BufferSender;
use bytes::Bytes;
use cache::Cache;
use definition::{Definitions, Stage, rules};
use futures::future::try_join_all;
use monitor::{Monitor, Work};
use parking_lot::Mutex;
use served::ServedPartition;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tidemill_archive::Listed;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{Refusal, Reply, Request};
use tidemill_core::stream::key::{Address, Part};
use tidemill_core::stream::partition::StreamPartition;
use tidemill_core::time::Now;
use tidemill_owner::parts::OwnerParts;
use tidemill_owner::release::Release;
use tidemill_owner::stream_state::{Home, Store};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Each takes the memory of its messages twice.
const SEGMENTS_AT_ONCE: usize = 2;

pub struct StreamOwner {
    parts: OwnerParts,
    monitor: Arc<Monitor>,
    definitions: watch::Receiver<Definitions>,
    buffer_sender: BufferSender,
    cache: Cache,
    writing: Semaphore,
    started: Instant,
    served: Mutex<BTreeMap<Address, Arc<ServedPartition>>>,
}

impl StreamOwner {
    #[must_use]
    pub fn new(
        parts: OwnerParts,
        monitor: Arc<Monitor>,
        definitions: watch::Receiver<Definitions>,
        buffer_sender: BufferSender,
    ) -> Arc<Self> {
        let (cache, served) = Default::default();
        Arc::new(Self {
            parts,
            monitor,
            definitions,
            buffer_sender,
            cache,
            writing: Semaphore::new(SEGMENTS_AT_ONCE),
            started: Instant::now(),
            served,
        })
    }

    /// Has its own time limit.
    ///
    /// # Errors
    ///
    /// See [`Refusal`].
    pub async fn answer(&self, address: &Address, request: &Request) -> Result<Reply, Refusal> {
        let served = self.served.lock().get(address).cloned();
        served
            .ok_or_else(|| self.monitor.trouble(address).map_or(Refusal::NotOwner, Refusal::Unavailable))?
            .answer(request)
            .await
    }

    /// The partitions at this broker whose log is known to have lost records, each with the reason.
    #[must_use]
    pub fn log_losses(&self) -> Vec<(Address, String)> {
        let served: Vec<_> = self.served.lock().values().cloned().collect();
        served.iter().filter_map(|served| Some((served.address.clone(), served.log_loss()?))).collect()
    }

    /// Accepts what the logs have lost of the partitions with this `home`, but nothing of their archives. False if nothing
    /// is lost.
    ///
    /// # Errors
    ///
    /// See [`Refusal`].
    pub async fn accept_log_losses(&self, home: Partition) -> Result<bool, Refusal> {
        let mut served: Vec<_> = self.served.lock().values().cloned().collect();
        served.retain(|served| served.address.home(self.parts.partitioning) == home);
        // Searching Kafka for corrupt records would delay the recovery of sessions.
        served.retain(|served| served.log_loss().is_some() || !served.log.capabilities().multi_writer);
        let accepted =
            try_join_all(served.iter().map(|served| served.in_time(served.accept_log_loss()))).await?;
        Ok(accepted.contains(&true))
    }

    /// Runs until it is dropped.
    ///
    /// # Panics
    ///
    /// When the task of a partition panicked: the process must end.
    pub async fn run(self: Arc<Self>, mut opened: mpsc::Receiver<Home>) {
        let (mut homes, mut tasks, mut definitions) =
            (Vec::<Home>::new(), JoinSet::new(), self.definitions.clone());
        loop {
            tokio::select! {
                Some(home) = opened.recv() => homes.push(home),
                Ok(()) = definitions.changed() => {}
                Some(ended) = tasks.join_next() => if let Err(Ok(panic)) = ended.map_err(|error| error.try_into_panic()) {
                    std::panic::resume_unwind(panic);
                },
                () = tokio::time::sleep(served::TICK), if homes.iter().any(|home| !home.entries.is_empty()) => {}
                else => return,
            }
            homes.retain(|home| !home.writes.is_closed());
            let current = definitions.borrow_and_update().clone();
            for home in &mut homes {
                self.begin(home, &current, &mut tasks);
            }
            let mut undefined = undefined::UndefinedStreams::default();
            for (address, entries) in homes.iter().flat_map(|home| &home.entries) {
                if !current.contains_key(&*address.stream) {
                    undefined.add(&address.stream, entries);
                }
            }
            self.monitor.set_undefined(undefined);
        }
    }

    fn begin(self: &Arc<Self>, home: &mut Home, definitions: &Definitions, tasks: &mut JoinSet<()>) {
        let partitioning = self.parts.partitioning;
        home.begun.retain(|address| definitions.contains_key(&*address.stream));
        for (id, defined) in definitions {
            for partition in (0..defined.stream.partitions).map(Partition) {
                let address = Address { stream: id.as_str().into(), partition };
                let at = address.home(partitioning);
                let has_work =
                    matches!(defined.stage, Stage::Served(_)) || home.entries.contains_key(&address);
                if has_work && partitioning.group_of(at) == home.group && home.begun.insert(address.clone()) {
                    let entries = home.entries.remove(&address).unwrap_or_default();
                    let parts = entries.iter().map(|(part, _)| part.clone()).collect();
                    let store = Store { address, home: at, writes: home.writes.clone(), parts };
                    tasks.spawn(Arc::clone(self).own(store, entries, home.epoch, home.release.clone()));
                }
            }
        }
    }

    /// Until the group ends, or nothing is left of the stream.
    async fn own(
        self: Arc<Self>,
        store: Store,
        entries: Vec<(Part, Bytes)>,
        epoch: OwnerEpoch,
        release: Release,
    ) {
        let (address, group) = (store.address.clone(), store.writes.clone());
        tokio::select! {
            biased;
            () = group.closed() => {}
            () = Box::pin(self.serve_and_delete(store, entries, epoch, release)) => {}
        }
        self.served.lock().retain(|_, served| !served.ended.is_cancelled());
        self.monitor.clear(&address);
    }

    async fn serve_and_delete(
        self: &Arc<Self>,
        mut store: Store,
        entries: Vec<(Part, Bytes)>,
        epoch: OwnerEpoch,
        release: Release,
    ) {
        let address = store.address.clone();
        let Some(defined) = self.definitions.borrow().get(&*address.stream).cloned() else { return };
        let rules = rules(&defined.stream, self.parts.state.entry_bytes_max());
        let loaded = StreamPartition::load(address.partition, entries, rules, random(), self.now());
        let (served, idle) = match (loaded, &defined.stage) {
            (Ok(partition), Stage::Served(log)) if partition.fits_rules() => {
                (Some(ServedPartition::new(self, &address, epoch, partition, log, &defined)), None)
            }
            (Ok(partition), Stage::Served(_)) => {
                let reason = "the stream was created with a different key, partition count or archive; restore these settings and restart";
                self.refuse(&address, reason.into());
                (None, Some(partition))
            }
            (Err(error), Stage::Served(_)) => {
                self.refuse(&address, format!("the stream state is corrupt: {error}"));
                (None, None)
            }
            (loaded, Stage::Deleted) => (None, loaded.ok()),
        };
        let serving = async {
            if let Some(served) = &served {
                Arc::clone(served).run(&mut store, release).await;
            }
            std::future::pending().await
        };
        let mut definitions = self.definitions.clone();
        let deleted = async {
            let is_deleted = |all: &Definitions| {
                all.get(&*address.stream).is_none_or(|one| matches!(one.stage, Stage::Deleted))
            };
            definitions.wait_for(is_deleted).await.ok()?.get(&*address.stream).cloned()
        };
        let Some(deleted) = (tokio::select! { deleted = deleted => deleted, never = serving => never })
        else {
            return;
        };
        self.monitor.clear(&address);
        let own_files = |listed: &[Listed]| match &served {
            Some(served) => served.with(|partition| archiver::own_files(partition, &address, listed)),
            None => idle.as_ref().map(|idle| archiver::own_files(idle, &address, listed)).unwrap_or_default(),
        };
        if let Some(archive) = deleted.archive {
            let has_segments = store.parts.iter().any(|part| matches!(part, Part::Segment(_)));
            if has_segments {
                archive.expect_segments();
            }
            // An archive that never worked must not hold the deletion up.
            while let Err(error) =
                archiver::empty(&archive, address.partition, deleted.installation, &own_files).await
                && has_segments
            {
                self.monitor.tell(
                    &address,
                    Work::Delete,
                    Some(format!("cannot delete the archive files yet: {error}")),
                );
                tokio::time::sleep(archiver::RETRY).await;
            }
        }
        // Last, so that the next owner goes on if this one does not get here.
        store.commit(store.parts.iter().map(|part| (part.clone(), None)).collect()).await;
    }

    fn refuse(&self, address: &Address, reason: String) {
        self.monitor.tell(address, Work::Load, Some(reason));
        self.monitor.set_full(address, true);
    }

    fn now(&self) -> Now {
        let monotonic_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now { unix_ms: self.parts.context.now_ms(), monotonic_ms }
    }
}

/// Unlike others; no secret.
fn random() -> u32 {
    u32::try_from(RandomState::new().hash_one(()) >> 32).expect("half of the bits are left")
}
