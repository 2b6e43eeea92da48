//! Sends one request and waits for its response.

use crate::peer::link::Link;
use crate::peer::pending::LateHandler;
use crate::wire::Body;
use crate::wire::method::Method;
use crate::wire::request::Request;
use bytes::Bytes;
use tidemill_cluster_api::RequestError;
use tidemill_core::partition::PartitionGroup;

/// A request that has not been sent yet.
pub struct Call {
    method: Method,
    body: Bytes,
    /// For the methods of an owner.
    pub(crate) group: PartitionGroup,
    /// For a request whose effect must be undone if the caller has stopped waiting.
    pub(crate) on_late_response: Option<LateHandler>,
}

impl Call {
    #[must_use]
    pub fn new(method: Method, body: Bytes) -> Self {
        Self { method, body, group: PartitionGroup(0), on_late_response: None }
    }

    /// Queues the request on the control lane when the future is first polled, and returns the body of the response.
    /// The caller sets the timeout. Dropping the future discards the response, but does not stop the peer.
    ///
    /// # Errors
    ///
    /// [`RequestError::Unreachable`] if the link is congested or closes. The other variants report the peer's status.
    pub async fn send(self, link: &Link) -> Result<Bytes, RequestError> {
        let Self { method, body, group, on_late_response } = self;
        let (pending, response) = link.pending().insert(on_late_response);
        let request = Request::new(pending.id, method, group, body);
        link.send(Body::Request(request), method.on_congestion).map_err(|_| RequestError::Unreachable)?;
        let response = tokio::select! {
            biased;
            response = response => response.ok(),
            () = link.ended() => None,
        };
        response.ok_or(RequestError::Unreachable)?.into_result()
    }
}
