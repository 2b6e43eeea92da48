//! Asks the brokers of the cluster, this one included, for the admin API and for `$SYS`. An answer about sessions or
//! groups is complete, or it is refused.

mod coverage;
pub(super) mod documents;
pub(super) mod reporter;
pub(super) mod standing;

use crate::BrokerParts;
use crate::groups::GroupDirectory;
use crate::paging::Span;
use crate::partitions::{AcceptLossError, ClusterPartitions, LossAccepted};
use crate::query::Brokers;
use crate::refusal::Refusal;
use crate::sessions::SessionDirectory;
use bytes::Bytes;
use coverage::Gaps;
use documents::{Failure, Inquiry, Report};
use futures::future::{BoxFuture, join_all};
use reporter::Reporter;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster_api::{ClusterView, RequestError};
use tidemill_contract::admin::groups::Group;
use tidemill_contract::admin::sessions::{Session, SessionSummary};
use tidemill_core::member::MemberId;
use tidemill_core::partition::{PartitionGroup, Partitioning, QueueKind};
use tidemill_core::topic::SharedFilter;
use tidemill_owner::service::OwnerService;
use tidemill_server::sys::PeerFigures;
use tidemill_server::sys::figures::Figures;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a peer may take to report. Ending a session takes three reports, and the admin port waits 30 s.
const REPORT_WAIT: Duration = Duration::from_secs(8);

/// Sessions, groups and figures of all brokers. Cheap to clone.
#[derive(Clone)]
pub struct Survey {
    own: MemberId,
    partitioning: Partitioning,
    view: watch::Receiver<Arc<ClusterView>>,
    node: Arc<ClusterNode>,
    reporter: Arc<Reporter>,
}

impl Survey {
    pub fn new(
        parts: &BrokerParts,
        owner: &Arc<OwnerService>,
        node: &Arc<ClusterNode>,
        view: watch::Receiver<Arc<ClusterView>>,
    ) -> Arc<Self> {
        let brokers =
            Brokers::new(parts.clone(), view.clone(), Some(Arc::clone(owner)), Some(Arc::clone(node)));
        Arc::new(Self {
            own: parts.own.id.clone(),
            partitioning: parts.partitioning,
            view,
            node: Arc::clone(node),
            reporter: Arc::new(Reporter::new(parts.clone(), Arc::clone(owner), brokers)),
        })
    }

    pub fn brokers(&self) -> Brokers {
        self.reporter.brokers.clone()
    }

    /// Answers the inquiries of peers until it is dropped.
    pub async fn answer_peers(self: Arc<Self>) {
        let reporter = Arc::clone(&self.reporter);
        let handler = move |inquiry: Bytes| {
            let reporter = Arc::clone(&reporter);
            async move { reporter.answer_peer(inquiry).await }
        };
        self.node.requests().serve_admin(handler).await;
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        member: &MemberId,
        inquiry: &Inquiry,
    ) -> Result<Report<T>, Failure> {
        let answer = if *member == self.own {
            self.reporter.answer(inquiry.clone()).await
        } else {
            timeout(REPORT_WAIT, ask_peer(&self.node, member, inquiry)).await.map_err(|_| Failure::Late)??
        };
        decode(&answer)
    }

    async fn ask_each<T: DeserializeOwned>(
        &self,
        members: BTreeSet<MemberId>,
        inquiry: &Inquiry,
    ) -> BTreeMap<MemberId, Result<Report<T>, Failure>> {
        let reports = join_all(members.iter().map(|member| self.ask(member, inquiry))).await;
        members.into_iter().zip(reports).collect()
    }

    /// One content from each broker that owns some of `groups`.
    async fn ask_owners<T: DeserializeOwned>(
        &self,
        groups: &[PartitionGroup],
        inquiry: Inquiry,
    ) -> Result<Vec<T>, Gaps> {
        let view = self.view.borrow().clone();
        let owner_of = |group: u16| Some(view.owners.get(usize::from(group))?.as_ref()?.member.id.clone());
        let owners: BTreeMap<_, _> = groups.iter().map(|group| (group.0, owner_of(group.0))).collect();
        let members = owners.values().flatten().cloned().collect();
        coverage::complete(owners, self.ask_each(members, &inquiry).await)
    }

    /// Merges the lists of all owners.
    async fn list_all<T: DeserializeOwned>(
        &self,
        inquiry: fn(Span) -> Inquiry,
        span: Span,
        name: fn(&T) -> &str,
    ) -> Result<Vec<T>, Gaps> {
        let (groups, limit) = (Vec::from_iter(self.partitioning.groups()), span.limit);
        let lists: Vec<Vec<T>> = self.ask_owners(&groups, inquiry(span)).await?;
        let mut all: Vec<T> = lists.into_iter().flatten().collect();
        all.sort_by(|one, other| name(one).cmp(name(other)));
        // A partition group that moved meanwhile may be in two lists.
        all.dedup_by(|one, other| name(one) == name(other));
        all.truncate(limit);
        Ok(all)
    }

    async fn show_session(&self, client_id: String) -> Result<Session, Refusal> {
        let group = self.partitioning.group_of_client(&client_id);
        let found = self.ask_owners(&[group], Inquiry::Session(client_id.clone())).await;
        found.map_err(sessions_unavailable)?.pop().flatten().ok_or(Refusal::NoSession { client_id })
    }

    async fn end_session(&self, client_id: String) -> Result<(), Refusal> {
        if let Some(host) = self.show_session(client_id.clone()).await?.summary.host {
            // If this fails, the owner takes the connection over.
            drop(self.ask::<()>(&MemberId::new(&host), &Inquiry::Disconnect(client_id.clone())).await);
        }
        let group = self.partitioning.group_of_client(&client_id);
        let ended = self.ask_owners::<()>(&[group], Inquiry::EndSession(client_id)).await;
        ended.map(drop).map_err(sessions_unavailable)
    }

    async fn show_group(&self, target: SharedFilter) -> Result<Group, Refusal> {
        let partition = self.partitioning.partition_of(QueueKind::SharedGroup, target.share());
        let name = target.to_string();
        // A name comes first among all that begin with it.
        let first = Inquiry::Groups(Span { prefix: name.clone(), after: None, limit: 1 });
        let lists = self.ask_owners::<Vec<Group>>(&[self.partitioning.group_of(partition)], first).await;
        let found = lists.map_err(groups_unavailable)?.into_iter().flatten().find(|group| group.name == name);
        found.ok_or(Refusal::NoGroup { name })
    }
}

impl SessionDirectory for Survey {
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<SessionSummary>, Refusal>> {
        let survey = self.clone();
        Box::pin(async move {
            let all =
                survey.list_all::<SessionSummary>(Inquiry::Sessions, span, |session| &session.client_id);
            all.await.map_err(sessions_unavailable)
        })
    }

    fn show(&self, client_id: String) -> BoxFuture<'static, Result<Session, Refusal>> {
        let survey = self.clone();
        Box::pin(async move { survey.show_session(client_id).await })
    }

    fn end(&self, client_id: String) -> BoxFuture<'static, Result<(), Refusal>> {
        let survey = self.clone();
        Box::pin(async move { survey.end_session(client_id).await })
    }
}

impl GroupDirectory for Survey {
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<Group>, Refusal>> {
        let survey = self.clone();
        Box::pin(async move {
            let all = survey.list_all::<Group>(Inquiry::Groups, span, |group| &group.name);
            all.await.map_err(groups_unavailable)
        })
    }

    fn show(&self, target: SharedFilter) -> BoxFuture<'static, Result<Group, Refusal>> {
        let survey = self.clone();
        Box::pin(async move { survey.show_group(target).await })
    }
}

impl ClusterPartitions for Survey {
    fn accept_losses(&self) -> BoxFuture<'static, Result<LossAccepted, AcceptLossError>> {
        let survey = self.clone();
        Box::pin(async move {
            let groups = Vec::from_iter(survey.partitioning.groups());
            let results = survey.ask_owners(&groups, Inquiry::AcceptLosses).await;
            LossAccepted::of_all(
                results.map_err(|gaps| AcceptLossError::Incomplete { gaps: gaps.to_string() })?,
            )
        })
    }
}

impl PeerFigures for Survey {
    fn exchange(&self, own: Figures) -> BoxFuture<'_, BTreeMap<MemberId, Option<Figures>>> {
        self.reporter.offer_figures(own);
        let members = self.view.borrow().members.keys().cloned().collect();
        Box::pin(async move {
            let reports = self.ask_each(members, &Inquiry::Figures).await.into_iter();
            reports.map(|(member, report)| (member, report.ok().and_then(|report| report.content))).collect()
        })
    }
}

pub(super) async fn ask_peer(
    node: &ClusterNode,
    member: &MemberId,
    inquiry: &Inquiry,
) -> Result<Bytes, Failure> {
    let inquiry = serde_json::to_vec(inquiry).expect("an inquiry has only text as keys");
    node.requests().query_admin(member, inquiry.into()).await.map_err(|error| match error {
        RequestError::Unreachable | RequestError::Overloaded => Failure::Unreachable,
        RequestError::Invalid { .. } => Failure::Malformed,
    })
}

pub(super) fn decode<T: DeserializeOwned>(answer: &[u8]) -> Result<Report<T>, Failure> {
    serde_json::from_slice(answer).map_err(|_| Failure::Malformed)?
}

fn sessions_unavailable(gaps: Gaps) -> Refusal {
    Refusal::SessionsUnavailable { reason: gaps.to_string() }
}

fn groups_unavailable(gaps: Gaps) -> Refusal {
    Refusal::GroupsUnavailable { reason: gaps.to_string() }
}
