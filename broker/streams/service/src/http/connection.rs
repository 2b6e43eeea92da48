//! One connection to an `http` listener: its time limits, and the web pages that may use it.

mod login;

use crate::http::{Call, Failure, StreamApi, harden};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use login::Login;
use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::LoginError;
use tidemill_auth::access::bans::Subject;
use tidemill_contract::network::names_this_machine;
use tidemill_metrics::shortened;
use tidemill_server::connection::{Origin, PendingLogin};
use tidemill_server::listener::upgrade::Pages;
use tidemill_server::listener::{Acceptor, Channel, HttpConnection, HttpHandler};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

/// A client has this long to take an answer and to send the next headers. Load balancers keep idle connections for 60 s.
const NEXT_WAIT: Duration = Duration::from_secs(75);
/// For a request that is under way when the broker stops, for the last answer, and again for the client to close.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// The most that is read at once, which bounds the headers.
const BUFFER_BYTES_MAX: usize = 64 << 10;
const PREFLIGHT: [(&str, &str); 2] =
    [("access-control-allow-methods", "POST"), ("access-control-max-age", "600")];

/// Answers the requests of one connection, one after the other.
struct RequestHandler {
    acceptor: Arc<Acceptor>,
    api: Arc<StreamApi>,
    origin: Origin,
    login: Login,
    /// Until it has logged in for the first time.
    wait: Option<PendingLogin>,
}

impl HttpHandler for StreamApi {
    fn serve(
        self: Arc<Self>,
        connection: HttpConnection,
        acceptor: Arc<Acceptor>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(serve(connection, acceptor, self, stop))
    }
}

/// Runs on a connection thread. A request is dropped when its client leaves, so a receive that waits takes nothing then.
async fn serve(
    client: HttpConnection,
    acceptor: Arc<Acceptor>,
    api: Arc<StreamApi>,
    stop: CancellationToken,
) {
    let HttpConnection { mut channel, origin, certificate, place: _until_closed, wait } = client;
    if let Err(error) = move_here(&mut channel) {
        return tracing::debug!(%error, "cannot register the socket on a connection thread");
    }
    let (asks, requests) = mpsc::channel(1);
    let service = service_fn(|request: Request<Incoming>| {
        let (answers, answer) = oneshot::channel();
        let _ = asks.try_send((request.map(Body::new), answers));
        let closing = |_| Failure::unavailable("the broker is closing this connection").into_response();
        async move { Ok::<_, Infallible>(harden(answer.await.unwrap_or_else(closing))) }
    });
    // With `writev` an answer is not copied, and so counts until it is written.
    let mut connection = http1::Builder::new()
        .max_buf_size(BUFFER_BYTES_MAX)
        .writev(true)
        .serve_connection(TokioIo::new(&mut channel), service);
    let handler = RequestHandler { acceptor, api, origin, login: Login::new(certificate), wait: Some(wait) };
    let handled = async {
        tokio::select! {
            () = handler.run(requests, &stop) => {}
            () = stop.cancelled().then(|()| sleep(CLOSE_WAIT)) => {}
        }
    };
    tokio::select! {
        biased;
        _ = &mut connection => {}
        () = handled => {
            std::pin::Pin::new(&mut connection).graceful_shutdown();
            let _ = timeout(CLOSE_WAIT, &mut connection).await;
        }
    }
    drop(connection);
    // Closing on a body that was not read would reset the connection, and the client might not see its refusal.
    let _ = timeout(CLOSE_WAIT, tokio::io::copy(&mut channel, &mut tokio::io::sink())).await;
}

/// Moves the socket to the reactor of this thread. It cannot be taken out of TLS and put back, so a duplicate replaces it.
fn move_here(channel: &mut Channel) -> io::Result<()> {
    let socket = match channel {
        Either::Left(socket) => socket,
        Either::Right(stream) => &mut stream.socket,
    };
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}

impl RequestHandler {
    /// Returns when the connection is to be closed. After `stop` it still answers the request that is under way.
    async fn run(
        mut self,
        mut requests: mpsc::Receiver<(Request, oneshot::Sender<Response>)>,
        stop: &CancellationToken,
    ) {
        loop {
            let next = stop.run_until_cancelled(requests.recv()).map(Option::flatten);
            let next = match &mut self.wait {
                Some(wait) => wait.bound(next).await,
                None => timeout(NEXT_WAIT, next).await.ok(),
            };
            let Some((request, answers)) = next.flatten() else { return };
            let response = match self.admit_page(request.headers()) {
                Ok(cors) => (cors, self.answer(request).await).into_response(),
                Err(failure) => failure.into_response(),
            };
            // As in MQTT, each guess at a password costs a connection.
            let status = response.status();
            let is_last = status == StatusCode::UNAUTHORIZED || self.wait.is_some() && !status.is_success();
            if answers.send(response).is_err() || is_last {
                return;
            }
        }
    }

    /// The headers that let the page of a request, if it has one, read the answer.
    fn admit_page(&self, headers: &HeaderMap) -> Result<HeaderMap, Failure> {
        let forbidden = |detail: &str| {
            self.api.services.metrics.access().refused(self.origin.visitor(), "web_page", &detail);
            Err(Failure::new(StatusCode::FORBIDDEN, detail))
        };
        let (pages, host) = (&self.acceptor.upgrade.pages, headers.get(header::HOST).map(text));
        if matches!(pages, Pages::OfThisMachine) && !host.is_none_or(names_this_machine) {
            return forbidden(
                "without allowedOrigins, this listener requires the Host header to be localhost, 127.0.0.1 \
                 or [::1]",
            );
        }
        let mut cors = HeaderMap::new();
        let Some(page) = headers.get(header::ORIGIN) else { return Ok(cors) };
        if !pages.include(text(page), host.unwrap_or_default()) {
            return forbidden(&format!(
                "origin {:?} is not allowed; see allowedOrigins",
                shortened(text(page))
            ));
        }
        cors.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, page.clone());
        cors.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
        // Not every page may use the certificate or the password that the browser keeps.
        if !matches!(pages, Pages::Named(named) if named.iter().any(|one| one == "*")) {
            cors.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        Ok(cors)
    }

    async fn answer(&mut self, request: Request) -> Result<Response, Failure> {
        if let Some(limit) = self.wait.as_ref().and_then(PendingLogin::refusal) {
            return Err(Failure::unavailable(limit));
        }
        if request.method() == Method::OPTIONS {
            return Ok(preflight(request.headers()));
        }
        if request.method() == Method::GET && request.uri().path() == "/v1/openapi.json" {
            return Ok(([(header::CONTENT_TYPE, "application/json")], (self.api.openapi)()).into_response());
        }
        let call = Call::parse(request.uri().path())?;
        if request.method() != Method::POST {
            return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "expected POST"));
        }
        let headers = request.headers();
        let forwarded = headers.get_all("x-forwarded-for").iter().flat_map(|list| text(list).split(','));
        let address = self.acceptor.upgrade.client_behind(self.origin.address, forwarded.map(str::trim));
        let origin = Origin { address, ..self.origin.clone() };

        self.wait.iter_mut().for_each(PendingLogin::handle_connect);
        let authorization =
            headers.get(header::AUTHORIZATION).filter(|_| !origin.entrance.ignores_credentials);
        let authorization = authorization.map(HeaderValue::as_bytes).unwrap_or_default();
        let caller = self.login.renew(&self.api.services, &origin, authorization).await?;
        self.wait = None;
        let (services, user) =
            (&self.api.services, caller.guard.as_ref().and_then(|guard| guard.session_user()));
        let subject = Subject { client_id: "", user: user.as_deref(), address: Some(address) };
        // A login is reused for later requests, and a receive can wait.
        let error = tokio::select! {
            biased;
            ban = services.gate.bans().until_banned(subject) => LoginError::Banned(ban),
            response = self.api.answer(&call, caller, request) => return response,
        };
        services.metrics.access().refused(origin.visitor(), "banned", &error);
        Ok(([(header::CONNECTION, "close")], Failure::from(error)).into_response())
    }
}

/// Allows the headers that a page asks for, except the one that sets the client address.
fn preflight(headers: &HeaderMap) -> Response {
    let requested = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS).map(text).unwrap_or_default();
    let others = requested
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case("x-forwarded-for"));
    let names: Vec<_> =
        ["authorization", "content-type", "idempotency-key"].into_iter().chain(others).collect();
    (StatusCode::NO_CONTENT, PREFLIGHT, [(header::ACCESS_CONTROL_ALLOW_HEADERS, names.join(", "))])
        .into_response()
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}
