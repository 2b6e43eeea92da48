//! A running broker, and its shutdown.

use super::{DataPath, Drainer};
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::packet::ReasonCode;
use tidemill_runtime::lifecycle::Phase;
use tidemill_server::connection::{ConnectionLimiter, ConnectionThreads, Services};
use tidemill_store::logs::Logs;
use tokio::task::JoinSet;

/// When the broker stops, its clients have this long to receive DISCONNECT and to close.
const CLIENTS_WAIT: Duration = Duration::from_secs(5);
/// Throttled publishers have this long to route their last messages before the subscribers are closed.
const PUBLISHERS_WAIT: Duration = Duration::from_millis(500);
/// When the broker stops, the log has this long to commit what it accepted.
const LOG_WAIT: Duration = Duration::from_secs(10);

/// A running broker.
pub struct Running {
    pub(super) logs: Arc<dyn Logs>,
    pub(super) data_path: DataPath,
    pub(super) services: Arc<Services>,
    pub(super) threads: Arc<ConnectionThreads>,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) admin_address: SocketAddr,
    pub(super) admin_tls_address: Option<SocketAddr>,
    pub(super) connections: Arc<ConnectionLimiter>,
    pub(super) tasks: JoinSet<()>,
    pub(super) drainer: Option<Arc<Drainer>>,
    pub(super) leave: BoxFuture<'static, ()>,
    pub(super) failed: BoxFuture<'static, String>,
}

impl Running {
    /// The bound addresses of the listeners, in the order of the config; the ports are the real ones.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Open sockets of clients, including those before CONNECT.
    #[must_use]
    pub fn connection_count(&self) -> usize {
        self.connections.count()
    }

    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    #[must_use]
    pub fn admin_tls_address(&self) -> Option<SocketAddr> {
        self.admin_tls_address
    }

    /// The parts around which owner and peers are built.
    #[must_use]
    pub fn data_path(&self) -> &DataPath {
        &self.data_path
    }

    /// The owners of all sessions.
    pub(crate) fn owner(&self) -> Arc<dyn tidemill_cluster_api::OwnerSide> {
        Arc::clone(&self.services.owner.0)
    }

    /// Completes with the reason when the process must exit: the log failed, the membership ended, or a task that all
    /// connections depend on ended.
    pub async fn failed(&mut self) -> String {
        tokio::select! {
            reason = self.logs.failed() => reason,
            reason = &mut self.failed => reason,
            Some(ended) = self.tasks.join_next() => match ended {
                Ok(()) => "a broker task exited unexpectedly".to_owned(),
                Err(error) => format!("a broker task failed: {error}"),
            },
        }
    }

    /// `None` for a broker that has no peers.
    #[must_use]
    pub fn drainer(&self) -> Option<&Drainer> {
        self.drainer.as_deref()
    }

    /// Moves the partition groups and the clients to other brokers, if any of them serves. Call [`Self::stop`]
    /// afterwards. Takes at most `drain.delaySecs` plus `drain.timeoutSecs`.
    pub fn drain(&self) -> impl Future<Output = ()> + use<> {
        let (drainer, sockets) = (self.drainer.clone(), Arc::clone(&self.connections));
        async move {
            if let Some(drainer) = drainer {
                drainer.drain(&sockets).await;
            }
        }
    }

    /// Stops the broker: it accepts no more clients, closes the connected ones (5.0 clients get 0x8B) once everything
    /// queued for them is written, gives back groups and membership, and lets the log commit what it accepted. Takes at
    /// most about 30 s.
    pub async fn stop(mut self) {
        self.data_path.lifecycle.advance(Phase::Closing);
        let publishers = self.data_path.registry.close_throttled(ReasonCode::SERVER_SHUTTING_DOWN);
        let _ = tokio::time::timeout(PUBLISHERS_WAIT, publishers).await;
        self.data_path.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
        self.threads.stop(CLIENTS_WAIT).await;

        self.leave.await;
        self.data_path.bridges.close().await;

        self.data_path.lifecycle.advance(Phase::Stopping);
        if tokio::time::timeout(LOG_WAIT, self.logs.close()).await.is_err() {
            tracing::warn!("timed out closing the message log");
        }
        self.tasks.shutdown().await;
        tracing::info!("broker stopped");
    }
}

impl std::fmt::Debug for Running {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Running").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}
