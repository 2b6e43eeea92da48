//! Why a request fails.

use super::partitions::AcceptLossError;
use super::problem;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tidemill_core::topic::TopicName;

/// Describes the 503 responses in the OpenAPI document.
pub(super) const OWNER_UNAVAILABLE: &str =
    "A partition group has no owner, or its owner is unreachable or is not serving it at the moment.";

/// One variant for each kind of answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{0}")]
    BadRequest(String),
    #[error("the request body exceeds the limit of {bytes_max} bytes")]
    TooLarge { bytes_max: u64 },
    #[error("client id {client_id:?} has no persistent session")]
    NoSession { client_id: String },
    #[error("shared subscription group {name:?} does not exist")]
    NoGroup { name: String },
    #[error("bridge {name:?} does not exist")]
    NoBridge { name: String },
    #[error("message {id:?} does not block the bridge, so nothing was set aside; check the status again")]
    NotBlocking { id: String },
    #[error("the dead letters are temporarily unavailable: {reason}")]
    BridgeUnavailable { reason: String },
    #[error("client {client_id:?} is not connected; check its events for the reason")]
    NoClient { client_id: String },
    #[error("the client was not found, but {reason}; try again")]
    ClientsUnavailable { reason: String },
    /// An owner cannot answer at the moment. A retry can succeed.
    #[error("sessions are temporarily unavailable: {reason}")]
    SessionsUnavailable { reason: String },
    /// The same for groups.
    #[error("shared subscription groups are temporarily unavailable: {reason}")]
    GroupsUnavailable { reason: String },
    #[error("topic {0:?} is published by the broker itself")]
    OfBroker(TopicName),
    #[error("topic {0:?} has no retained message")]
    NoRetained(TopicName),
    #[error("{0}")]
    StoreUnavailable(String),
    #[error("partition {0} does not exist")]
    NoPartition(u16),
    #[error("partition {partition} is served by broker {owner}; send the request to that broker")]
    Elsewhere { partition: u16, owner: String },
    #[error(transparent)]
    Loss(AcceptLossError),
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, title) = match self {
            Self::BadRequest(_) => (StatusCode::BAD_REQUEST, "bad request"),
            Self::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too large"),
            Self::NoSession { .. } => (StatusCode::NOT_FOUND, "no session"),
            Self::NoClient { .. } => (StatusCode::NOT_FOUND, "no client"),
            Self::ClientsUnavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "clients unavailable"),
            Self::NoGroup { .. } => (StatusCode::NOT_FOUND, "no group"),
            Self::BridgeUnavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "dead letters unavailable"),
            Self::NoBridge { .. } => (StatusCode::NOT_FOUND, "no bridge"),
            Self::NotBlocking { .. } => (StatusCode::NOT_FOUND, "no blocking message"),
            Self::SessionsUnavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "sessions unavailable"),
            Self::GroupsUnavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "groups unavailable"),
            Self::OfBroker(_) => (StatusCode::FORBIDDEN, "topic of the broker"),
            Self::NoRetained(_) => (StatusCode::NOT_FOUND, "no retained message"),
            Self::StoreUnavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "store unavailable"),
            Self::NoPartition(_) => (StatusCode::NOT_FOUND, "no partition"),
            Self::Elsewhere { .. } => (StatusCode::MISDIRECTED_REQUEST, "another broker"),
            Self::Loss(AcceptLossError::Impossible { .. }) => (StatusCode::CONFLICT, "loss not accepted"),
            Self::Loss(_) => (StatusCode::SERVICE_UNAVAILABLE, "partition unavailable"),
        };
        problem(status, title, self.to_string())
    }
}
