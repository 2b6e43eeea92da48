//! Finds the owner of a client id and the host of a session, wherever they are.
//!
//! [`Directory`] implements [`OwnerSide`] and [`HostSide`] for the whole cluster: what concerns this broker goes to the
//! local implementations, everything else over peer links. A request is retried until its timeout if its link
//! closed or its target was not the owner. Owners treat a retry like a new request.

mod clean_starts;
mod ends;
mod incoming;
mod owners;
mod reattach;

use super::peer::lane::OnCongestion;
use super::peer::link::Link;
use super::peer::table::LinkTable;
use super::wire::Body;
use super::wire::call::Tell;
use crate::forward::ForwardCounts;
use crate::peer::lane::{QUEUE_BYTES_MAX, SHED_ABOVE_BYTES};
use ends::Ends;
use futures::future::BoxFuture;
use owners::Target;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_cluster_api::interner::Interner;
use tidemill_cluster_api::{ClusterView, DurableGate, GroupOwner, LocalParts};
use tidemill_cluster_api::{HostSide, OwnerSide};
use tidemill_core::attach::{
    ConnectionEpoch, Deliver, LinkNumber, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, Release,
};
use tidemill_core::member::Member;
use tidemill_core::partition::{PartitionGroup, Partitioning};
use tidemill_core::timeouts::HOST_TAKEOVER;
use tokio::sync::watch;
use tokio::time::timeout;

/// Longest wait for a group to have an owner that can be reached.
pub const OWNER_WAIT: Duration = Duration::from_secs(10);
/// Above this backlog of a link, owners pause their QoS 0 deliveries. That leaves room for QoS 0 publishes.
const QOS_0_PAUSE_ABOVE: usize = SHED_ABOVE_BYTES / 2;
const QOS_0_PAUSE: Duration = Duration::from_millis(2);
/// Above this backlog, QoS 0 deliveries are dropped, so that the records of one read cannot close the link.
const QOS_0_BACKLOG_MAX: usize = QUEUE_BYTES_MAX / 4 * 3;

/// Owners and hosts of the whole cluster. Cheap to clone.
#[derive(Clone)]
pub struct Directory {
    inner: Arc<Inner>,
}

struct Inner {
    partitioning: Partitioning,
    view: watch::Receiver<Arc<ClusterView>>,
    links: Arc<LinkTable>,
    local: OnceLock<LocalParts>,
    /// The highest connection epoch that this broker has been granted in each group.
    granted: Mutex<BTreeMap<PartitionGroup, ConnectionEpoch>>,
    /// Empty for a broker without peers, where no report is lost.
    ends: BTreeMap<PartitionGroup, Ends>,
    durable_gate: DurableGate,
    counts: Arc<ForwardCounts>,
    /// An owner sends a message separately for each session.
    delivered: Interner,
}

impl Directory {
    /// Until [`Self::start`], every request fails as unavailable.
    #[must_use]
    pub fn new(
        partitioning: Partitioning,
        view: watch::Receiver<Arc<ClusterView>>,
        links: Arc<LinkTable>,
        durable_gate: DurableGate,
        counts: Arc<ForwardCounts>,
    ) -> Self {
        // A broker that peers can reach has an endpoint.
        let is_alone = {
            let view = view.borrow();
            view.members.get(&view.own.id).is_some_and(|own| own.endpoint.is_empty())
        };
        let inner = Inner {
            ends: partitioning.groups().filter(|_| !is_alone).map(|group| (group, Ends::default())).collect(),
            partitioning,
            view,
            links,
            local: OnceLock::new(),
            granted: Mutex::default(),
            durable_gate,
            counts,
            delivered: Interner::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets this broker's own parts, once; later calls change nothing.
    pub fn start(&self, local: LocalParts) {
        let _ = self.inner.local.set(local);
    }
}

impl Inner {
    fn view(&self) -> Arc<ClusterView> {
        self.view.borrow().clone()
    }

    fn owner_of(&self, group: PartitionGroup) -> Option<GroupOwner> {
        self.view().owners.get(usize::from(group.0)).cloned().flatten()
    }

    fn tell(&self, group: PartitionGroup, notice: OwnerNotice) {
        match self.target(group) {
            None => {}
            Some(Target::Local(owner)) => owner.tell(group, notice),
            Some(Target::Remote(link)) => {
                // The next re-attach makes up for what is lost with the link.
                let _ = link.send(Body::Tell(Tell::new(group, &notice)), OnCongestion::Waits);
            }
        }
    }

    /// If the frame is lost with the link, the host re-attaches over the next one, and the owner repeats it.
    fn send_over(&self, host: &Member, number: LinkNumber, body: Body) {
        if let Some(link) = self.link_to(host, number) {
            let _ = link.send(body, OnCongestion::Waits);
        }
    }

    fn link_to(&self, host: &Member, number: LinkNumber) -> Option<Arc<Link>> {
        self.links.to(host).filter(|link| link.number() == number.0)
    }

    fn has_backlog_above(&self, host: &Member, bytes: usize) -> bool {
        self.links.to(host).is_some_and(|link| link.data_waiting_bytes() > bytes)
    }

    /// Notes that this broker was granted `connection`.
    fn note_granted(&self, group: PartitionGroup, connection: ConnectionEpoch) {
        let mut granted = self.granted.lock();
        let highest = granted.entry(group).or_insert(connection);
        *highest = connection.max(*highest);
    }

    /// Whether the view says that this broker owns `group`.
    fn owns(&self, group: PartitionGroup) -> bool {
        self.owner_of(group).is_some_and(|owner| owner.member == self.view().own)
    }
}

impl OwnerSide for Directory {
    fn ask(
        &self,
        group: PartitionGroup,
        request: OwnerRequest,
    ) -> BoxFuture<'static, Result<OwnerReply, OwnerError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            let reply = inner.ask(group, &request).await?;
            if let OwnerReply::Attached(grant) = &reply {
                inner.note_granted(group, grant.connection);
                if grant.is_unstored
                    && let (OwnerRequest::Attach(attach), Some(ends)) = (&request, inner.ends.get(&group))
                {
                    ends.clean_starts.add(attach, grant.connection);
                }
            }
            Ok(reply)
        })
    }

    fn tell(&self, group: PartitionGroup, mut notice: OwnerNotice) {
        if let Some(ends) = self.inner.ends.get(&group)
            && let OwnerNotice::Detach(detach) = notice
        {
            notice = OwnerNotice::Detach(ends.keep(detach));
        }
        self.inner.tell(group, notice);
    }

    fn tell_later(&self, group: PartitionGroup, notice: OwnerNotice) {
        match self.inner.target(group) {
            None => {}
            Some(Target::Local(owner)) => owner.tell_later(group, notice),
            Some(Target::Remote(link)) => {
                let _ = link.queue(Body::Tell(Tell::new(group, &notice)), OnCongestion::Waits);
            }
        }
    }
}

impl HostSide for Directory {
    fn link(&self, host: &Member) -> Option<LinkNumber> {
        if *host == self.inner.view().own {
            return Some(LinkNumber::LOCAL);
        }
        self.inner.links.to(host).map(|link| LinkNumber(link.number()))
    }

    fn deliver(&self, host: &Member, link: LinkNumber, deliver: Deliver) {
        if link != LinkNumber::LOCAL {
            if !deliver.is_qos_0() {
                if let Some(link) = self.inner.link_to(host, link) {
                    link.deliver(deliver);
                }
            } else if self.inner.has_backlog_above(host, QOS_0_BACKLOG_MAX) {
                let deliveries = deliver.deliveries.len() * (1 + deliver.others.len());
                self.inner.counts.shed.fetch_add(deliveries as u64, Ordering::Relaxed);
            } else {
                self.inner.send_over(host, link, Body::Deliver((&deliver).into()));
            }
        } else if let Some(local) = self.inner.local.get() {
            local.broker.deliver(deliver);
        }
    }

    fn back_pressure(&self, host: &Member) -> Option<BoxFuture<'static, ()>> {
        self.inner
            .has_backlog_above(host, QOS_0_PAUSE_ABOVE)
            .then(|| Box::pin(tokio::time::sleep(QOS_0_PAUSE)) as _)
    }

    fn release(&self, host: &Member, link: LinkNumber, release: Release) {
        if link != LinkNumber::LOCAL {
            self.inner.send_over(host, link, Body::Release((&release).into()));
        } else if let Some(local) = self.inner.local.get() {
            local.broker.release(release);
        }
    }

    fn take_over(
        &self,
        host: &Member,
        client_id: &str,
        connection: ConnectionEpoch,
    ) -> BoxFuture<'static, ()> {
        if *host == self.inner.view().own {
            self.inner.repeat_end_of(client_id);
            return match self.inner.local.get() {
                Some(local) => local.broker.take_over(client_id, connection),
                None => Box::pin(std::future::ready(())),
            };
        }
        let inner = Arc::clone(&self.inner);
        let (host, client_id) = (host.clone(), client_id.to_owned());
        Box::pin(async move {
            // The owner continues before that: whatever the host still does for the old connection carries an older
            // epoch.
            let _ = timeout(HOST_TAKEOVER, inner.take_over(&host, client_id, connection)).await;
        })
    }
}
