//! The client of an MQTT bridge. The owner of the buffer runs it.
//!
//! This module connects and reconnects. `connection` runs one connection, with `outgoing` and `incoming` for the two
//! directions. `window`, `requests`, `keep_alive`, `state` and `error` make the protocol decisions and do no I/O.

mod connection;
mod error;
mod feed;
mod incoming;
mod keep_alive;
mod local_state;
mod login;
mod outgoing;
mod replay;
mod requests;
mod second_request;
mod socket;
mod state;
mod window;

pub(crate) use feed::first_match;
pub use login::{check_mqtt_files, check_mqtt_login};

use crate::ingress::Ingress;
use crate::sender::Session;
use connection::Connection;
use error::{Failure, Takeovers};
use futures::FutureExt;
use login::{Accepted, Login};
use outgoing::Outgoing;
use second_request::SecondRequest;
use socket::Socket;
use state::RemoteState;
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::bridges::{BridgeBit, BridgeMqtt};
use tidemill_core::stream::field::Field;
use tidemill_mapping::Mapping;
use tidemill_runtime::backoff::Backoff;
use tokio::sync::watch;

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The parts of the client that are kept between connections.
struct Client<'a> {
    session: &'a Session<'a>,
    settings: &'a BridgeMqtt,
    state: RemoteState,
    outgoing: Outgoing<'a>,
    ingress: Ingress,
    takeovers: Takeovers,
    second_request: SecondRequest,
    backoff: Backoff,
}

/// Returns after [`Session::stopping`], when the connection is closed.
pub(crate) async fn run(session: &Session<'_>, settings: &BridgeMqtt) {
    let (connected, states) = watch::channel(false);
    let local_state = local_state::run(session, settings.local_state_topic.as_deref(), states);
    tokio::join!(stay_connected(session, settings, connected).boxed(), local_state.boxed());
}

async fn stay_connected(session: &Session<'_>, settings: &BridgeMqtt, connected: watch::Sender<bool>) {
    let mut client = Client::new(session, settings);
    session.status.set_state(BridgeState::Connecting);
    while let Err(failure) = client.connect_and_run(&connected).await {
        connected.send_replace(false);
        // Some versions of Mosquitto close the connection after each denied message.
        if std::mem::take(&mut client.outgoing.has_rejected) && failure.may_deny_message() {
            continue;
        }
        let causes = [Some(failure.to_string()), client.takeovers.error(), client.outgoing.window.error()];
        let causes: Vec<_> = causes.into_iter().flatten().collect();
        let reason = format!("{}: {}", settings.url, causes.join("; "));
        session.context.monitor.record_error(reason.clone());
        session.status.fail(reason);
        tokio::select! {
            () = session.stopping() => return,
            () = client.backoff.wait() => {}
        }
    }
}

impl<'a> Client<'a> {
    fn new(session: &'a Session<'a>, settings: &'a BridgeMqtt) -> Self {
        // Without a readable state, the bridge subscribes and sends the retained messages again.
        let stored = session.partition.value().and_then(|value| RemoteState::from_bytes(value).ok());
        let mut state = stored.unwrap_or_default();
        state.configure(settings, &session.plan.definition.out);
        store(session, &state);
        Self {
            outgoing: Outgoing::new(session, settings, &state),
            ingress: Ingress::new(session.host, session.context),
            takeovers: Takeovers::default(),
            second_request: SecondRequest::default(),
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            session,
            settings,
            state,
        }
    }

    async fn connect_and_run(&mut self, connected: &watch::Sender<bool>) -> Result<(), Failure> {
        let session = self.session;
        let (login, socket) = tokio::select! {
            biased;
            () = session.stopping() => return Ok(()),
            opened = self.open().boxed() => opened?,
        };
        let accepted = self.log_in(&login, socket).boxed().await?;
        let (bridge, session_present) = (&session.context.monitor.name, accepted.connack.session_present);
        tracing::info!(bridge, session_present, "bridge connected to the remote broker");
        connected.send_replace(true);
        if !session_present {
            self.state.clear_session();
            self.outgoing.restart_feed(&self.state);
        } else if login.version().is_v5() {
            // The remote broker may have restored an older session. In MQTT 3.1.1, each SUBSCRIBE returns the retained
            // messages, so the connection chooses the time.
            self.state = self.state.unconfirmed(&[]);
        }
        let (started, mut connection) = (Instant::now(), Connection::new(self, accepted));
        let Err(failure) = connection.run().await else { return Ok(()) };
        let was_ready = connection.is_ready();
        drop(connection);
        tracing::info!(bridge, %failure, "bridge lost its connection to the remote broker");
        let suspects_message = self.outgoing.disconnected(&failure) || self.outgoing.has_rejected;
        self.takeovers.record(&failure, started.elapsed(), suspects_message || !was_ready);
        if was_ready && !failure.is_takeover() && self.outgoing.window.error().is_none() {
            self.backoff.reset();
        }
        Err(failure)
    }

    async fn open(&mut self) -> Result<(Login<'a>, Socket), Failure> {
        let session = self.session;
        session.host.wait_until_valid().await;
        let login = Login::load(self.settings, session.host.packet_bytes_max).await?;
        let socket = login.open().await?;
        // If a CONNACK for a new session is lost, the next one reports a session that has no subscriptions.
        store(session, &self.state.unconfirmed(&session.plan.mapping.from_mqtt));
        // A former owner cannot commit, so it does not take over the connection of the new owner.
        session.partition.commit().await;
        // The connection needs the size of the backlog.
        session.partition.catch_up().await;
        Ok((login, socket))
    }

    async fn log_in(&mut self, login: &Login<'_>, socket: Socket) -> Result<Accepted, Failure> {
        let Session { host, plan, .. } = self.session;
        let attempt = |socket, has_bridge_bit| async move {
            if !host.validity.is_valid() {
                return Err(Failure::NotMember);
            }
            login.resume_session(socket, has_bridge_bit).await
        };
        let mode = self.settings.bridge_bit.unwrap_or_default();
        let has_bridge_bit = !login.version().is_v5() && mode != BridgeBit::Never;
        let outcome = match attempt(socket, has_bridge_bit).await {
            Err(cause) if has_bridge_bit && cause.may_refuse_bridge_bit() => {
                match overlap(&plan.mapping).filter(|_| mode == BridgeBit::Auto) {
                    Some((out, inbound)) => Err(Failure::Overlap { cause: Box::new(cause), out, inbound }),
                    None => async { attempt(login.open().await?, false).await }.await,
                }
            }
            outcome => outcome,
        };
        if !matches!(outcome, Ok(_) | Err(Failure::Refused(_))) {
            self.state = self.state.unconfirmed(&[]);
        }
        outcome
    }
}

/// The partition commits the state within a second.
fn store(session: &Session<'_>, state: &RemoteState) {
    let value = state.to_bytes();
    if session.partition.value().as_ref() != Some(&value) {
        session.partition.set_value(value);
    }
}

/// The indexes of an outbound route and of an inbound route that could receive its messages.
fn overlap(mapping: &Mapping) -> Option<(usize, usize)> {
    mapping.from_mqtt.iter().filter(|route| !route.is_paused).find_map(|inbound| {
        let out = mapping.to_mqtt.iter().find(|out| out.may_produce(&inbound.filter))?;
        Some((out.index, inbound.index))
    })
}
