//! A request of a peer, and the way to respond to it.

use crate::peer::lane::OnCongestion;
use crate::peer::link::Link;
use crate::wire::method::{Method, Service};
use crate::wire::request::{Request, Response};
use crate::wire::{Body, Lane, WireError, narrow};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::RequestError;
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;
use tokio::time::timeout;

/// The next chunk waits while the backlog of the data lane exceeds this size. This leaves room for messages.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
/// How often a waiting chunk checks the backlog.
const BACKLOG_POLL: Duration = Duration::from_millis(1);

pub(crate) struct Incoming {
    pub(crate) method: Method,
    pub(crate) group: PartitionGroup,
    /// Shares the link's read buffer, so a handler should not keep it.
    pub(crate) body: Bytes,
    pub(crate) responder: Responder,
}

/// Sends the response over the link that the request came from. The response is lost if that link has closed.
pub(crate) struct Responder {
    link: Arc<Link>,
    id: u64,
    service: Service,
}

impl Incoming {
    pub(super) fn new(link: &Arc<Link>, method: Method, request: Request) -> Result<Self, WireError> {
        let responder = Responder { link: Arc::clone(link), id: request.id, service: method.service };
        let group = PartitionGroup(narrow(request.group, "group")?);
        Ok(Self { method, group, body: request.body, responder })
    }
}

impl Responder {
    pub(crate) fn peer(&self) -> &Member {
        self.link.peer()
    }

    /// Completes when the whole response is queued, or the link has closed.
    pub(crate) async fn respond(self, result: Result<Bytes, RequestError>) {
        for frame in self.frames(result) {
            while frame.lane() == Lane::Data && self.link.data_waiting_bytes() > BACKLOG_BYTES_MAX {
                if timeout(BACKLOG_POLL, self.link.ended()).await.is_ok() {
                    return;
                }
            }
            if self.link.send(frame, self.on_congestion()).is_err() {
                return;
            }
        }
    }

    /// Responds with an error without waiting.
    pub(crate) fn reject(self, error: RequestError) {
        for frame in self.frames(Err(error)) {
            let _ = self.link.send(frame, self.on_congestion());
        }
    }

    fn frames(&self, result: Result<Bytes, RequestError>) -> Vec<Body> {
        Response::new(self.id, result).into_frames(self.service)
    }

    fn on_congestion(&self) -> OnCongestion {
        match self.service {
            Service::Owner | Service::Host | Service::Stream | Service::HandOver | Service::Retained => {
                OnCongestion::Waits
            }
            // No client waits for an admin response.
            Service::Admin => OnCongestion::Shed,
        }
    }
}
