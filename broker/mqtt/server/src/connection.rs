//! One client's connection: a small task that sleeps until its socket is readable, its mailbox wakes it, or a SUBSCRIBE
//! completes. The only work per message is `read -> decode -> session -> router`.

mod arrival;
mod authorization;
mod backlogs;
mod burst;
mod closing;
mod drain;
mod events;
mod exactly_once;
mod fairness;
mod feeds;
mod foreign_topics;
mod handshake;
mod input;
mod last_packets;
mod limiter;
mod order;
mod pace;
mod packets;
mod read_ahead;
mod renewal;
mod retained;
mod services;
mod settings;
mod shared;
mod stall;
mod subscriptions;
mod sweep;
mod tenancy;
mod threads;
mod unfinished;

pub use crate::registry::{ListenerInfo, Origin};
pub use arrival::Arrival;
pub use drain::ACKNOWLEDGE_WAIT;
pub use limiter::{ConnectionLimiter, ConnectionPermit, PendingLogin};
pub use services::{OwnerHandle, ServiceParts, Services};
pub use settings::Settings;
pub use threads::{ConnectionThreads, default_count};

use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use crate::registry::Registered;
use crate::router::{Publisher, RouteCache};
use bytes::BytesMut;
use bytestring::ByteString;
use closing::{close, disconnect_for};
use exactly_once::ExactlyOnceWork;
use feeds::{Feeds, Subscriber};
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, join};
use handshake::Connected;
use input::Input;
use retained::RetainedFeed;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use subscriptions::SubscriptionWork;
use tidemill_auth::access::LoginEnd;
use tidemill_auth::quota::Seat;
use tidemill_codec::Codec;
use tidemill_core::attach::{DeliveriesDone, Detach, OwnerNotice, WillOutcome};
use tidemill_core::lazy::{Empty, Lazy};
use tidemill_core::packet::{Answer, Packet, ReasonCode, reason_string};
use tidemill_core::session::in_flight::InFlight;
use tidemill_core::session::inbound::Inbound;
use tidemill_core::session::pace::Pace;
use tidemill_core::timeouts::CONNECTION_SETTLE;
use tidemill_metrics::{ClientInfo, ClosedBy, reason_label};

use tokio::net::tcp::OwnedWriteHalf;

/// Reads in one poll of the task; then other connections get their turn.
const TURNS_PER_POLL: usize = 8;

/// Serves one client from its first byte to its last. Runs on a connection thread. Once its mailbox is asked to close
/// it ends by itself, whatever the client does.
///
/// Tokio allocates a task in steps of 128 bytes. This future has two words, so its task needs only one step.
pub fn serve(services: Arc<Services>, arrival: Box<Arrival>) -> impl Future<Output = ()> + Send {
    let mut phase = Some(Phase::Handshake(Box::pin(arrival::begin(services, arrival))));
    poll_fn(move |context| {
        if let Some(Phase::Handshake(handshake)) = &mut phase {
            phase = ready!(handshake.as_mut().poll(context)).map(Phase::Connected);
        }
        if let Some(Phase::Connected(connection)) = &mut phase {
            let reason = match connection.poll(context) {
                Poll::Pending => ready!(connection.poll_drain(context)),
                Poll::Ready(reason) => reason,
            };
            if let Some(Phase::Connected(connection)) = phase.take() {
                phase = Some(Phase::Closing(Box::pin(connection.finish(reason))));
            }
        }
        let Some(Phase::Closing(closing)) = &mut phase else { return Poll::Ready(()) };
        closing.as_mut().poll(context)
    })
}

enum Phase<H, C> {
    Handshake(Pin<Box<H>>),
    Connected(Box<Connection>),
    Closing(Pin<Box<C>>),
}

/// The state that most connections never need.
#[derive(Default)]
struct Rare {
    /// A PUBLISH, SUBSCRIBE or UNSUBSCRIBE that must wait. The connection is paused meanwhile.
    held: Option<Box<Packet>>,
    /// Completes when it can be tried again.
    back_pressure: Option<BoxFuture<'static, ()>>,
    /// The monotonic time from which the paused connection reads ahead.
    read_ahead_from_us: u64,
    ahead: Option<Box<read_ahead::ReadAhead>>,
    /// A read has failed or has reached the end of the socket.
    has_input_ended: bool,
    report_delay_from_us: u64,

    /// The request to the authorization service about a dead letter.
    origin_answer: Option<authorization::OriginAnswer>,
    /// Present while a large packet is incomplete.
    unfinished: Option<Box<unfinished::Entry>>,
    /// Present during a graceful close.
    draining: Option<Box<drain::Draining>>,
    /// Why it ends, for the log and the reason string of DISCONNECT.
    reason_text: Option<Box<ByteString>>,
    /// As requested by CONNECT; DISCONNECT may change it.
    session_expiry_secs: Option<u32>,
    /// Present if the client belongs to a tenant.
    seat: Option<Box<Seat>>,
    /// Present if the client uses enhanced authentication.
    renewal: Option<Box<renewal::Renewal>>,
}

impl Empty for Rare {
    const EMPTY: &'static Self = &Self {
        held: None,
        back_pressure: None,
        read_ahead_from_us: 0,
        ahead: None,
        has_input_ended: false,
        report_delay_from_us: 0,

        origin_answer: None,
        unfinished: None,
        draining: None,
        reason_text: None,
        session_expiry_secs: None,
        seat: None,
        renewal: None,
    };
}

/// A client after its CONNACK.
struct Connection {
    services: Arc<Services>,
    settings: Arc<Settings>,
    mailbox: Arc<Mailbox>,
    writer: Arc<OwnedWriteHalf>,
    input: Input,
    codec: Codec,
    registered: Arc<Registered>,
    inbound: Inbound,
    cache: RouteCache,
    rare: Lazy<Rare>,
    /// Buffered bytes may hold a whole packet.
    has_more: bool,
    /// SUBSCRIBE and UNSUBSCRIBE under way.
    work: SubscriptionWork,
    /// Retained messages that follow a SUBACK.
    retained: RetainedFeed,
    /// Subscriptions to streams, which are not among [`Registered::subscriptions`].
    feeds: Feeds,
    /// QoS 2 publishes that wait for the owner.
    exactly_once: ExactlyOnceWork,
    /// Finished deliveries, reported to the owner of the session's queue at the end of the turn.
    done: Lazy<DeliveriesDone>,
    /// It may be in shared subscriptions.
    is_member: bool,
    place: ConnectionPermit,
    /// Its mailbox has a guard.
    is_guarded: bool,
    pace: Pace,
    /// Everything that reached its socket before this monotonic time was handled. The time is taken before the read, because
    /// the thread can stall at any point.
    heard_us: u64,
}

impl Connection {
    /// The future completes when the peers have the routes of the resumed subscriptions, or after a short time limit.
    /// Await it before the first poll of the connection.
    fn new(
        services: Arc<Services>,
        mailbox: Arc<Mailbox>,
        writer: Arc<OwnedWriteHalf>,
        input: Input,
        connected: Connected,
        place: ConnectionPermit,
    ) -> (Box<Self>, impl Future<Output = ()>) {
        let Connected { codec, connect, registered, mut grant, resumed, began_us, seat } = connected;
        let (has_more, settings) = (input.has_rest(), services.settings());
        let mut connection = Self {
            inbound: Inbound::new(connect.version, handshake::TOPIC_ALIAS_MAXIMUM)
                .with_payload_format(settings.payload_format)
                .with_tenant(seat.as_ref().and_then(|seat| seat.account.prefix().cloned())),
            is_guarded: mailbox.with_guard(|_| ()).is_some(),
            cache: RouteCache::new(Publisher::Connection(mailbox.id())),
            settings,
            services,
            mailbox,
            writer,
            input,
            codec,
            registered,
            work: SubscriptionWork::default(),
            retained: RetainedFeed::default(),
            feeds: Feeds::default(),
            has_more,
            exactly_once: ExactlyOnceWork::resume(&resumed.incoming),
            done: Lazy::default(),
            rare: Lazy::default(),
            is_member: false,
            place,
            pace: Pace::default(),
            heard_us: began_us,
        };
        if seat.is_some() {
            connection.rare.to_mut().seat = seat;
        }
        if let Some(renewal) = renewal::Renewal::of(&connect) {
            connection.rare.to_mut().renewal = Some(renewal);
        }
        let subscriber = Subscriber::new(&connection.services, &connection.mailbox, &connection.registered);
        connection.feeds.discard(subscriber, &grant.discarded);
        connection.feeds.resume(subscriber, &mut grant.subscriptions);
        connection.rejoin(&grant.subscriptions);
        let routes = connection.restore(grant.subscriptions);
        connection.registered.subscriptions().set_maximum(connection.settings.limits.subscriptions);
        connection.restore_retained(resumed.retained);
        let groups = connection.begin_shared();
        sweep::watch(&connection.mailbox);
        connection.services.metrics.connection_opened();
        tracing::debug!(client_id = %connection.registered.request.client_id, "client connected");
        (Box::new(connection), join(routes, OptionFuture::from(groups)).map(drop))
    }

    /// Closes the connection: waits for QoS 2 publishes, detaches from the session, and tells the client.
    async fn finish(mut self: Box<Self>, reason: CloseReason) {
        self.mailbox.close(reason);
        let reason = self.handle_last_packets(reason);
        self.record_close(reason);
        if let Some(rare) = self.rare.get_mut() {
            rare.seat = None;
        }
        self.drop_unfinished();
        let deadline = tokio::time::Instant::now() + CONNECTION_SETTLE;
        if self.expiry_secs() > 0 && !matches!(reason, CloseReason::Broker(_)) {
            let stored = poll_fn(|context| {
                self.poll_work(context);
                if self.work.is_under_way() { Poll::Pending } else { Poll::Ready(()) }
            });
            let _ = tokio::time::timeout(CONNECTION_SETTLE / 2, stored).await;
        }
        // The next connection must not get again what this one has acknowledged.
        let expiry_secs = self.expiry_secs();
        self.feeds.end(reason, expiry_secs);
        let _ = tokio::time::timeout_at(deadline, poll_fn(|context| self.feeds.poll_ended(context))).await;
        if self.registered.is_persistent() {
            let settled = poll_fn(|context| {
                self.poll_exactly_once(context);
                self.mailbox.poll_settled(context)
            });
            let _ = tokio::time::timeout_at(deadline, settled).await;
        }
        // The will must not overtake them.
        if let Some(routed) = self.services.router.routed(&self.cache) {
            let _ = tokio::time::timeout_at(deadline, routed).await;
        }
        self.end(reason);
        let reason_text = self.close_reason_string(reason);
        self.report_end(reason, reason_text.clone());
        let disconnect = self.mailbox.closing().and_then(|reason| disconnect_for(reason, reason_text));
        let Self { services, mailbox, writer, input, place: _until_closed, .. } = *self;
        close(&services, &mailbox, writer, input, disconnect).await;
    }

    /// The reason string of DISCONNECT, if it is more specific than that of the reason code.
    fn close_reason_string(&self, reason: CloseReason) -> Option<ByteString> {
        let reason_text = self.rare.reason_text.as_deref().filter(|_| self.mailbox.closing() == Some(reason));
        let shed = self.mailbox.shed_reason().map(ByteString::from_static);
        shed.or(reason_text.cloned()).or_else(|| Some(self.login_end()?.to_string().into()))
    }

    fn report_end(&self, reason: CloseReason, reason_text: Option<ByteString>) {
        let (kind, usual) = match reason {
            CloseReason::ClientDisconnect(_) => return,
            CloseReason::ConnectionLost => {
                ("connection_lost", Some("the connection closed without DISCONNECT".into()))
            }
            CloseReason::Broker(code) => (reason_label(code), reason_string(Answer::Disconnect, code)),
        };
        let request = &self.registered.request;
        let visitor = ClientInfo {
            client_id: Some(&request.client_id),
            user: request.user.as_deref(),
            ..self.registered.origin.visitor()
        };
        self.services.metrics.access().closed(visitor, kind, &reason_text.or(usual).unwrap_or_default());
    }

    /// Stops deliveries and publishes, and reports the detach to the owner. Only then may a newer
    /// connection of this client go on.
    fn end(&mut self, reason: CloseReason) {
        let client_id = self.registered.request.client_id.clone();
        tracing::debug!(%client_id, ?reason, "client disconnected");
        self.services.metrics.connection_closed(match reason {
            CloseReason::ConnectionLost => ClosedBy::Network,
            CloseReason::ClientDisconnect(_) => ClosedBy::Client,
            CloseReason::Broker(_) => ClosedBy::Broker,
        });
        self.forget_subscriptions();
        self.mailbox.record_close();
        let is_interrupted = !matches!(reason, CloseReason::ClientDisconnect(_));
        self.end_shared(is_interrupted);
        let will = self.will_outcome(reason);
        let in_flight = self.registered.is_persistent().then(|| {
            Box::new(InFlight { retained: self.retained.take_due(), ..self.mailbox.take_in_flight() })
        });
        let connection = self.registered.first;
        // The next CONNECT can reach the owner before this does, and must not find a session that has ended.
        // Only a takeover continues a session whose expiry is 0.
        let is_taken_over = reason == CloseReason::Broker(ReasonCode::SESSION_TAKEN_OVER);
        let has_ended = self.expiry_secs() == 0 && !is_taken_over;
        let session_expiry_secs = self.rare.session_expiry_secs.or(has_ended.then_some(0));

        let reason = self.registered.request.identity.as_ref().map(|_| {
            ByteString::from_static(match reason {
                CloseReason::ClientDisconnect(_) => "client_disconnect",
                CloseReason::ConnectionLost => "connection_lost",
                CloseReason::Broker(code) => reason_label(code),
            })
        });
        let detach =
            Detach { client_id, connection, session_expiry_secs, in_flight, will, is_interrupted, reason };
        self.services.owner.tell(self.registered.group, OwnerNotice::Detach(detach));
        self.services.registry.end(&self.registered);
    }

    /// The owner publishes the will, unless the client disconnected normally or has lost all rights.
    fn will_outcome(&self, reason: CloseReason) -> WillOutcome {
        if self.registered.request.will.is_none() {
            WillOutcome::Absent
        } else if reason == CloseReason::ClientDisconnect(ReasonCode::SUCCESS)
            || self.login_end().is_some_and(LoginEnd::is_for_good)
            || self.has_lost_will()
        {
            WillOutcome::Over
        } else if reason.is_brokers_own() {
            WillOutcome::DueUnlessBack
        } else {
            WillOutcome::Due
        }
    }

    /// Seconds that the session outlives this connection, as CONNECT and DISCONNECT asked for.
    fn expiry_secs(&self) -> u32 {
        self.rare.session_expiry_secs.unwrap_or(self.registered.request.lifetime.expiry_secs())
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        for _ in 0..TURNS_PER_POLL {
            if let Some(Rare { renewal: Some(renewal), reason_text, .. }) = self.rare.get_mut()
                && let Some(cause) = renewal.poll(&self.services, &self.registered, context)
            {
                *reason_text = Some(Box::new(cause.into()));
            }
            let state = self.mailbox.poll_state(context);
            if let Some(reason) = state.closing {
                return Poll::Ready(reason);
            }
            if let Some(reason) = state.draining
                && self.rare.draining.is_none()
            {
                // A held QoS 1 or QoS 2 publish is skipped, so the packets after it can continue.
                let rare = self.rare.to_mut();
                (rare.draining, rare.back_pressure) = (Some(drain::Draining::begin(reason)), None);
            }
            if state.must_flush {
                self.mailbox.flush();
            }
            if state.is_blocked && self.writer.as_ref().as_ref().poll_write_ready(context).is_ready() {
                self.mailbox.handle_writable();
                continue;
            }
            self.poll_origin(context, state.has_undecided);
            self.poll_work(context);
            self.follow_settings();
            if state.has_undecided {
                self.exactly_once.store_deliveries(self.mailbox.take_ids_to_store());
            }
            self.poll_exactly_once(context);
            self.poll_retained(context);
            if self.is_member {
                self.serve_member();
            }
            self.feeds.poll(&self.services, &self.mailbox, context, |reason_text| {
                self.rare.to_mut().reason_text = Some(Box::new(reason_text));
            });
            // A client that does not read its answers gets no further ones, but its keep alive continues.
            if state.is_congested {
                return Poll::Pending;
            }
            let turn = if self.is_paused(context) {
                self.mailbox.handle_paused();
                self.poll_read_ahead(context)
            } else {
                self.poll_turn(context)
            };
            match turn {
                Poll::Ready(ControlFlow::Continue(())) => {}
                Poll::Ready(ControlFlow::Break(reason)) => return Poll::Ready(reason),
                Poll::Pending => return Poll::Pending,
            }
        }
        fairness::wake_after_io(context);
        Poll::Pending
    }

    /// Whether the held packet must wait further. Whatever ends the pause wakes the task.
    fn is_paused(&mut self, context: &mut Context<'_>) -> bool {
        if self.rare.held.is_none() {
            return false;
        }
        if let Some(back_pressure) = &mut self.rare.to_mut().back_pressure {
            if back_pressure.as_mut().poll(context).is_pending() {
                return true;
            }
            self.rare.to_mut().back_pressure = None;
        }
        self.mailbox.closing().is_some()
            || self.rare.held.as_ref().is_some_and(|held| self.is_too_early(held))
    }

    /// One turn: handles buffered packets, or reads once if there are none, then writes to every mailbox that got
    /// something.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<ControlFlow<CloseReason>> {
        let heard_us =
            if self.has_more { self.heard_us } else { self.heard_us.max(stall::last_running_us()) };
        let (mut buffer, count) = if self.has_more {
            (self.input.take_rest(), 0)
        } else if self.rare.has_input_ended {
            return Poll::Ready(ControlFlow::Break(CloseReason::ConnectionLost));
        } else {
            match self.input.poll_read(context) {
                Poll::Ready(Ok(read)) => read,
                Poll::Ready(Err(error)) => {
                    self.rare.to_mut().has_input_ended = true;
                    self.rare.to_mut().reason_text =
                        error.get_ref().map(|cause| Box::new(cause.to_string().into()));
                    return Poll::Ready(ControlFlow::Break(CloseReason::ConnectionLost));
                }
                Poll::Pending => return Poll::Pending,
            }
        };
        // A broker that wakes up after its lease must not publish what lies in its sockets: the clients have gone on elsewhere.
        if !self.services.validity.is_valid() {
            return Poll::Ready(ControlFlow::Break(CloseReason::Broker(ReasonCode::SERVER_SHUTTING_DOWN)));
        }
        let mut batch = WriteBatch::begin(&self.services.metrics);
        batch.count_read(count);
        self.mailbox.handle_received(batch.now_us() / 1_000);
        let outcome = self.handle_input(&mut buffer, &mut batch);
        self.input.put_back(buffer);
        self.count_unfinished();
        if !self.has_more && self.input.is_drained() {
            self.heard_us = heard_us;
        }
        self.finish_turn(batch, outcome)
    }

    #[inline(always)]
    fn finish_turn(
        &mut self,
        mut batch: WriteBatch,
        outcome: ControlFlow<CloseReason>,
    ) -> Poll<ControlFlow<CloseReason>> {
        self.report_acked();
        // Messages that wait for a new member of a shared subscription follow its SUBACK.
        if !self.work.is_under_way() {
            self.drain_shared(&mut batch);
        }
        match outcome {
            ControlFlow::Continue(()) => batch.finish_with_round(),
            // Nothing of this connection must wait for a later turn.
            ControlFlow::Break(_) => batch.finish(),
        }
        Poll::Ready(outcome)
    }

    fn handle_input(&mut self, buffer: &mut BytesMut, batch: &mut WriteBatch) -> ControlFlow<CloseReason> {
        while let Some(mut ahead) = self.rare.get_mut().and_then(|rare| rare.ahead.take()) {
            self.handle_packets(&mut ahead.skipped, batch)?;
            if self.rare.held.is_some() {
                self.rare.to_mut().ahead = Some(ahead);
                return ControlFlow::Continue(());
            }
            self.rare.to_mut().ahead = ahead.advance();
        }
        self.handle_packets(buffer, batch)
    }

    /// Handles the held packet and those in `buffer`, until one must wait.
    fn handle_packets(&mut self, buffer: &mut BytesMut, batch: &mut WriteBatch) -> ControlFlow<CloseReason> {
        if let Some(held) = self.rare.get_mut().and_then(|rare| rare.held.take()) {
            self.handle_packet(*held, buffer, batch)?;
        }
        self.has_more = true;
        while self.rare.held.is_none() {
            if !self.handle_next(buffer, batch)? {
                self.has_more = false;
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Handles the first packet in `buffer`. Continues with false if it is incomplete.
    #[inline(always)]
    fn handle_next(
        &mut self,
        buffer: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason, bool> {
        match self.codec.decode(buffer) {
            Ok(Some(packet)) => {
                batch.count_packets(1);
                self.handle_packet(packet, buffer, batch)?;
                ControlFlow::Continue(true)
            }
            Ok(None) => ControlFlow::Continue(false),
            Err(error) => {
                self.rare.to_mut().reason_text = Some(Box::new(error.to_string().into()));
                ControlFlow::Break(CloseReason::Broker(error.reason()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each limit is a size class of the allocator. One more byte costs 64 or 128 bytes for each connection.
    /// A class that is not a power of two reserves 8 bytes for alignment.
    #[test]
    fn the_state_of_an_idle_connection_fits_its_size_classes() {
        fn future_bytes<F>(_: fn(Arc<Services>, Box<Arrival>) -> F) -> usize {
            size_of::<F>()
        }
        let counts = 2 * size_of::<usize>();
        for (name, bytes, limit) in [
            ("future", future_bytes(serve), 16),
            ("Connection", size_of::<Connection>(), 256),
            ("Mailbox", counts + size_of::<Mailbox>(), 312),
            ("Registered", counts + size_of::<Registered>(), 312),
        ] {
            assert!(bytes <= limit, "{name} has {bytes} bytes");
        }
    }
}
