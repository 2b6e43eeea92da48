//! Requests between brokers.
//!
//! [`Call`] sends a request and waits for its response. [`Requests`] passes the requests of peers to their services and
//! limits how many are in progress. `docs/internals/peer-protocol.md#requests` describes the behavior.

pub mod call;
pub(crate) mod incoming;
mod queue;

use crate::directory::Directory;
use crate::peer::lane::OnCongestion;
use crate::peer::link::Link;
use crate::peer::table::LinkTable;
use crate::wire::method::{Method, Service};
use crate::wire::request::{Request, Response};
use crate::wire::{Body, WireError, decode, encode, stream};
use bytes::Bytes;
use call::Call;

use futures::future::BoxFuture;
use incoming::Incoming;
use queue::RequestQueue;
use std::sync::Arc;
use tidemill_cluster_api::{RequestError, StreamHandler, StreamPeers, StreamResult};
use tidemill_core::attach::LinkNumber;
use tidemill_core::member::{Member, MemberId};
use tidemill_core::partition::{Offset, PartitionGroup};
use tidemill_core::stream::call::PeerCall;
use tokio::sync::{Semaphore, watch};

/// Owner requests in progress, from all peers. Further requests are rejected.
const OWNER_REQUESTS_MAX: usize = 65_536;
/// Admin requests in progress. The same number can wait, and further requests are dropped.
const ADMIN_REQUESTS_MAX: usize = 256;
/// The same limit for stream requests.
const STREAM_REQUESTS_MAX: usize = 65_536;
/// The same limit for preparations of handovers. A cluster has at most 64 partition groups.
const HAND_OVER_REQUESTS_MAX: usize = 64;
/// The same limit for the end of the retained log. A peer waits for one response at a time.
const RETAINED_REQUESTS_MAX: usize = 256;

/// Serves the requests of all peers, and sends the admin and stream requests of this broker.
pub struct Requests {
    links: Arc<LinkTable>,
    directory: Directory,
    owner_permits: Arc<Semaphore>,
    admin: RequestQueue,
    streams: RequestQueue,
    hand_overs: RequestQueue,
    retained: RequestQueue,
}

impl Requests {
    pub(crate) fn new(links: Arc<LinkTable>, directory: Directory) -> Self {
        Self {
            links,
            directory,
            owner_permits: Arc::new(Semaphore::new(OWNER_REQUESTS_MAX)),
            admin: RequestQueue::new(ADMIN_REQUESTS_MAX),
            streams: RequestQueue::new(STREAM_REQUESTS_MAX),
            hand_overs: RequestQueue::new(HAND_OVER_REQUESTS_MAX),
            retained: RequestQueue::new(RETAINED_REQUESTS_MAX),
        }
    }

    /// Runs on the link's reader. The directory gets its requests immediately, which keeps them in order with the
    /// notices of the same client. An error closes the link.
    pub(crate) fn handle_request(&self, link: &Arc<Link>, request: Request) -> Result<(), WireError> {
        let Some(method) = Method::named(&request.method) else {
            let reason = format!("unknown method {:?}", request.method);
            let response = Response::new(request.id, Err(RequestError::Invalid { reason }));
            let _ = link.send(Body::Response(response), OnCongestion::Waits);
            return Ok(());
        };
        let incoming = Incoming::new(link, method, request)?;
        match method.service {
            Service::Owner => match Arc::clone(&self.owner_permits).try_acquire_owned() {
                Ok(permit) => self.directory.handle_owner_request(incoming, permit)?,
                Err(_) => incoming.responder.reject(RequestError::Overloaded),
            },
            Service::Host => self.directory.handle_take_over(incoming)?,
            Service::Admin => self.admin.push(incoming),
            Service::Stream => self.streams.push(incoming),
            Service::HandOver => self.hand_overs.push(incoming),
            Service::Retained => self.retained.push(incoming),
        }
        Ok(())
    }

    /// Sends a JSON request of the admin API or of `$SYS`. The caller sets the timeout.
    ///
    /// # Errors
    ///
    /// As [`Call::send`], and [`RequestError::Unreachable`] if there is no link.
    pub async fn query_admin(&self, peer: &MemberId, body: Bytes) -> Result<Bytes, RequestError> {
        let link = self.links.get(peer).ok_or(RequestError::Unreachable)?;
        Call::new(Method::ADMIN_QUERY, body).send(&link).await
    }

    /// Serves the admin requests of peers until the future is dropped. A second call completes immediately.
    pub async fn serve_admin<F>(&self, handler: impl Fn(Bytes) -> F)
    where
        F: Future<Output = Bytes> + Send + 'static,
    {
        let start = move |Incoming { body, responder, .. }: Incoming| {
            let running = handler(body);
            async move { responder.respond(Ok(running.await)).await }
        };
        self.admin.serve(start).await;
    }

    /// Asks `successor` to prepare for owning `group`. Completes when it is prepared, or cannot be. The caller sets the
    /// timeout.
    ///
    /// # Errors
    ///
    /// As [`Call::send`], and [`RequestError::Unreachable`] if there is no link.
    pub async fn prepare_hand_over(
        &self,
        successor: &MemberId,
        group: PartitionGroup,
    ) -> Result<(), RequestError> {
        let link = self.links.get(successor).ok_or(RequestError::Unreachable)?;
        let mut call = Call::new(Method::PREPARE, Bytes::new());
        call.group = group;
        call.send(&link).await.map(drop)
    }

    /// Serves the requests of [`Self::prepare_hand_over`] until the future is dropped. A second call completes immediately.
    pub async fn serve_hand_overs<F>(&self, prepare: impl Fn(PartitionGroup) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let start = move |Incoming { group, responder, .. }: Incoming| {
            let preparing = prepare(group);
            async move {
                preparing.await;
                responder.respond(Ok(Bytes::new())).await;
            }
        };
        self.hand_overs.serve(start).await;
    }

    /// The offset after the last append of `peer` to the retained log, or `None` if the request fails. The caller sets the
    /// timeout.
    pub async fn retained_end(&self, peer: &Member) -> Option<Offset> {
        let link = self.links.to(peer)?;
        decode(&Call::new(Method::RETAINED_END, Bytes::new()).send(&link).await.ok()?).ok()
    }

    /// Serves the requests of [`Self::retained_end`] until the future is dropped. A second call completes immediately.
    pub async fn serve_retained_end(&self, end: impl Fn() -> Offset) {
        self.retained.serve(move |incoming: Incoming| incoming.responder.respond(Ok(encode(&end())))).await;
    }
}

impl StreamPeers for Requests {
    fn links(&self) -> Vec<(LinkNumber, Member)> {
        self.links.all().iter().map(|link| (LinkNumber(link.number()), link.peer().clone())).collect()
    }

    fn link_changes(&self) -> watch::Receiver<u64> {
        self.links.changes()
    }

    fn request<'a>(
        &'a self,
        peer: &'a Member,
        call: &'a PeerCall,
    ) -> BoxFuture<'a, Result<StreamResult, RequestError>> {
        Box::pin(async move {
            let link = self.links.to(peer).ok_or(RequestError::Unreachable)?;
            let response = Call::new(Method::STREAM, encode(call)).send(&link).await?;
            stream::decode_response(response).map_err(RequestError::from)
        })
    }

    fn serve<'a>(&'a self, handler: StreamHandler<'a>) -> BoxFuture<'a, ()> {
        Box::pin(self.streams.serve(move |incoming: Incoming| start_stream_request(incoming, &handler)))
    }
}

fn start_stream_request(incoming: Incoming, handler: &StreamHandler<'_>) -> BoxFuture<'static, ()> {
    let Incoming { body, responder, .. } = incoming;
    let error = match decode(&body) {
        Ok(call) => {
            let running = handler(responder.peer().clone(), call);
            return Box::pin(async move {
                let body = stream::encode_response(&running.await);
                responder.respond(Ok(body)).await;
            });
        }
        Err(error) => RequestError::from(error),
    };
    tracing::error!(peer = %responder.peer().id, reason = %error, "cannot process a stream request from a peer");
    Box::pin(responder.respond(Err(error)))
}
