//! The way to the owner of a stream's partition.

use crate::owner::StreamOwner;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, Coordination, RequestError, StreamPeers};
use tidemill_core::member::Member;
use tidemill_core::partition::Partitioning;
use tidemill_core::stream::call::{PeerCall, Refusal, Reply, Request};
use tidemill_core::stream::key::Address;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// Longer than the owner itself takes.
const ANSWER_WAIT: Duration = Duration::from_secs(20);

pub struct Owners {
    pub local: Arc<StreamOwner>,
    pub peers: Arc<dyn StreamPeers>,
    pub coordination: Arc<dyn Coordination>,
    pub partitioning: Partitioning,
    /// The main runtime, so that no thread of connections decodes blocks.
    pub runtime: Handle,
}

impl Owners {
    pub(super) fn view(&self) -> Arc<ClusterView> {
        self.coordination.view().borrow().clone()
    }

    pub(super) fn of(&self, address: &Address) -> Option<Member> {
        let group = self.partitioning.group_of(address.home(self.partitioning));
        Some(self.view().owners.get(usize::from(group.0))?.as_ref()?.member.clone())
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.runtime.spawn(work))
    }

    /// Asks once.
    pub(super) async fn ask(&self, address: &Address, request: &Request) -> Result<Reply, Refusal> {
        let owner = self.of(address).ok_or(Refusal::NotOwner)?;
        if owner == self.view().own {
            let (local, address, request) = (Arc::clone(&self.local), address.clone(), request.clone());
            return self
                .run(async move { local.answer(&address, &request).await })
                .await
                .unwrap_or(Err(Refusal::NotOwner));
        }
        let call = PeerCall::Owner { address: address.clone(), request: request.clone() };
        match timeout(ANSWER_WAIT, self.peers.request(&owner, &call)).await {
            Ok(Ok(result)) => result,
            Ok(Err(RequestError::Unreachable)) => Err(Refusal::NotOwner),
            Ok(Err(error)) => {
                Err(Refusal::Unavailable(format!("the request to the owner {} failed: {error}", owner.id)))
            }
            Err(_) => Err(Refusal::Unavailable(format!("the owner {} did not respond", owner.id))),
        }
    }
}
