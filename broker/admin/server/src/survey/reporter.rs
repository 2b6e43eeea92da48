//! Answers inquiries with what this broker owns and hosts, whether a peer asks or the broker itself.

use super::documents::{Failure, Inquiry, Report};
use super::standing::{build_group, build_session, build_summary};
use crate::BrokerParts;
use crate::owned_partitions::OwnedPartitions;
use crate::paging::Span;
use crate::partitions::{LossAccepted, accept};
use crate::query::Brokers;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{OwnerSide, OwnerSideExt};
use tidemill_core::attach::{AttachRequest, Detach, OwnerError, OwnerNotice, SessionLifetime};
use tidemill_core::owner::standing::{SessionQuery, SessionStatus};
use tidemill_core::packet::{ReasonCode, Version};
use tidemill_owner::service::OwnerService;
use tidemill_server::mailbox::CloseReason;
use tidemill_server::sys::figures::Figures;
use tokio::time::timeout;

/// How long a connection may take to close when its session is ended. After that the owner takes it over.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// A larger report would hold up the control lane of its link, on which clients wait.
const REPORT_BYTES_MAX: usize = 8 << 20;

pub(super) struct Reporter {
    parts: BrokerParts,
    owner: Arc<OwnerService>,
    pub(super) brokers: Brokers,
    /// Computed once in each interval, however many peers ask.
    figures: Mutex<Option<Figures>>,
}

impl Reporter {
    pub(super) fn new(parts: BrokerParts, owner: Arc<OwnerService>, brokers: Brokers) -> Self {
        Self { parts, owner, brokers, figures: Mutex::new(None) }
    }

    pub(super) fn offer_figures(&self, figures: Figures) {
        *self.figures.lock() = Some(figures);
    }

    pub(super) async fn answer_peer(&self, inquiry: Bytes) -> Bytes {
        let answer = match serde_json::from_slice(&inquiry) {
            Ok(inquiry) => self.answer(inquiry).await,
            Err(_) => encode(&Err(Failure::Malformed)),
        };
        if answer.len() > REPORT_BYTES_MAX { encode(&Err(Failure::TooLarge)) } else { answer }
    }

    pub(super) async fn answer(&self, inquiry: Inquiry) -> Bytes {
        let before = self.owner.started_groups();
        let content = self.carry_out(inquiry).await;
        let after = self.owner.started_groups().into_iter();
        let covers = after.filter(|group| before.contains(group)).map(|group| group.0).collect();
        encode(&content.map(|content| Report { covers, content }))
    }

    async fn carry_out(&self, inquiry: Inquiry) -> Result<Value, Failure> {
        let query = |Span { prefix, after, limit }| SessionQuery { prefix, after, limit };
        Ok(match inquiry {
            Inquiry::Sessions(span) => {
                let sessions = self.owner.list_sessions(query(span)).await?;
                sessions.iter().map(|session| json!(build_summary(session))).collect()
            }
            Inquiry::Session(client_id) => {
                let session = self.owner.show_session(&client_id).await?;
                json!(session.as_ref().map(build_session))
            }
            Inquiry::Disconnect(client_id) => {
                self.disconnect(&client_id).await;
                Value::Null
            }
            Inquiry::EndSession(client_id) => {
                self.end_session(&client_id).await?;
                Value::Null
            }
            Inquiry::Groups(span) => {
                let groups = self.owner.list_groups(query(span)).await?;
                groups.iter().map(|group| json!(build_group(group))).collect()
            }
            Inquiry::AcceptLosses => {
                let BrokerParts { partitioning, streams, .. } = &self.parts;
                let (owned, groups) = (OwnedPartitions(Arc::clone(&self.owner)), self.owner.started_groups());
                let own: Vec<_> =
                    groups.into_iter().flat_map(|group| partitioning.partitions_of(group)).collect();
                let accepting: Vec<_> =
                    own.into_iter().map(|partition| accept(&owned, streams, partition)).collect();
                json!(LossAccepted::of_all(join_all(accepting).await))
            }
            Inquiry::Query { name, body } => self.brokers.answer_peer(&name, body).await?,
            Inquiry::Figures => json!(*self.figures.lock()),
        })
    }

    async fn disconnect(&self, client_id: &str) {
        if let Some(registered) = self.parts.registry.find(client_id) {
            registered.mailbox.close(CloseReason::Broker(ReasonCode::ADMINISTRATIVE_ACTION));
            drop(timeout(CLOSE_WAIT, registered.closed.wait()).await);
        }
    }

    async fn end_session(&self, client_id: &str) -> Result<(), OwnerError> {
        let Some((session, _)) = self.owner.show_session(client_id).await? else { return Ok(()) };
        discard_session(&self.parts, &self.owner, session).await
    }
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

fn encode(answer: &Result<Report<Value>, Failure>) -> Bytes {
    serde_json::to_vec(answer).expect("a report has only text as keys").into()
}
