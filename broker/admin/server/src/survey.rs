//! Asks the brokers of the cluster, this one included, for the admin API and for `$SYS`. An answer about sessions or
//! groups is complete, or it is refused.

mod coverage;
pub(super) mod documents;
pub(super) mod queries;

use crate::clients::queries::DisconnectClient;
use crate::groups::GroupDirectory;
use crate::paging::Span;
use crate::partitions::{AcceptLossError, ClusterPartitions, LossAccepted};
use crate::query::{Brokers, Query};
use crate::refusal::Refusal;
use crate::sessions::SessionDirectory;
use coverage::Gaps;
use futures::future::{BoxFuture, join_all};
use queries::{AcceptLosses, EndSession, ListGroups, ListSessions, OwnerAnswer, ReadFigures, ShowSession};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::admin::groups::Group;
use tidemill_contract::admin::sessions::{Session, SessionSummary};
use tidemill_core::member::MemberId;
use tidemill_core::partition::{PartitionGroup, Partitioning, QueueKind};
use tidemill_core::topic::SharedFilter;
use tidemill_server::sys::PeerFigures;
use tidemill_server::sys::figures::Figures;

impl Brokers {
    fn partitioning(&self) -> Partitioning {
        self.local().parts.partitioning
    }

    /// One content from each broker that owns some of `groups`.
    async fn ask_owners<T>(
        &self,
        groups: &[PartitionGroup],
        query: impl Query<Answer = OwnerAnswer<T>>,
    ) -> Result<Vec<T>, Gaps> {
        let view = self.view.borrow().clone();
        let owner_of = |group: u16| Some(view.owners.get(usize::from(group))?.as_ref()?.member.id.clone());
        let owners: BTreeMap<_, _> = groups.iter().map(|group| (group.0, owner_of(group.0))).collect();
        let members: BTreeSet<_> = owners.values().flatten().cloned().collect();
        let asking: Vec<_> = members.iter().map(|member| self.try_ask(member, &query)).collect();
        let reports = join_all(asking).await.into_iter().map(Result::flatten);
        coverage::complete(owners, members.into_iter().zip(reports).collect())
    }

    /// Merges the lists of all owners.
    async fn list_all<T>(
        &self,
        limit: usize,
        query: impl Query<Answer = OwnerAnswer<Vec<T>>>,
        name: fn(&T) -> &str,
    ) -> Result<Vec<T>, Gaps> {
        let lists = self.ask_owners(&Vec::from_iter(self.partitioning().groups()), query).await?;
        let mut all: Vec<T> = lists.into_iter().flatten().collect();
        all.sort_by(|one, other| name(one).cmp(name(other)));
        // A partition group that moved meanwhile may be in two lists.
        all.dedup_by(|one, other| name(one) == name(other));
        all.truncate(limit);
        Ok(all)
    }

    async fn show_session(&self, client_id: String) -> Result<Session, Refusal> {
        let group = self.partitioning().group_of_client(&client_id);
        let found = self.ask_owners(&[group], ShowSession(client_id.clone())).await;
        found.map_err(sessions_unavailable)?.pop().flatten().ok_or(Refusal::NoSession { client_id })
    }

    async fn end_session(&self, client_id: String) -> Result<(), Refusal> {
        if let Some(host) = self.show_session(client_id.clone()).await?.summary.host {
            // If this fails, the owner takes the connection over.
            drop(self.ask(&MemberId::new(&host), &DisconnectClient { client_id: client_id.clone() }).await);
        }
        let group = self.partitioning().group_of_client(&client_id);
        let ended = self.ask_owners(&[group], EndSession(client_id)).await;
        ended.map(drop).map_err(sessions_unavailable)
    }

    async fn show_group(&self, target: SharedFilter) -> Result<Group, Refusal> {
        let partition = self.partitioning().partition_of(QueueKind::SharedGroup, target.share());
        let name = target.to_string();
        // A name comes first among all that begin with it.
        let first = ListGroups(Span { prefix: name.clone(), after: None, limit: 1 });
        let lists = self.ask_owners(&[self.partitioning().group_of(partition)], first).await;
        let found = lists.map_err(groups_unavailable)?.into_iter().flatten().find(|group| group.name == name);
        found.ok_or(Refusal::NoGroup { name })
    }
}

impl SessionDirectory for Brokers {
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<SessionSummary>, Refusal>> {
        let brokers = self.clone();
        Box::pin(async move {
            let all = brokers.list_all(span.limit, ListSessions(span), |session| &session.client_id);
            all.await.map_err(sessions_unavailable)
        })
    }

    fn show(&self, client_id: String) -> BoxFuture<'static, Result<Session, Refusal>> {
        let brokers = self.clone();
        Box::pin(async move { brokers.show_session(client_id).await })
    }

    fn end(&self, client_id: String) -> BoxFuture<'static, Result<(), Refusal>> {
        let brokers = self.clone();
        Box::pin(async move { brokers.end_session(client_id).await })
    }
}

impl GroupDirectory for Brokers {
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<Group>, Refusal>> {
        let brokers = self.clone();
        Box::pin(async move {
            let all = brokers.list_all(span.limit, ListGroups(span), |group| &group.name);
            all.await.map_err(groups_unavailable)
        })
    }

    fn show(&self, target: SharedFilter) -> BoxFuture<'static, Result<Group, Refusal>> {
        let brokers = self.clone();
        Box::pin(async move { brokers.show_group(target).await })
    }
}

impl ClusterPartitions for Brokers {
    fn accept_losses(&self) -> BoxFuture<'static, Result<LossAccepted, AcceptLossError>> {
        let brokers = self.clone();
        Box::pin(async move {
            let groups = Vec::from_iter(brokers.partitioning().groups());
            let results = brokers.ask_owners(&groups, AcceptLosses).await;
            LossAccepted::of_all(
                results.map_err(|gaps| AcceptLossError::Incomplete { gaps: gaps.to_string() })?,
            )
        })
    }
}

impl PeerFigures for Brokers {
    fn exchange(&self, own: Figures) -> BoxFuture<'_, BTreeMap<MemberId, Option<Figures>>> {
        *self.local().figures.lock() = Some(own);
        Box::pin(async move {
            let all = self.ask_all(&ReadFigures).await;
            let missing = all.missing.iter().map(|missing| (MemberId::new(&missing.broker), None));
            missing.chain(all.answers).collect()
        })
    }
}

fn sessions_unavailable(gaps: Gaps) -> Refusal {
    Refusal::SessionsUnavailable { reason: gaps.to_string() }
}

fn groups_unavailable(gaps: Gaps) -> Refusal {
    Refusal::GroupsUnavailable { reason: gaps.to_string() }
}
