//! Requests to other brokers, for crates that do not depend on the peer links.

use futures::future::BoxFuture;
use tidemill_core::attach::LinkNumber;
use tidemill_core::member::Member;
use tidemill_core::stream::call::{PeerCall, Refusal, Reply};
use tokio::sync::watch;

/// Why a request to a peer has no result. An error of the requested operation is part of the result instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// There is no link, its send queue is congested, or it closed. The peer may have processed the request.
    #[error("the peer is unreachable")]
    Unreachable,
    /// The peer did not process the request. A retry can succeed.
    #[error("the peer has too many requests in progress")]
    Overloaded,
    /// The request or the response cannot be decoded.
    #[error("the request or its response is invalid: {reason}")]
    Invalid { reason: String },
}

/// The result of a stream request.
pub type StreamResult = Result<Reply, Refusal>;

/// Starts one stream request of a peer. It must not block.
pub type StreamHandler<'a> = Box<dyn Fn(Member, PeerCall) -> BoxFuture<'static, StreamResult> + Send + 'a>;

/// Sends and serves the requests of streams.
pub trait StreamPeers: Send + Sync + 'static {
    /// The links that are up, each with its peer.
    fn links(&self) -> Vec<(LinkNumber, Member)>;

    /// Changes whenever a link opens or closes.
    fn link_changes(&self) -> watch::Receiver<u64>;

    /// Sends a request when the future is first polled. The caller sets the timeout, and may drop the future.
    fn request<'a>(
        &'a self,
        peer: &'a Member,
        call: &'a PeerCall,
    ) -> BoxFuture<'a, Result<StreamResult, RequestError>>;

    /// Serves the requests of peers until the future is dropped. Calls `handler` in the order of arrival, and runs each
    /// of its futures as a task. A second call completes immediately.
    fn serve<'a>(&'a self, handler: StreamHandler<'a>) -> BoxFuture<'a, ()>;
}
