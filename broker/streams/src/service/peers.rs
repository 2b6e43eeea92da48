//! Each broker tells each link what it captures, when the link is new and when that changes. So nobody waits for a mounted
//! file, and one that joins has the newest catalog before it is ready.

use super::Owners;
use super::catalog_file::{CatalogFile, offer};
use super::open_streams::OpenStreams;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidemill_contract::streams::Catalog;
use tidemill_core::member::{Member, MemberId};
use tidemill_core::stream::call::{PeerCall, Refusal, Reply};
use tidemill_core::stream::field::Field;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TELL_WAIT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(250);
/// Further calls wait at their links.
const ANSWERS_MAX: usize = 1 << 16;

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
        let have_told = owners
            .node
            .links()
            .all()
            .iter()
            .all(|link| self.has(link.peer(), |theirs| theirs.revision <= revision));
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
            owners.node.links().changes(),
        );
        let mut told = BTreeMap::new();
        loop {
            let catalog = serde_json::to_string(&**applied.borrow_and_update()).unwrap_or_default();
            let streams = full.borrow_and_update().iter().map(|address| address.stream.to_string()).collect();
            let (news, all) =
                (PeerCall::News { catalog, full: streams }.to_bytes(), owners.node.links().all());
            let telling = all.iter().map(|link| async {
                let call = timeout(TELL_WAIT, owners.node.stream_calls().call(link, news.clone()));
                let is_told = told.get(&link.number()) == Some(&news) || matches!(call.await, Ok(Some(_)));
                is_told.then(|| (link.number(), news.clone()))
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
        let mut answers = JoinSet::new();
        loop {
            let calls = tokio::select! {
                calls = owners.node.stream_calls().incoming(), if answers.len() < ANSWERS_MAX => calls,
                Some(_) = answers.join_next() => continue,
            };
            for call in calls {
                let at_once = match PeerCall::from_bytes(call.content.clone()) {
                    Ok(PeerCall::Owner { address, request }) => {
                        let local = Arc::clone(&owners.local);
                        answers.spawn(async move {
                            let answer = local.answer(&address, &request).await.to_bytes();
                            call.answer(answer).await;
                        });
                        continue;
                    }
                    Ok(PeerCall::News { catalog, full }) => {
                        self.handle_news(file, call.link.peer(), &catalog, full)
                    }
                    Err(error) => Err(error.to_string()),
                };
                if let Err(reason) = &at_once {
                    tracing::error!(
                        peer = %call.link.peer().id,
                        reason,
                        "cannot process a stream request from a peer"
                    );
                }
                answers.spawn(
                    call.answer(at_once.map(|()| Reply::Done).map_err(Refusal::Unavailable).to_bytes()),
                );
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
