//! The queries about sessions, shared subscriptions, partitions and `$SYS` values.

use super::coverage::Report;
use super::documents::{build_group, build_session, build_summary};
use crate::BrokerParts;
use crate::owned_partitions::OwnedPartitions;
use crate::paging::Span;
use crate::partitions::{AcceptLossError, LossAccepted, accept};
use crate::query::{Failure, Local, Query};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{OwnerSide, OwnerSideExt};
use tidemill_contract::admin::groups::Group;
use tidemill_contract::admin::sessions::{Session, SessionSummary};
use tidemill_core::attach::{AttachRequest, Detach, OwnerError, OwnerNotice, SessionLifetime};
use tidemill_core::owner::status::{SessionQuery, SessionStatus};
use tidemill_core::packet::Version;
use tidemill_owner::service::OwnerService;
use tidemill_server::sys::figures::Figures;

/// Ending a session takes three queries, and the admin port waits 30 s.
const REPORT_WAIT: Duration = Duration::from_secs(8);

pub(super) type OwnerAnswer<T> = Result<Report<T>, Failure>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListSessions(pub(super) Span);

impl Query for ListSessions {
    const NAME: &'static str = "sessions";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = OwnerAnswer<Vec<SessionSummary>>;

    async fn answer(self, local: &Local) -> Self::Answer {
        report(local, |owner| async move {
            Ok(owner.list_sessions(self.0.into()).await?.iter().map(build_summary).collect())
        })
        .await
    }
}

/// Contains the client ID.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ShowSession(pub(super) String);

impl Query for ShowSession {
    const NAME: &'static str = "session";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = OwnerAnswer<Option<Session>>;

    async fn answer(self, local: &Local) -> Self::Answer {
        report(
            local,
            |owner| async move { Ok(owner.show_session(&self.0).await?.as_ref().map(build_session)) },
        )
        .await
    }
}

/// Ends the session of a client ID, if it has one.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EndSession(pub(super) String);

impl Query for EndSession {
    const NAME: &'static str = "endSession";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = OwnerAnswer<()>;

    async fn answer(self, local: &Local) -> Self::Answer {
        report(local, |owner| async move {
            let Some((session, _)) = owner.show_session(&self.0).await? else { return Ok(()) };
            discard_session(&local.parts, owner, session).await
        })
        .await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListGroups(pub(super) Span);

impl Query for ListGroups {
    const NAME: &'static str = "groups";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = OwnerAnswer<Vec<Group>>;

    async fn answer(self, local: &Local) -> Self::Answer {
        report(local, |owner| async move {
            Ok(owner.list_groups(self.0.into()).await?.iter().map(build_group).collect())
        })
        .await
    }
}

/// Accepts the loss in all partitions that the broker owns.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AcceptLosses;

impl Query for AcceptLosses {
    const NAME: &'static str = "acceptLosses";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = OwnerAnswer<Result<LossAccepted, AcceptLossError>>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let BrokerParts { partitioning, streams, .. } = &local.parts;
        report(local, |owner| async move {
            let (owned, groups) = (OwnedPartitions(Arc::clone(owner)), owner.started_groups());
            let partitions = groups.into_iter().flat_map(|group| partitioning.partitions_of(group));
            let accepting: Vec<_> = partitions.map(|partition| accept(&owned, streams, partition)).collect();
            Ok(LossAccepted::of_all(join_all(accepting).await))
        })
        .await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadFigures;

impl Query for ReadFigures {
    const NAME: &'static str = "figures";
    const TIMEOUT: Duration = REPORT_WAIT;
    type Answer = Option<Figures>;

    async fn answer(self, local: &Local) -> Self::Answer {
        local.figures.lock().clone()
    }
}

impl From<Span> for SessionQuery {
    fn from(Span { prefix, after, limit }: Span) -> Self {
        Self { prefix, after, limit }
    }
}

/// Runs `read`, and adds the partition groups that this broker owned before and after it.
async fn report<'a, T, F>(local: &'a Local, read: impl FnOnce(&'a Arc<OwnerService>) -> F) -> OwnerAnswer<T>
where
    F: Future<Output = Result<T, OwnerError>>,
{
    let owner = local.owner.as_ref().ok_or(Failure::NotServing)?;
    let before = owner.started_groups();
    let content = read(owner).await.map_err(|_| Failure::NotServing)?;
    let covers = owner.started_groups().into_iter().filter(|group| before.contains(group));
    Ok(Report { covers: covers.map(|group| group.0).collect(), content })
}

/// Ends a session as a client would: attaches with a clean start, which replaces the session's connection, and
/// detaches. The owner answers once the stored session is deleted.
pub(crate) async fn discard_session(
    parts: &BrokerParts,
    owner: &OwnerService,
    session: SessionStatus,
) -> Result<(), OwnerError> {
    let request = AttachRequest {
        client_id: session.client_id.clone(),
        host: parts.own.clone(),
        version: Version::V5,
        clean_start: true,
        lifetime: SessionLifetime::Clean,
        window: 1,
        user: session.user,
        connect_time_ms: None,
        will: None,
        identity: None,
    };
    let group = parts.partitioning.group_of_client(&session.client_id);
    let grant = owner.call(group, request).await?;
    owner.tell(group, OwnerNotice::Detach(Detach::unbegun(session.client_id, grant.connection)));
    Ok(())
}
