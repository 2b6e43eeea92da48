//! The admin port while a broker of a cluster starts. The broker may wait for the Kubernetes API without a time limit,
//! and a restart by the startup probe would not help.

use super::AdminError;
use super::connections::AdminListener;
use axum::http::{StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::future::ready;
use std::io;
use std::os::fd::AsFd;
use tidemill_contract::config::{Config, Coordination};
use tidemill_runtime::sockets;
use tidemill_streams::http::{harden, problem};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

const STARTING: &str = "waiting for the store and the membership";

/// Answers `/healthz` with 200 and every other path with 503, until [`super::Admin`] takes the socket.
#[derive(Debug)]
pub struct StartupPort {
    pub(super) socket: TcpListener,
    detail: watch::Sender<String>,
    _serving: JoinSet<()>,
}

impl StartupPort {
    /// `None` for a standalone broker, which does not wait for other services.
    ///
    /// # Errors
    ///
    /// [`AdminError`]: the broker must not start without its admin port.
    pub async fn open(config: &Config) -> Result<Option<Self>, AdminError> {
        if config.coordination == Coordination::Local {
            return Ok(None);
        }
        let address = &config.admin.address;
        let port = sockets::bind(address).await.and_then(Self::serve);
        port.map(Some).map_err(|source| AdminError { address: address.clone(), source })
    }

    /// Sets the detail of the 503 responses. `None` restores the default.
    pub fn set_detail(&self, detail: Option<String>) {
        self.detail.send_replace(detail.unwrap_or_else(|| STARTING.to_owned()));
    }

    fn serve(socket: TcpListener) -> io::Result<Self> {
        let duplicate = TcpListener::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        let (detail, current) = watch::channel(STARTING.to_owned());
        let starting =
            move || ready(problem(StatusCode::SERVICE_UNAVAILABLE, "not ready", current.borrow().clone()));
        // A connection that stayed open would get these answers after the start, too.
        let close =
            async |response: Response| harden(([(header::CONNECTION, "close")], response).into_response());
        let routes =
            axum::Router::new().route("/healthz", get("ok\n")).fallback(starting).layer(map_response(close));
        let serving = super::serve(Some((AdminListener::new(duplicate), routes)));
        Ok(Self { socket, detail, _serving: JoinSet::from_iter([serving]) })
    }
}
