//! Validates CONNECT, logs the client in, attaches the session at its owner, and queues CONNACK.

mod terms;

use super::authorization::authorize_resumed;
use super::input::Input;
use super::limiter::{Limit, PendingLogin};
use super::{Origin, Services, tenancy};
use crate::mailbox::{CloseReason, Kept, Mailbox, OpenedClient, WriteBatch, monotonic_us};
use crate::registry::{Accepted, Registered, TakenOver};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;
use terms::{
    acceptance, check, check_room_for, client_id, granted_lifetime, lifetime, server_keep_alive, window,
};
use tidemill_access::client::Client;
use tidemill_auth::access::{AccessControl, Certificate, Credentials, Guard, LoginError, publishing};
use tidemill_auth::quota::{QuotaError, Seat};
use tidemill_cluster_api::OwnerSideExt;
use tidemill_codec::{Codec, DecodeError, DecodeLimits};
use tidemill_core::attach::{
    AttachGrant, AttachRequest, ClientIdentity, Detach, OwnerNotice, SessionLifetime,
};
use tidemill_core::packet::{
    Answer, ConnAck, ConnAckProperties, Connect, Packet, PacketId, ReasonCode, Will, WillAuthor,
    reason_string,
};
use tidemill_core::session::in_flight::{IncomingPublish, RetainedDue};
use tidemill_core::session::timers::KeepAlive;
use tidemill_core::tenant;
use tidemill_core::topic::TopicName;
use tidemill_metrics::{ClientInfo, reason_label};
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::random::random_u64;
use tokio::time::sleep;

/// Largest CONNECT: a will and a user property of full size fit.
const CONNECT_BYTES_MAX: u32 = 256 * 1024;
/// CONNACK 0x88 is delayed by a random time below this, so that rejected clients do not all retry together.
const UNAVAILABLE_JITTER_MS: u64 = 500;
/// Topic aliases that a 5.0 client may use.
pub(super) const TOPIC_ALIAS_MAXIMUM: u16 = 32;

/// An accepted client.
pub(super) struct Connected {
    pub(super) codec: Codec,
    pub(super) connect: Box<Connect>,
    pub(super) registered: Arc<Registered>,
    pub(super) grant: AttachGrant,
    pub(super) resumed: Resumed,
    /// Monotonic time after CONNECT and before CONNACK.
    pub(super) began_us: u64,
    pub(super) seat: Option<Box<Seat>>,
}

/// What the connection continues with when it resumes a session.
#[derive(Default)]
pub(super) struct Resumed {
    /// QoS 2 publishes of former connections whose packet ids the owner has stored.
    pub(super) incoming: BTreeMap<PacketId, IncomingPublish>,
    /// Subscriptions that have not received all their retained messages.
    pub(super) retained: Vec<RetainedDue>,
}

impl Resumed {
    fn of(grant: &mut AttachGrant) -> Self {
        let Some(in_flight) = &mut grant.in_flight else { return Self::default() };
        Self { incoming: in_flight.incoming.clone(), retained: std::mem::take(&mut in_flight.retained) }
    }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// There is nobody to tell, and nothing to log.
    #[error("no CONNECT received")]
    Silent,
    #[error("{0}")]
    Socket(#[from] io::Error),
    /// The first packet is not a CONNECT that can be served.
    #[error(transparent)]
    Decode(DecodeError),
    #[error(transparent)]
    Limit(Limit),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error(transparent)]
    Quota(#[from] QuotaError),
    #[error("the memory limit for incomplete CONNECT packets is reached")]
    NoMemory,
    #[error("the client is not authorized to publish its will message")]
    Will,
    /// `code` is sent to the client. MQTT 3.x has no return code for `cause`.
    #[error("{}", reason_string(Answer::ConnAck, *.cause).unwrap_or_default())]
    InvalidWill { cause: ReasonCode, code: ReasonCode },
    #[error("{}", reason_string(Answer::ConnAck, *.0).unwrap_or_default())]
    Refused(ReasonCode),
    /// The client accepts no packet as large as its CONNACK, so it gets no answer.
    #[error("CONNACK exceeds the client's Maximum Packet Size")]
    ConnAckTooLarge,
    /// The owner accepted it, but a newer connection replaced it; the client has its CONNACK and is told with 0x8E.
    #[error("the session was taken over during the handshake")]
    TakenOver,
}

impl HandshakeError {
    /// `None` if the client is gone.
    fn reason(&self) -> Option<ReasonCode> {
        Some(match self {
            Self::Silent | Self::Socket(_) => return None,
            Self::Decode(error) => error.reason(),
            Self::Limit(limit) => limit.reason(),
            Self::Login(error) => error.reason(),
            Self::Quota(QuotaError::Exceeded(_)) => ReasonCode::QUOTA_EXCEEDED,
            Self::Quota(QuotaError::Unavailable) => ReasonCode::SERVER_UNAVAILABLE,
            Self::NoMemory => ReasonCode::SERVER_BUSY,
            Self::Will => ReasonCode::NOT_AUTHORIZED,
            Self::Refused(code) | Self::InvalidWill { code, .. } => *code,
            Self::ConnAckTooLarge => ReasonCode::PACKET_TOO_LARGE,
            Self::TakenOver => ReasonCode::SESSION_TAKEN_OVER,
        })
    }

    fn answer(&self, codec: &Codec) -> Option<Packet> {
        let reason_string = match self {
            Self::Silent | Self::Socket(_) | Self::NoMemory | Self::ConnAckTooLarge | Self::TakenOver => {
                return None;
            }
            Self::Decode(error) => return codec.disconnect_for(error),
            Self::Refused(cause) | Self::InvalidWill { cause, .. } => reason_string(Answer::ConnAck, *cause),
            Self::Quota(_) | Self::Limit(_) | Self::Will | Self::Login(LoginError::Anonymous) => {
                Some(self.to_string().into())
            }
            // It would tell a stranger which users exist.
            Self::Login(_) => None,
        };
        let properties = ConnAckProperties { reason_string, ..ConnAckProperties::default() };
        Some(Packet::ConnAck(Box::new(ConnAck {
            session_present: false,
            reason: self.reason()?,
            properties,
        })))
    }
}

/// A client before its CONNACK.
pub(super) struct Handshake<'a> {
    pub(super) services: &'a Services,
    pub(super) mailbox: &'a Arc<Mailbox>,
    pub(super) input: &'a mut Input,
    pub(super) origin: &'a Origin,
    pub(super) certificate: Option<Certificate>,
    pub(super) wait: PendingLogin,
}

impl Handshake<'_> {
    /// Reads CONNECT, logs in, attaches at the owner and queues CONNACK, also for a refusal. Not cancel-safe, but nothing is
    /// left behind when it is dropped.
    pub(super) async fn run(mut self) -> Result<Connected, HandshakeError> {
        let packet_bytes_max = self.services.packet_bytes_max;
        let mut codec = Codec::new(DecodeLimits {
            connect_bytes_max: CONNECT_BYTES_MAX.min(packet_bytes_max),
            packet_bytes_max,
        });
        let read = self.wait.bound(read_connect(self.services, &mut codec, self.input)).await;
        let mut connect =
            read.ok_or(HandshakeError::Silent)?.inspect_err(|error| self.refuse(error, &codec, None))?;
        self.wait.handle_connect();
        let began_us = monotonic_us();
        let mut seat = None;
        let admitted = Box::pin(self.admit(&codec, &mut connect, &mut seat)).await;
        if admitted.as_ref().is_err_and(|error| error.reason() == Some(ReasonCode::SERVER_UNAVAILABLE)) {
            Box::pin(sleep(Duration::from_millis(random_u64() % UNAVAILABLE_JITTER_MS))).await;
        }
        let (registered, grant, resumed) =
            admitted.inspect_err(|error| self.refuse(error, &codec, Some(&connect.client_id)))?;
        Ok(Connected { codec, connect, registered, grant, resumed, began_us, seat })
    }

    async fn admit(
        &mut self,
        codec: &Codec,
        connect: &mut Connect,
        seat: &mut Option<Box<Seat>>,
    ) -> Result<(Arc<Registered>, AttachGrant, Resumed), HandshakeError> {
        if let Some(limit) = self.wait.refusal() {
            return Err(HandshakeError::Limit(limit));
        }
        check(self.services, connect)?;
        if self.origin.entrance.ignores_credentials {
            (connect.user_name, connect.password) = (None, None);
        }
        // Other clients get no probes: a device can turn its radio off for its whole keep alive interval.
        if connect.keep_alive_secs == 0
            && server_keep_alive(self.services.settings().mqtt.maximum_keep_alive_secs, connect).is_none()
        {
            self.input.set_tcp_keep_alive(self.origin.entrance.tcp_keep_alive_secs)?;
        }
        let mut client_id = client_id(connect).map_err(HandshakeError::Refused)?;
        let mut guard = self.log_in(connect, &client_id).await?;
        // This follows authentication, so that unauthenticated clients do not learn the names of bridges.
        if self.services.settings().reserved_client_ids.iter().any(|reserved| reserved[..] == client_id[..])
            || self.services.gate.has_client_events() && !has_event_topic(&client_id, guard.as_deref())
        {
            return Err(HandshakeError::Refused(ReasonCode::CLIENT_IDENTIFIER_NOT_VALID));
        }
        let own_id = client_id.clone();
        if let Some(guard) = &guard {
            client_id = tenancy::map_connect(guard, connect)?;
            // A rejection is recorded under this ID.
            if !connect.client_id.is_empty() {
                connect.client_id = client_id.clone();
            }
        }
        if let Some(guard) = &mut guard
            && let Some(will) = connect.will.take()
        {
            connect.will = authorize_will(&self.services.gate, guard, will).await?;
        } else if let Some(will) = connect.will.as_mut().filter(|will| will.delay_secs > 0) {
            // The address can be banned during the delay.
            let (address, listener) =
                (self.origin.address.to_string().into(), self.origin.entrance.name.clone());
            will.author = Some(Box::new(WillAuthor { user: None, address, listener, skips_acl: false }));
        }
        let is_persistent = lifetime(&self.services.settings(), connect) != SessionLifetime::Clean;
        *seat = tenancy::take_seat(self.services, guard.as_deref(), &client_id, is_persistent).await?;
        self.mailbox.set_guard(guard);
        attach(self.services, self.mailbox, self.origin, codec, connect, [client_id, own_id]).await
    }

    async fn log_in(
        &mut self,
        connect: &Connect,
        client_id: &ByteString,
    ) -> Result<Option<Box<Guard>>, HandshakeError> {
        let Origin { entrance, address, port } = self.origin;
        let has_method = connect.authentication_method.is_some();
        // A token must not replace the identity that the listener assigns.
        if has_method
            && (entrance.ignores_credentials
                || self.certificate.as_ref().is_some_and(|shown| shown.user.is_some()))
        {
            return Err(HandshakeError::Refused(ReasonCode::BAD_AUTHENTICATION_METHOD));
        }
        // Many clients send empty fields when they have no credentials.
        let user = connect.user_name.clone().filter(|name| !name.is_empty());
        let credentials = Credentials {
            claimed: Client {
                user,
                client_id: client_id.clone(),
                address: Some(*address),
                listener: entrance.name.clone(),
                ..Client::default()
            },
            password: connect.password.as_deref().filter(|password| !password.is_empty()),
            certificate: self.certificate.take(),
            port: *port,
            protocol: "MQTT",
            may_be_anonymous: entrance.admits_anonymous,
        };
        if has_method {
            return Ok(Box::pin(
                self.services.gate.log_in_with_token(credentials, connect.authentication_data.as_deref()),
            )
            .await?);
        }
        tokio::select! {
            biased;
            guard = self.services.gate.log_in(credentials) => Ok(guard?),
            // In a storm, no hash is spent on a client that has given up.
            () = self.input.abandoned() => Err(io::Error::other("the client disconnected during authentication").into()),
        }
    }

    /// The user name is not logged: it may be a token, or a password in the wrong field.
    fn refuse(&self, error: &HandshakeError, codec: &Codec, client_id: Option<&str>) {
        if self.wait.refusal().is_none() && !matches!(error, HandshakeError::Silent) {
            let reason = error.reason().map_or("connection_lost", reason_label);
            self.services.metrics.access().refused(
                ClientInfo { client_id, ..self.origin.visitor() },
                reason,
                error,
            );
        }
        if !matches!(error, HandshakeError::Silent) {
            self.origin.record_rejection(
                &self.services.metrics,
                client_id.unwrap_or(""),
                error.reason(),
                error,
            );
        }
        if let Some(answer) = error.answer(codec) {
            let mut batch = WriteBatch::begin(&self.services.metrics);
            self.mailbox.set_encoder(codec.encoder());
            self.mailbox.send(&answer, &mut batch);
            batch.finish();
        }
    }
}

async fn read_connect(
    services: &Services,
    codec: &mut Codec,
    input: &mut Input,
) -> Result<Box<Connect>, HandshakeError> {
    let mut bytes = input.take_rest();
    let mut count = bytes.len();
    loop {
        let decoded = codec.decode(&mut bytes);
        services.metrics.add_read(u64::from(matches!(decoded, Ok(Some(_)))), count);
        input.put_back(bytes);
        match decoded.map_err(HandshakeError::Decode)? {
            Some(Packet::Connect(connect)) => return Ok(connect),
            Some(_) => {
                return Err(HandshakeError::Decode(DecodeError::Protocol("the first packet is not CONNECT")));
            }
            None => {}
        }
        let _counted =
            services.unfinished.count_connect(input.rest_bytes()).ok_or(HandshakeError::NoMemory)?;
        (bytes, count) = match input.read().await {
            Err(error) if !input.has_rest() && error.get_ref().is_none() => {
                return Err(HandshakeError::Silent);
            }
            read => read?,
        };
    }
}

/// The will as the owner is to keep it.
async fn authorize_will(
    gate: &AccessControl,
    guard: &mut Guard,
    mut will: Box<Will>,
) -> Result<Option<Box<Will>>, HandshakeError> {
    let request = publishing(&will);
    if guard.must_ask(request) {
        guard.note_answer(request, gate.ask(guard.client(), request).await?);
    }
    if !guard.may_publish(request) {
        // Every bridge has that will, and hardly any rules know of it.
        let topic = TopicName::parse(tenant::unprefixed(will.topic.as_str()));
        return if topic.is_ok_and(|topic| topic.is_state_of_bridge()) {
            Ok(None)
        } else {
            Err(HandshakeError::Will)
        };
    }
    guard.note_will(&will);
    will.author = Some(guard.author_of(&will));
    Ok(Some(will))
}

/// `own_id` is the client ID without the prefix of its tenant.
async fn attach(
    services: &Services,
    mailbox: &Arc<Mailbox>,
    origin: &Origin,
    codec: &Codec,
    connect: &Connect,
    [client_id, own_id]: [ByteString; 2],
) -> Result<(Arc<Registered>, AttachGrant, Resumed), HandshakeError> {
    // One snapshot, so that the connection enforces what its CONNACK states.
    let settings = services.settings();
    let connect_ms = unix_ms();
    let request = AttachRequest {
        client_id: client_id.clone(),
        host: services.own.clone(),
        version: connect.version,
        clean_start: connect.clean_start,
        lifetime: lifetime(&settings, connect),
        window: window(&settings, connect).get(),
        user: mailbox.with_guard(|guard| guard.session_user()).flatten(),
        connect_time_ms: NonZeroU64::new(connect_ms),
        will: connect.will.clone(),
        identity: services.gate.has_client_events().then(|| identity(mailbox, origin)),
    };

    let mut answer = acceptance(services, &settings, connect, &own_id);
    answer.properties.assigned_client_id =
        (connect.client_id.is_empty() && connect.version.is_v5()).then_some(own_id);
    check_room_for(&answer, codec, connect)?;
    let attaching = services.registry.begin(&client_id);
    let group = attaching.group();
    let grant = services.owner.call(group, request.clone()).await;
    let mut grant = grant.map_err(|error| HandshakeError::Refused(error.reason(Answer::ConnAck)))?;
    let request = AttachRequest { lifetime: granted_lifetime(&grant, request.lifetime), ..request };

    let unbegun = OwnerNotice::Detach(Detach::unbegun(client_id.clone(), grant.connection));
    if let Err(error) = authorize_resumed(services, mailbox, &mut grant.subscriptions).await {
        services.owner.tell(group, unbegun);
        return Err(error.into());
    }
    let resumed = Resumed::of(&mut grant);

    let mut batch = WriteBatch::begin(&services.metrics);
    let keep_alive_secs = answer.properties.server_keep_alive_secs.unwrap_or(connect.keep_alive_secs);
    mailbox.open(OpenedClient {
        client_id: client_id.clone(),
        encoder: codec.encoder(),
        window: window(&settings, connect),
        receive_maximum: settings.limits.receive_maximum,
        keep_alive: KeepAlive::of_connect(keep_alive_secs, batch.now_us() / 1_000),
        kept: match (grant.in_flight.take(), request.lifetime) {
            (None, SessionLifetime::Clean) => Kept::Nothing,
            (in_flight, _) => Kept::Session(in_flight.map(|kept| *kept).unwrap_or_default()),
        },
        topic_alias_maximum: connect.topic_alias_maximum,
    });
    answer.session_present = grant.session_present;
    if !grant.subscriptions.is_empty() {
        // CONNACK stays in the mailbox until the subscriptions are in effect.
        mailbox.block();
    }
    mailbox.send(&Packet::ConnAck(answer), &mut batch);
    mailbox.resume(&mut batch);
    let accepted = Accepted {
        delay_ms: batch.now_ms().saturating_sub(connect_ms).try_into().unwrap_or(u32::MAX),
        keep_alive_secs,
        clean_start: connect.clean_start,
        session_present: grant.session_present,
    };
    // Messages may be delivered only from here on: they follow CONNACK.
    let registered = attaching.complete(Arc::clone(mailbox), request, &grant, origin.clone(), accepted);
    batch.finish();
    match registered {
        Ok(registered) => {
            close_if_outdated(services, &registered);
            Ok((registered, grant, resumed))
        }
        Err(TakenOver) => {
            services.owner.tell(group, unbegun);
            mailbox.close(CloseReason::Broker(ReasonCode::SESSION_TAKEN_OVER));
            Err(HandshakeError::TakenOver)
        }
    }
}

fn identity(mailbox: &Mailbox, origin: &Origin) -> Arc<ClientIdentity> {
    let username = mailbox.with_guard(|guard| guard.client().user.clone()).flatten();
    Arc::new(ClientIdentity { username, address: origin.address.to_string().into() })
}

/// A shutdown, a ban or the first tenant can have missed this connection while it was being attached.
fn close_if_outdated(services: &Services, registered: &Registered) {
    if services.is_stopping() {
        registered.mailbox.close(CloseReason::Broker(ReasonCode::SERVER_SHUTTING_DOWN));
    }
    registered.close_if_banned(services.gate.bans());
    if services.gate.tenants().is_used() {
        tenancy::close_unguarded(&registered.mailbox);
    }
}

/// A client must not avoid its events with an ID that is too long for a topic, or that names another tenant.
fn has_event_topic(client_id: &str, guard: Option<&Guard>) -> bool {
    client_id.len() <= 16_384 && (guard.and_then(Guard::tenant).is_some() || !tenant::has_prefix(client_id))
}
