//! The admin port: `/healthz`, `/readyz`, `/metrics`.

use crate::metrics::Metrics;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::net::TcpListener;

/// Whether every watch of clusters has received its first complete list, or the process is a standby.
#[derive(Debug, Default)]
pub struct Readiness {
    /// Watches without a complete list.
    waiting: AtomicUsize,
    /// A standby is ready, because a Deployment with a pod that is not ready never becomes available.
    is_standby: AtomicBool,
}

impl Readiness {
    /// Ready after `watch_count` calls of [`Self::handle_first_list`].
    #[must_use]
    pub fn waiting_for(watch_count: usize) -> Self {
        Self { waiting: AtomicUsize::new(watch_count), is_standby: AtomicBool::new(false) }
    }

    pub fn handle_other_leader(&self) {
        self.is_standby.store(true, Ordering::Release);
    }

    pub fn handle_leadership(&self) {
        self.is_standby.store(false, Ordering::Release);
    }

    /// Must be called once for each watch.
    pub fn handle_first_list(&self) {
        self.waiting.fetch_sub(1, Ordering::AcqRel);
    }

    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_standby.load(Ordering::Acquire) || self.waiting.load(Ordering::Acquire) == 0
    }
}

/// Opens the port. `0.0.0.0` and `[::]` both mean every address of both families, or of IPv4 on a machine without IPv6.
///
/// # Errors
///
/// When the address is taken or is none of this machine.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind(address);
    }
    let port = address.port();
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into()))
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(128)?;
    TcpListener::from_std(socket.into())
}

/// The routes of the admin port. `/healthz` answers 200 while the process runs: a watch that ends for good ends the
/// process.
pub fn router(metrics: Arc<Metrics>, readiness: Arc<Readiness>) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok"))
        .route(
            "/readyz",
            get(async move || match readiness.is_ready() {
                true => (StatusCode::OK, "ready"),
                false => (StatusCode::SERVICE_UNAVAILABLE, "waiting for the initial list of MqttClusters"),
            }),
        )
        .route("/metrics", get(show_metrics))
        .with_state(metrics)
}

async fn show_metrics(State(metrics): State<Arc<Metrics>>) -> Result<String, (StatusCode, String)> {
    metrics.text().map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_address_means_both_families_where_the_machine_has_them() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();

        let listener = listen("0.0.0.0:0".parse().unwrap()).unwrap();

        let port = listener.local_addr().unwrap().port();
        std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(std::net::TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok(), has_ipv6);
    }

    #[test]
    fn ready_means_that_every_watch_has_received_its_first_list() {
        let readiness = Readiness::waiting_for(2);

        readiness.handle_first_list();
        assert!(!readiness.is_ready());
        readiness.handle_first_list();
        assert!(readiness.is_ready());
    }
}
