//! What a CONNECT may ask for, and what the broker grants.

use super::{CONNECT_BYTES_MAX, HandshakeError, TOPIC_ALIAS_MAXIMUM};
use crate::connection::{Services, Settings};
use bytes::BytesMut;
use bytestring::ByteString;
use std::num::NonZeroU16;
use tidemill_codec::Codec;
use tidemill_core::attach::{AttachGrant, SessionLifetime};
use tidemill_core::packet::{ConnAck, ConnAckProperties, Connect, Packet, ReasonCode, Version, Will};

pub(super) fn check(services: &Services, connect: &Connect) -> Result<(), HandshakeError> {
    if connect.authentication_method.as_ref().is_some_and(|method| !services.gate.accepts_method(method)) {
        return Err(HandshakeError::Refused(ReasonCode::BAD_AUTHENTICATION_METHOD));
    }
    if let Some(will) = &connect.will {
        // 3.x has no code for it; "not authorized" is final at least.
        let refusal = |reason| if connect.version.is_v5() { reason } else { ReasonCode::NOT_AUTHORIZED };
        check_will(will, services)
            .map_err(|cause| HandshakeError::InvalidWill { cause, code: refusal(cause) })?;
    }
    if !services.validity.admits_clients() || services.is_stopping() {
        return Err(HandshakeError::Refused(ReasonCode::SERVER_UNAVAILABLE));
    }
    Ok(())
}

/// Refuses a will that this broker cannot publish as asked.
fn check_will(will: &Will, services: &Services) -> Result<(), ReasonCode> {
    // User properties can take far more memory than they had bytes in the packet.
    if will.held_bytes() as u64 > u64::from(CONNECT_BYTES_MAX) {
        return Err(ReasonCode::QUOTA_EXCEEDED);
    }
    if will.topic.is_of_broker() || services.refuses_topic(will.topic.as_str()) {
        return Err(ReasonCode::TOPIC_NAME_INVALID);
    }
    if !services.settings().payload_format.allows(&will.payload, will.properties.as_deref()) {
        return Err(ReasonCode::PAYLOAD_FORMAT_INVALID);
    }
    Ok(())
}

/// The client id; the broker assigns one if it is empty.
pub(super) fn client_id(connect: &Connect) -> Result<ByteString, ReasonCode> {
    if !connect.client_id.is_empty() {
        return Ok(connect.client_id.clone());
    }
    if !connect.version.is_v5() && !connect.clean_start {
        return Err(ReasonCode::CLIENT_IDENTIFIER_NOT_VALID);
    }
    let random = tidemill_runtime::random::random_bytes().ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
    Ok(format!("auto-{:032x}", u128::from_le_bytes(random)).into())
}

/// A resumed session keeps its queue until it ends, even if the client wants it to end with this connection.
pub(super) fn granted_lifetime(grant: &AttachGrant, asked: SessionLifetime) -> SessionLifetime {
    match asked {
        SessionLifetime::Clean if grant.session_present => SessionLifetime::Persistent { expiry_secs: 0 },
        SessionLifetime::Clean | SessionLifetime::Persistent { .. } => asked,
    }
}

pub(super) fn lifetime(settings: &Settings, connect: &Connect) -> SessionLifetime {
    let maximum = settings.max_expiry_secs;
    let expiry_secs = match connect.version {
        Version::V5 => connect.session_expiry_secs.unwrap_or(0).min(maximum),
        Version::V3_1 | Version::V3_1_1 if connect.clean_start => 0,
        Version::V3_1 | Version::V3_1_1 => maximum,
    };
    if expiry_secs == 0 { SessionLifetime::Clean } else { SessionLifetime::Persistent { expiry_secs } }
}

/// The window for unacknowledged deliveries: the client's receive maximum, but at most `limits.mailboxMessages` or 1,000.
pub(super) fn window(settings: &Settings, connect: &Connect) -> NonZeroU16 {
    let accepted = match connect.version {
        Version::V5 => connect.receive_maximum.unwrap_or(NonZeroU16::MAX),
        Version::V3_1 | Version::V3_1_1 => {
            NonZeroU16::new(settings.limits.in_flight).unwrap_or(NonZeroU16::MIN)
        }
    };
    let most = u16::try_from(settings.limits.mailbox_messages.unwrap_or(1_000)).unwrap_or(u16::MAX);
    NonZeroU16::new(accepted.get().min(most)).unwrap_or(NonZeroU16::MIN)
}

/// The CONNACK of an accepted client, without the flag for a present session.
pub(super) fn acceptance(
    services: &Services,
    settings: &Settings,
    connect: &Connect,
    client_id: &ByteString,
) -> Box<ConnAck> {
    let asked_secs = connect.session_expiry_secs.unwrap_or(0);
    let properties = ConnAckProperties {
        session_expiry_secs: (asked_secs > settings.max_expiry_secs).then_some(settings.max_expiry_secs),
        receive_maximum: NonZeroU16::new(settings.limits.receive_maximum),

        maximum_packet_bytes: Some(services.packet_bytes_max),
        topic_alias_maximum: TOPIC_ALIAS_MAXIMUM,

        server_keep_alive_secs: server_keep_alive(settings.mqtt.maximum_keep_alive_secs, connect),
        response_information: response_information(settings, connect, client_id),
        authentication_method: connect.authentication_method.clone(),
        ..ConnAckProperties::default()
    };
    Box::new(ConnAck { session_present: false, reason: ReasonCode::SUCCESS, properties })
}

/// The keep alive that a 5.0 client must use instead of its own. A 3.x client cannot be told, so it keeps its own.
pub(super) fn server_keep_alive(maximum_secs: Option<u16>, connect: &Connect) -> Option<u16> {
    let is_allowed = |maximum_secs: &u16| (1..=*maximum_secs).contains(&connect.keep_alive_secs);
    maximum_secs.filter(|maximum_secs| connect.version.is_v5() && !is_allowed(maximum_secs))
}

/// The response information, if the client requests it and the config has one. Left out if it is too long for an MQTT
/// string.
fn response_information(
    settings: &Settings,
    connect: &Connect,
    client_id: &ByteString,
) -> Option<ByteString> {
    let template = settings.mqtt.response_information.as_ref();
    let template = template.filter(|_| connect.request_response_information)?;
    let text = template.replace("{clientId}", client_id);
    (text.len() <= usize::from(u16::MAX)).then(|| text.into())
}

/// Refuses a client that cannot receive its CONNACK, before it gets a session.
pub(super) fn check_room_for(
    answer: &ConnAck,
    codec: &Codec,
    connect: &Connect,
) -> Result<(), HandshakeError> {
    if connect.maximum_packet_bytes.is_none() {
        return Ok(());
    }
    let packet = Packet::ConnAck(Box::new(answer.clone()));
    let written = codec.encode(&packet, &mut BytesMut::new());
    written.map_err(|_too_large| HandshakeError::ConnAckTooLarge)
}
