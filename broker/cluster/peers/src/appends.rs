//! Sends committed records to the owners of their partitions, so that the owners need not fetch them.

use crate::peer::lane::OnCongestion;
use crate::peer::table::LinkTable;
use crate::wire::Body;
use crate::wire::link::Appended;
use std::sync::{Arc, OnceLock};
use tidemill_cluster_api::ClusterView;
use tidemill_core::partition::PartitionGroup;
use tokio::sync::watch;

/// With a larger backlog on the data lane, the owner is asked to fetch. The link is left to forwards and deliveries.
const BACKLOG_BYTES_MAX: usize = 256 << 10;

/// This broker's part of the direct path between brokers.
pub struct Appends {
    view: watch::Receiver<Arc<ClusterView>>,
    links: Arc<LinkTable>,
    handler: OnceLock<Box<dyn Fn(Appended) + Send + Sync>>,
}

impl Appends {
    pub(crate) fn new(view: watch::Receiver<Arc<ClusterView>>, links: Arc<LinkTable>) -> Self {
        Self { view, links, handler: OnceLock::new() }
    }

    /// Sends `appended` to the owner of `group`, if that is a linked peer.
    pub fn send(&self, group: PartitionGroup, mut appended: Appended) {
        let view = self.view.borrow().clone();
        let owner = view.owners.get(usize::from(group.0)).and_then(Option::as_ref);
        if let Some(link) = owner.and_then(|owner| self.links.to(&owner.member)) {
            if link.data_waiting_bytes() > BACKLOG_BYTES_MAX {
                appended.records.clear();
            }
            let _ = link.send(Body::Appended(appended), OnCongestion::Shed);
        }
    }

    /// Sets the handler for the frames of peers, once. It runs in the reader of a link and must not block.
    pub fn set_handler(&self, handler: impl Fn(Appended) + Send + Sync + 'static) {
        let _ = self.handler.set(Box::new(handler));
    }

    pub(crate) fn handle(&self, appended: Appended) {
        self.handler.get().inspect(|handler| handler(appended));
    }

    /// Reports whether every other member can send its records, at once and after each change of members or links.
    pub async fn watch_senders(&self, report: impl Fn(bool)) {
        let (mut view, mut changes) = (self.view.clone(), self.links.changes());
        loop {
            let current = view.borrow_and_update().clone();
            let mut peers = current.members.values().filter(|info| info.member != current.own);
            report(peers.all(|peer| self.links.to(&peer.member).is_some()));
            let changed = tokio::select! {
                changed = view.changed() => changed,
                changed = changes.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}
