//! Puts a catalog into force: opens logs, tells router and owner, and deletes what no member captures any more.

use super::catalog_file::CatalogFile;
use super::peers::Peers;
use super::stream::OpenStream;
use super::{Owners, StreamParts};
use crate::capture::Intake;
use crate::owner::definition::{Defined, Definitions, Stage, installation};
use crate::owner::monitor::Work;
use futures::future::join_all;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_archive::Archive;
use tidemill_contract::config::Config;
use tidemill_contract::error_chain::with_causes;
use tidemill_contract::streams::{Catalog, MadeStream};
use tidemill_core::partition::Partition;
use tidemill_core::stream::key::Address;
use tidemill_store::logs::{OpenLogError, StreamName};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long a log may take to open or to go, and the pause before the next attempt.
const LOG_WAIT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(2);

pub(super) struct OpenStreams {
    pub(super) parts: StreamParts,
    /// What the router captures.
    pub(super) applied: watch::Sender<Arc<Catalog>>,
    pub(super) definitions: watch::Sender<Definitions>,
    cluster: String,
    installation: u64,
    /// By their names.
    open: RwLock<BTreeMap<String, Arc<OpenStream>>>,
}

impl OpenStreams {
    pub(super) fn new(parts: StreamParts, config: &Config) -> Self {
        let (applied, definitions, open) = Default::default();
        Self {
            parts,
            applied,
            definitions,
            cluster: config.cluster.0.clone(),
            installation: installation(config),
            open,
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<Arc<OpenStream>> {
        self.open.read().get(name).cloned()
    }

    pub(super) async fn follow(&self, file: &CatalogFile, peers: &Peers, owners: &Owners) {
        let (mut wanted, mut news) = (file.wanted.subscribe(), peers.changes());
        let (mut view, mut own_full) = (owners.coordination.view(), self.parts.monitor.full());
        let (mut deleted, mut shown) = (BTreeSet::new(), 0);
        loop {
            let catalog = wanted.borrow_and_update().clone();
            let mut full = peers.full(owners);
            full.extend(own_full.borrow_and_update().iter().map(|address| address.stream.to_string()));
            let mut is_done = self.apply(&catalog, &full).await;
            if std::mem::replace(&mut shown, catalog.revision) != shown {
                owners.coordination.set_streams_revision(shown);
            }

            deleted.retain(|id| catalog.deleted.iter().any(|made| made.id() == *id));
            // Else a publisher at another member would wait for a log that is gone.
            let is_agreed = peers.all(owners, |theirs| theirs.revision >= catalog.revision);
            let due: Vec<_> =
                catalog.deleted.iter().filter(|made| is_agreed && !deleted.contains(&made.id())).collect();
            for (made, is_deleted) in due.iter().zip(join_all(due.iter().map(|made| self.delete(made))).await)
            {
                deleted.extend(is_deleted.then(|| made.id()));
                is_done &= is_deleted;
            }
            tokio::select! {
                Ok(()) = wanted.changed() => {}
                Ok(()) = news.changed() => {}
                Ok(()) = view.changed() => {}
                Ok(()) = own_full.changed() => {}
                () = sleep(RETRY), if !is_done => {}
            }
        }
    }

    /// False if a log is not open. Its publishers wait then, as for a stream that is `full`.
    pub(super) async fn apply(&self, catalog: &Arc<Catalog>, full: &BTreeSet<String>) -> bool {
        let is_kept = |id: &str| catalog.streams.iter().any(|made| made.id() == id);
        let gone: Vec<_> = self.open.write().extract_if(.., |_, stream| !is_kept(&stream.id)).collect();
        for (name, stream) in gone {
            stream.capture.set_intake(Intake::Deleted);
            self.parts.router.set_sink_filters(Arc::clone(&stream.capture) as _, &stream.filters, &[]);
            self.parts.monitor.hide(&name);
            tracing::info!(stream = name, "stopped serving stream");
        }
        let are_open = join_all(catalog.streams.iter().map(|made| self.serve(made, full))).await;
        if *self.applied.borrow() != *catalog {
            // A stream that a catalog has only left out keeps its owner, which has its state.
            let is_named = |id: &str| catalog.deleted.iter().any(|made| made.id() == id);
            self.definitions.send_modify(|all| {
                all.retain(|id, one| matches!(one.stage, Stage::Served(_)) || is_named(id))
            });
            self.applied.send_replace(Arc::clone(catalog));
        }
        !are_open.contains(&false)
    }

    async fn serve(&self, made: &MadeStream, full: &BTreeSet<String>) -> bool {
        let before = self.get(&made.definition.name);
        let same = before.clone().filter(|before| before.made == *made);
        let mut has_changed = same.is_none();
        let stream = same.unwrap_or_else(|| Arc::new(OpenStream::new(made, before.as_deref(), &self.parts)));
        let open = |name| Arc::clone(&self.parts.logs).open_stream(name, made.definition.partitions);
        if stream.capture.log.get().is_none()
            && let Some(log) = self.attempt(made, open).await
        {
            stream.capture.log.get_or_init(|| log);
            has_changed = true;
        }
        let log = stream.capture.log.get();
        stream.capture.set_intake(if log.is_none() || full.contains(&*stream.id) {
            Intake::Full
        } else {
            Intake::Open
        });
        if has_changed {
            log.inspect(|log| self.define(made, Stage::Served(Arc::clone(log))));
            self.parts.router.set_sink_filters(
                Arc::clone(&stream.capture) as _,
                before.as_ref().map_or(&[], |before| &before.filters),
                &stream.filters,
            );
            self.open.write().insert(made.definition.name.clone(), Arc::clone(&stream));
            tracing::info!(
                stream = made.definition.name,
                filters = made.definition.filters.join(" "),
                "serving stream"
            );
        }
        log.is_some()
    }

    async fn delete(&self, made: &MadeStream) -> bool {
        self.define(made, Stage::Deleted);
        self.attempt(made, |name| Arc::clone(&self.parts.logs).delete_stream(name)).await.is_some()
    }

    fn define(&self, made: &MadeStream, stage: Stage) {
        let archive = made
            .definition
            .archive
            .as_ref()
            .map(|archive| Arc::new(Archive::new(archive, &self.cluster, &made.id())));
        let defined = Defined {
            stream: Arc::new(made.definition.clone()),
            archive,
            stage,
            installation: self.installation,
        };
        self.definitions.send_modify(|all| drop(all.insert(made.id(), defined)));
    }

    /// Does something to the log of a stream, and tells people if that fails.
    async fn attempt<T, F: Future<Output = Result<T, OpenLogError>>>(
        &self,
        made: &MadeStream,
        action: impl FnOnce(StreamName) -> F,
    ) -> Option<T> {
        let name = StreamName::parse(&made.id()).expect("the id of a checked stream names a log");
        let outcome = timeout(LOG_WAIT, action(name)).await;
        let reason = match &outcome {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(with_causes(error)),
            Err(_) => Some("the stream log timed out".to_owned()),
        };
        self.parts.monitor.tell(
            &Address { stream: made.id().into(), partition: Partition(0) },
            Work::Open,
            reason,
        );
        outcome.ok()?.ok()
    }
}
