//! Each broker tells each link what it captures, when the link is new and when that changes. So nobody waits for a mounted
//! file, and one that joins has the newest catalog before it is ready.

use super::Owners;
use super::catalog_file::{CatalogFile, offer};
use super::open_streams::OpenStreams;
use futures::future::{BoxFuture, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidemill_cluster_api::{RequestError, StreamHandler, StreamResult};
use tidemill_contract::streams::Catalog;
use tidemill_core::member::{Member, MemberId};
use tidemill_core::stream::call::{PeerCall, Refusal, Reply};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const TELL_WAIT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Peers {
    news: watch::Sender<BTreeMap<MemberId, News>>,
    have_told: AtomicBool,
}

pub(super) struct News {
    of: Member,
    catalog: Catalog,
    full: Vec<String>,
}

impl Peers {
    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<MemberId, News>> {
        self.news.subscribe()
    }

    /// Whether every other member has told a catalog that `fits`.
    pub(super) fn all(&self, owners: &Owners, fits: impl Fn(&Catalog) -> bool) -> bool {
        let view = owners.view();
        view.members.values().all(|info| info.member.id == view.own.id || self.has(&info.member, &fits))
    }

    fn has(&self, member: &Member, fits: impl Fn(&Catalog) -> bool) -> bool {
        self.news.borrow().get(&member.id).is_some_and(|news| news.of == *member && fits(&news.catalog))
    }

    /// Whether no peer with a link has more than `revision`. Once true, it stays so.
    pub(super) fn have_told(&self, owners: &Owners, revision: u64) -> bool {
        let links = owners.peers.links();
        let have_told = links.iter().all(|(_, peer)| self.has(peer, |theirs| theirs.revision <= revision));
        self.have_told.fetch_or(have_told, Ordering::Relaxed) || have_told
    }

    /// The ids of the streams that are full at a member.
    pub(super) fn full(&self, owners: &Owners) -> BTreeSet<String> {
        let (view, news) = (owners.view(), self.news.borrow());
        let living = news
            .values()
            .filter(|news| view.members.get(&news.of.id).is_some_and(|info| info.member == news.of));
        living.flat_map(|news| news.full.clone()).collect()
    }

    pub(super) async fn tell(&self, open_streams: &OpenStreams, owners: &Owners) {
        let (mut applied, mut full, mut links) = (
            open_streams.applied.subscribe(),
            open_streams.parts.monitor.full(),
            owners.peers.link_changes(),
        );
        // What each link has received, by link number.
        let mut told: BTreeMap<u64, Arc<(String, Vec<String>)>> = BTreeMap::new();
        loop {
            let catalog = serde_json::to_string(&**applied.borrow_and_update()).unwrap_or_default();
            let streams: Vec<String> =
                full.borrow_and_update().iter().map(|address| address.stream.to_string()).collect();
            let call = PeerCall::News { catalog: catalog.clone(), full: streams.clone() };
            let (news, all) = (Arc::new((catalog, streams)), owners.peers.links());
            let telling = all.iter().map(|(link, peer)| async {
                let is_told = told.get(&link.0) == Some(&news) || send_news(owners, peer, &call).await;
                is_told.then(|| (link.0, Arc::clone(&news)))
            });
            told = join_all(telling).await.into_iter().flatten().collect();
            tokio::select! {
                Ok(()) = applied.changed() => {}
                Ok(()) = full.changed() => {}
                Ok(()) = links.changed() => {}
                () = sleep(RETRY), if told.len() < all.len() => {}
            }
        }
    }

    pub(super) async fn answer(&self, file: &CatalogFile, owners: &Owners) {
        let handler: StreamHandler<'_> =
            Box::new(|peer: Member, call: PeerCall| self.handle_call(file, owners, &peer, call));
        owners.peers.serve(handler).await;
    }

    /// Applies a catalog immediately, so that the catalogs of one peer stay in order.
    fn handle_call(
        &self,
        file: &CatalogFile,
        owners: &Owners,
        peer: &Member,
        call: PeerCall,
    ) -> BoxFuture<'static, StreamResult> {
        match call {
            PeerCall::Owner { address, request } => {
                let local = Arc::clone(&owners.local);
                Box::pin(async move { local.answer(&address, &request).await })
            }
            PeerCall::News { catalog, full } => {
                let applied = self.handle_news(file, peer, &catalog, full);
                if let Err(reason) = &applied {
                    tracing::error!(peer = %peer.id, reason, "cannot process a stream request from a peer");
                }
                Box::pin(std::future::ready(applied.map(|()| Reply::Done).map_err(Refusal::Unavailable)))
            }
        }
    }

    fn handle_news(
        &self,
        file: &CatalogFile,
        of: &Member,
        catalog: &str,
        full: Vec<String>,
    ) -> Result<(), String> {
        let catalog: Catalog = serde_json::from_str(catalog).map_err(|error| error.to_string())?;
        let news = News { of: of.clone(), catalog: catalog.clone(), full };
        self.news.send_modify(|all| drop(all.insert(of.id.clone(), news)));
        offer(&file.wanted, catalog, file.partitions)
    }
}

/// Returns false if the request must be retried. A peer that rejects a catalog would also reject the retry.
async fn send_news(owners: &Owners, peer: &Member, news: &PeerCall) -> bool {
    let response = timeout(TELL_WAIT, owners.peers.request(peer, news)).await;
    !matches!(response, Err(_) | Ok(Err(RequestError::Unreachable | RequestError::Overloaded)))
}
