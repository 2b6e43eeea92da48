//! Queries that each broker answers from its own memory. A broker that does not answer is named in the result.

use super::AdminState;
use crate::BrokerParts;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster_api::{ClusterView, RequestError};
use tidemill_core::member::MemberId;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_owner::service::OwnerService;
use tidemill_server::sys::figures::Figures;
use tokio::sync::watch;
use tokio::time::timeout;

/// A larger answer would delay the control lane of its link, on which clients wait.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// All queries that peers can send.
const HANDLERS: &[(&str, Handler)] = &[
    handler::<super::backups::AskCoordinator>(),
    handler::<tidemill_backup::online::Job>(),
    handler::<super::bridges::blocking::SetAside>(),
    handler::<super::clients::queries::Backlogs>(),
    handler::<super::clients::queries::DisconnectClient>(),
    handler::<super::clients::queries::ListClients>(),
    handler::<super::clients::queries::ShowClient>(),
    handler::<super::events::ReadEvents>(),
    handler::<super::explain::gather::FindNearTopic>(),
    handler::<super::explain::gather::ReadDeliveries>(),
    handler::<super::explain::gather::ReadQueues>(),
    handler::<super::explain::gather::ReadRecords>(),
    handler::<super::explain::hints::FindHints>(),
    handler::<super::explain::namesakes::FindClients>(),
    handler::<super::findings::CollectFindings>(),
    handler::<super::import::IsImporting>(),
    handler::<super::tail::OpenTail>(),
    handler::<super::tail::ReadTail>(),
    handler::<super::tail::CloseTail>(),
    handler::<super::traces::peers::ListTraces>(),
    handler::<super::traces::peers::MergeTraces>(),
    handler::<super::traces::peers::ReadTrace>(),
    handler::<super::bans::sync::ApplyBans>(),
    handler::<super::bans::sync::CopyBans>(),
    // One entry for each implementation of `Query`.
    handler::<super::overview::OverviewQuery>(),
    handler::<super::overview::history::ReadHistory>(),
    handler::<super::listeners::ListListeners>(),
    handler::<super::sessions::LargestBacklogs>(),
    handler::<super::subscribers::ListSubscribers>(),
    handler::<super::survey::queries::AcceptLosses>(),
    handler::<super::survey::queries::EndSession>(),
    handler::<super::survey::queries::ListGroups>(),
    handler::<super::survey::queries::ListSessions>(),
    handler::<super::survey::queries::ReadFigures>(),
    handler::<super::survey::queries::ShowSession>(),
    handler::<super::topics::RecentTopics>(),
    handler::<super::tenants::purge::DeleteGroups>(),
    handler::<super::tenants::release::ReadEntries>(),
    handler::<super::tenants::usage::ReadUsage>(),
    handler::<tidemill_auth::quota::Question>(),
    handler::<super::users::cleanup::DeleteSessions>(),
    handler::<super::users::shared_names::FindSessions>(),
    handler::<super::users::write::ApplyUsers>(),
    handler::<super::users::write::WriteUsers>(),
];

type Handler = for<'a> fn(Value, &'a Local) -> BoxFuture<'a, Result<Value, Failure>>;

const fn handler<Q: Query>() -> (&'static str, Handler) {
    (Q::NAME, |body, local| {
        Box::pin(async move {
            let query: Q = serde_json::from_value(body).map_err(|_| Failure::Malformed)?;
            serde_json::to_value(query.answer(local).await).map_err(|_| Failure::Malformed)
        })
    })
}

/// A request to one broker. Its name and its JSON are part of the peer protocol.
pub(crate) trait Query: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const NAME: &'static str;
    /// After this time, a broker counts as missing.
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Answer: Serialize + DeserializeOwned + Send;

    fn answer(self, local: &Local) -> impl Future<Output = Self::Answer> + Send;
}

/// Why there is no answer. The text follows the name of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Failure {
    #[error("is unreachable")]
    Unreachable,
    #[error("did not respond in time")]
    Late,
    #[error("is opening or handing over a partition group, or its message log or state store is unavailable")]
    NotServing,
    #[error("has too many results; retry with a lower limit")]
    TooLarge,
    #[error("and this broker use incompatible request or response formats")]
    Malformed,
}

/// The parts of this broker that queries read.
pub(crate) struct Local {
    pub(crate) parts: BrokerParts,
    /// `None` if the broker is assembled with another implementation of owners.
    pub(crate) owner: Option<Arc<OwnerService>>,
    /// The `$SYS` values that this broker published last. They are computed once, however many peers ask.
    pub(crate) figures: Mutex<Option<Figures>>,
    /// Set when the admin port is bound.
    admin: OnceLock<Weak<AdminState>>,
}

impl Local {
    /// `None` during startup and shutdown.
    pub(super) fn admin(&self) -> Option<Arc<AdminState>> {
        self.admin.get()?.upgrade()
    }
}

/// The answers of all brokers, sorted by member ID.
pub(crate) struct Answers<T> {
    pub(crate) answers: Vec<(MemberId, T)>,
    pub(crate) missing: Vec<MissingBroker>,
}

/// Sends queries to the brokers of the cluster, including this one. Cheap to clone.
#[derive(Clone)]
pub struct Brokers {
    local: Arc<Local>,
    pub(crate) view: watch::Receiver<Arc<ClusterView>>,
    node: Option<Arc<ClusterNode>>,
}

impl Brokers {
    #[must_use]
    pub fn new(
        parts: impl Into<BrokerParts>,
        view: watch::Receiver<Arc<ClusterView>>,
        owner: Option<Arc<OwnerService>>,
        node: Option<Arc<ClusterNode>>,
    ) -> Self {
        let local = Local { parts: parts.into(), owner, figures: Mutex::default(), admin: OnceLock::new() };
        Self { local: Arc::new(local), view, node }
    }

    pub(super) fn set_admin(&self, state: &Arc<AdminState>) {
        self.local.admin.get_or_init(|| Arc::downgrade(state));
    }

    pub(crate) fn local(&self) -> &Local {
        &self.local
    }

    /// Includes this broker even if it has not joined.
    pub(crate) fn members(&self) -> BTreeSet<MemberId> {
        self.view.borrow().members.keys().chain([&self.local.parts.own.id]).cloned().collect()
    }

    pub(crate) async fn ask<Q: Query>(
        &self,
        member: &MemberId,
        query: &Q,
    ) -> Result<Q::Answer, MissingBroker> {
        let answer = self.try_ask(member, query).await;
        answer.map_err(|failure| MissingBroker { broker: member.to_string(), reason: failure.to_string() })
    }

    pub(crate) async fn try_ask<Q: Query>(&self, member: &MemberId, query: &Q) -> Result<Q::Answer, Failure> {
        let asking = async {
            if *member == self.local.parts.own.id {
                return Ok(query.clone().answer(self.local()).await);
            }
            let node = self.node.as_ref().ok_or(Failure::Unreachable)?;
            let request = serde_json::to_vec(&(Q::NAME, query)).expect("a query has only text as keys");
            match node.requests().query_admin(member, request.into()).await {
                Ok(response) => serde_json::from_slice(&response).map_err(|_| Failure::Malformed)?,
                Err(RequestError::Unreachable | RequestError::Overloaded) => Err(Failure::Unreachable),
                Err(RequestError::Invalid { .. }) => Err(Failure::Malformed),
            }
        };
        timeout(Q::TIMEOUT, asking).await.unwrap_or(Err(Failure::Late))
    }

    pub(crate) async fn ask_all<Q: Query>(&self, query: &Q) -> Answers<Q::Answer> {
        let members = self.members();
        let asking: Vec<_> = members.iter().map(|member| self.ask(member, query)).collect();
        let results = join_all(asking).await;
        let mut all = Answers { answers: Vec::new(), missing: Vec::new() };
        for (member, result) in members.into_iter().zip(results) {
            match result {
                Ok(answer) => all.answers.push((member, answer)),
                Err(missing) => all.missing.push(missing),
            }
        }
        all
    }

    /// Answers the queries of peers until it is dropped.
    pub async fn answer_peers(self: Arc<Self>) {
        let Some(node) = &self.node else { return };
        node.requests().serve_admin(|request| respond(Arc::clone(&self.local), request)).await;
    }
}

/// The request is the JSON of a query's name and the query. The response is that of a `Result<Answer, Failure>`.
async fn respond(local: Arc<Local>, request: Bytes) -> Bytes {
    let answering = async {
        let (name, body): (String, Value) =
            serde_json::from_slice(&request).map_err(|_| Failure::Malformed)?;
        let (_, handler) = HANDLERS.iter().find(|(known, _)| *known == name).ok_or(Failure::Malformed)?;
        handler(body, &local).await
    };
    let encode =
        |answer: Result<Value, Failure>| serde_json::to_vec(&answer).expect("a Value has only text as keys");
    let response = encode(answering.await);
    if response.len() > ANSWER_BYTES_MAX { encode(Err(Failure::TooLarge)).into() } else { response.into() }
}
