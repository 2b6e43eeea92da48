//! What HTTP and MQTT call at any broker: it appends, asks the owners of a stream's partitions, and merges their answers.
//! All futures work on any runtime, have their own time limits, and may be dropped.

mod admin;
mod catalog_file;
mod history;
mod open_streams;
mod owners;
mod peers;
mod receive;
mod send;
mod start;
mod stream;
mod waiters;

pub use history::{HistoryPage, HistoryQuery};
pub use owners::Owners;

use crate::capture::Capture;
use crate::owner::definition::Definitions;
use crate::owner::monitor::Monitor;
use catalog_file::CatalogFile;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::future::join_all;
use open_streams::OpenStreams;
use peers::Peers;
use std::fmt;
use std::sync::{Arc, OnceLock};
use stream::Asking;
use tidemill_cluster_api::Validity;
use tidemill_contract::config::Config;
use tidemill_contract::streams::Catalog;
use tidemill_contract::streams::{MadeStream, Stream};
use tidemill_core::member::Member;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{Refusal, Reply, Request};
use tidemill_core::stream::key::Address;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_reload::{FileError, Reloads};
use tidemill_server::router::Router;
use tidemill_server::stream_service::StreamService;
use tidemill_server::stream_service::WAIT_MAX;
use tidemill_server::stream_service::{Outgoing, Receive, Received, StreamError, StreamStatus};
use tidemill_store::logs::Logs;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub struct StreamParts {
    pub own: Member,
    pub validity: Arc<Validity>,
    pub router: Arc<Router>,
    pub logs: Arc<dyn Logs>,
    pub monitor: Arc<Monitor>,
}

/// The streams of the cluster, at one broker.
pub struct Streams {
    file: Arc<CatalogFile>,
    open_streams: OpenStreams,
    peers: Peers,
    owners: OnceLock<Arc<Owners>>,
}

#[expect(clippy::missing_errors_doc, reason = "each error is for the caller, and StreamError describes them")]
impl Streams {
    /// Reads the definitions.
    pub fn open(config: &Config, parts: StreamParts, reloads: &Reloads) -> Result<Arc<Self>, FileError> {
        let file = Arc::new(CatalogFile::open(config, reloads)?);
        file.save_configured()?;
        Ok(Arc::new(Self {
            file,
            open_streams: OpenStreams::new(parts, config),
            peers: Peers::default(),
            owners: OnceLock::new(),
        }))
    }

    /// Reads the definitions as a start would, and changes nothing.
    pub fn check(config: &Config, reloads: &Reloads) -> Result<(), FileError> {
        CatalogFile::open(config, reloads).map(drop)
    }

    /// The catalog that a start would serve. It changes nothing.
    pub fn read_catalog(config: &Config, reloads: &Reloads) -> Result<Arc<Catalog>, FileError> {
        CatalogFile::read(config, reloads).map(|file| file.wanted.borrow().clone())
    }

    /// Saves that catalog after an import, as a start would.
    pub fn save_catalog(config: &Config, reloads: &Reloads) -> Result<(), FileError> {
        CatalogFile::read(config, reloads)?.save_configured()
    }

    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.open_streams.applied.borrow().clone()
    }

    /// Must complete before anything is published.
    pub async fn prepare(&self) {
        let catalog = self.file.wanted.borrow().clone();
        self.open_streams.apply(&catalog, &Default::default()).await;
    }

    /// What the owner of their partitions works with.
    #[must_use]
    pub fn for_owner(&self) -> (Arc<Monitor>, watch::Receiver<Definitions>) {
        (Arc::clone(&self.open_streams.parts.monitor), self.open_streams.definitions.subscribe())
    }

    /// The future follows the definitions and serves the peers until it is dropped.
    pub fn connect(self: &Arc<Self>, owners: Owners) -> impl Future<Output = ()> + use<> {
        let (streams, owners) = (Arc::clone(self), Arc::clone(self.owners.get_or_init(|| Arc::new(owners))));
        async move {
            let Self { file, open_streams, peers, .. } = &*streams;
            tokio::join!(
                open_streams.follow(file, peers, &owners),
                peers.tell(open_streams, &owners),
                peers.answer(file, &owners)
            );
        }
    }

    /// Whether this broker has captured the streams of all its peers, now or at an earlier call.
    #[must_use]
    pub fn is_informed(&self) -> bool {
        let revision = self.open_streams.applied.borrow().revision;
        self.owners.get().is_some_and(|owners| self.peers.have_told(owners, revision))
    }

    #[must_use]
    pub fn definitions(&self) -> Vec<Stream> {
        self.open_streams.applied.borrow().streams.iter().map(|made| made.definition.clone()).collect()
    }

    #[must_use]
    pub fn definition(&self, name: &str) -> Option<Stream> {
        self.open_streams.get(name).map(|stream| stream.made.definition.clone())
    }

    pub async fn status(&self, name: &str) -> Result<StreamStatus, StreamError> {
        let asking = self.asking(name)?;
        let (made, partitions) = (&asking.stream.made, asking.partition_statuses().await);
        let capturing = asking.stream.capture.log.get().is_some()
            && self.peers.all(asking.owners, |catalog| catalog.streams.contains(made));
        Ok(StreamStatus {
            definition: made.definition.clone(),
            revision: self.open_streams.applied.borrow().revision,
            capturing,
            partitions,
        })
    }

    /// Makes or changes a stream; true if it is new.
    pub async fn define(&self, stream: Stream) -> Result<bool, StreamError> {
        self.change(stream.name.clone(), Some(stream.clone()))
            .await
            .inspect(|_| catalog_file::warn_about(&stream))
    }

    /// Deletes a stream with its messages and its archive.
    pub async fn delete(&self, name: &str) -> Result<(), StreamError> {
        self.change(name.to_owned(), None).await.map(drop)
    }

    async fn change(&self, name: String, to: Option<Stream>) -> Result<bool, StreamError> {
        let (file, stream) = (Arc::clone(&self.file), name.clone());
        let undefined = self.open_streams.parts.monitor.undefined.lock().clone();
        let changing = async {
            let changed =
                tokio::task::spawn_blocking(move || file.change(name, to, &undefined)).await.ok()?;
            let revision = self.file.wanted.borrow().revision;
            self.open_streams
                .applied
                .subscribe()
                .wait_for(|applied| applied.revision >= revision)
                .await
                .ok()?;
            Some(changed)
        };
        let changed = tokio::time::timeout(WAIT_MAX, changing).await.ok().flatten();
        changed.ok_or_else(|| StreamError::Unavailable {
            stream,
            reason: "the change has not taken effect yet".into(),
        })?
    }

    /// Stores the messages and publishes them to subscribers. `None`: stored, but no owner told the timestamps in time.
    pub async fn send(
        &self,
        name: &str,
        messages: Vec<Outgoing>,
    ) -> Result<Option<Vec<Timestamp>>, StreamError> {
        send::send(&self.asking_for_client(name)?, messages).await
    }

    /// Dropped while it waits, it has taken nothing; dropped while it takes, that counts as offered.
    pub async fn receive(&self, name: &str, request: Receive) -> Result<Received, StreamError> {
        self.receive_until(name, request, &CancellationToken::new()).await
    }

    /// `stop` ends the waiting, but nothing that is being taken.
    pub async fn receive_until(
        &self,
        name: &str,
        request: Receive,
        stop: &CancellationToken,
    ) -> Result<Received, StreamError> {
        Box::pin(receive::receive(&self.asking_for_client(name)?, &request, stop)).await
    }

    /// Completes when it is stored. Returns the ids whose verdict did not count.
    pub async fn settle(
        &self,
        name: &str,
        consumer: &str,
        verdicts: Vec<(Receipt, Verdict)>,
    ) -> Result<Vec<Receipt>, StreamError> {
        self.asking_for_client(name)?.settle(consumer, verdicts).await
    }

    /// Gives up the messages that log and archive have lost. False if nothing is lost.
    pub async fn accept_loss(&self, name: &str) -> Result<bool, StreamError> {
        self.repair(name, &Request::AcceptLoss).await
    }

    /// Has the files of the archive deleted that the state does not know. False if there are none.
    pub async fn confirm_restore(&self, name: &str) -> Result<bool, StreamError> {
        self.repair(name, &Request::ConfirmRestore).await
    }

    async fn repair(&self, name: &str, request: &Request) -> Result<bool, StreamError> {
        let asking = self.asking(name)?;
        let replies = join_all(asking.partitions().map(|partition| asking.ask(partition, request))).await;
        let replies: Vec<_> =
            replies.into_iter().collect::<Result<_, _>>().map_err(|refusal| asking.error(refusal))?;
        Ok(replies.iter().any(|reply| matches!(reply, Reply::Changed(true))))
    }

    /// The partitions of the cluster at this broker in which the log of a stream has lost records, each with the reason.
    #[must_use]
    pub fn log_losses(&self) -> Vec<(Partition, String)> {
        let Some(owners) = self.owners.get() else { return Vec::new() };
        let describe = |(address, reason): (Address, String)| {
            let text = format!("stream {}, partition {}: {reason}", address.stream, address.partition.0);
            (address.home(owners.partitioning), text)
        };
        owners.local.log_losses().into_iter().map(describe).collect()
    }

    /// Accepts these losses for one partition of the cluster. False if nothing is lost; the error is for people.
    pub async fn accept_log_losses(&self, home: Partition) -> Result<bool, String> {
        let Some(owners) = self.owners.get() else { return Ok(false) };
        owners.local.accept_log_losses(home).await.map_err(|refusal| {
            if let Refusal::Unavailable(reason) = refusal {
                reason
            } else {
                "the partition owner has changed".into()
            }
        })
    }

    /// Adds and changes the buffers of the bridges in `config`. Blocks. The error names the cause.
    pub fn configure_buffers(&self, config: &Config) -> Result<(), String> {
        self.file.configure_buffers(config)
    }

    pub(crate) fn buffer(&self, name: &str) -> Option<Arc<Capture>> {
        let stream = self.open_streams.get(name)?;
        stream.made.definition.buffer_of().map(|_| Arc::clone(&stream.capture))
    }

    /// Clients cannot use the buffer of a bridge.
    fn asking_for_client(&self, name: &str) -> Result<Asking<'_>, StreamError> {
        let asking = self.asking(name)?;
        if asking.stream.made.definition.buffer_of().is_some() {
            return Err(StreamError::Unknown { stream: name.to_owned() });
        }
        Ok(asking)
    }

    fn asking_for_admin(&self, name: &str) -> Result<Asking<'_>, StreamError> {
        let asking = self.asking(name)?;
        if let Some(bridge) = asking.stream.made.definition.buffer_of() {
            return Err(StreamError::Buffer { stream: name.to_owned(), bridge: bridge.to_owned() });
        }
        Ok(asking)
    }

    fn asking(&self, name: &str) -> Result<Asking<'_>, StreamError> {
        let (stream, owners) = self
            .open_streams
            .get(name)
            .zip(self.owners.get())
            .ok_or_else(|| StreamError::Unknown { stream: name.to_owned() })?;
        Ok(Asking { stream, owners, parts: &self.open_streams.parts })
    }
}

impl StreamService for Streams {
    fn has_streams(&self) -> bool {
        self.open_streams.applied.borrow().streams.iter().any(|made| made.definition.buffer_of().is_none())
    }

    fn definition(&self, name: &str) -> Option<Stream> {
        Self::definition(self, name).filter(|stream| stream.buffer_of().is_none())
    }

    fn created(&self, name: String) -> BoxFuture<'static, ()> {
        let mut applied = self.open_streams.applied.subscribe();
        let is_public = |made: &MadeStream| made.definition.buffer_of().is_none();
        async move { drop(applied.wait_for(|catalog| catalog.get(&name).is_some_and(is_public)).await) }
            .boxed()
    }

    fn receive_until<'a>(
        &'a self,
        name: &'a str,
        request: Receive,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Received, StreamError>> {
        Self::receive_until(self, name, request, stop).boxed()
    }

    fn settle<'a>(
        &'a self,
        name: &'a str,
        consumer: &'a str,
        verdicts: Vec<(Receipt, Verdict)>,
    ) -> BoxFuture<'a, Result<Vec<Receipt>, StreamError>> {
        Self::settle(self, name, consumer, verdicts).boxed()
    }

    fn reclaim<'a>(&'a self, name: &'a str, consumer: &'a str) -> BoxFuture<'a, Result<(), StreamError>> {
        async move { self.asking_for_client(name)?.ask_all(&Request::Reclaim { consumer: consumer.into() }).await }
            .boxed()
    }

    fn forget<'a>(&'a self, name: &'a str, consumer: &'a str) -> BoxFuture<'a, Result<(), StreamError>> {
        async move { self.asking_for_client(name)?.ask_all(&Request::Forget { consumer: consumer.into() }).await }
            .boxed()
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Streams")
    }
}
