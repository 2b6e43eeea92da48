//! Reads the credentials, opens a connection and exchanges CONNECT and CONNACK.

use super::error::{Failure, Response, USE_OPENSSL};
use super::incoming::RECEIVE_MAXIMUM;
use super::socket::Socket;
use crate::blocking;
use bytes::Bytes;
use rustls::pki_types::ServerName;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidemill_codec::{ClientCodec, DecodeError, Encoder, ServerPacket};
use tidemill_contract::bridges::{BridgeMqtt, MqttTls, MqttVersion};
use tidemill_contract::tls_error::readable;
use tidemill_core::packet::{ConnAck, Connect, QoS, Version, Will};
use tidemill_core::topic::TopicName;
use tidemill_reload::{pem, read_secret};
use tidemill_runtime::random::random_u64;
use tidemill_server::transport::TlsStream;
use tidemill_tls::connector::OpensslConnector;
use tidemill_tls::{ClientTls, TlsError};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The limit for each of the TCP connection, the TLS handshake and CONNACK.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel queues at most this much unsent data, so that writes show the progress of a slow link.
const UNSENT_BYTES_MAX: u32 = 32 << 10;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings with the content of their files.
pub(super) struct Login<'a> {
    settings: &'a BridgeMqtt,
    password: Option<Bytes>,
    tls: Option<Connector>,
    packet_bytes_max: usize,
}

enum Connector {
    Rustls(TlsConnector),
    Openssl(OpensslConnector),
}

/// A connection after a successful CONNACK.
pub(super) struct Accepted {
    pub(super) socket: Socket,
    pub(super) connack: Box<ConnAck>,
    pub(super) has_bridge_bit: bool,
    pub(super) keep_alive: Duration,
    pub(super) limits: Limits,
}

/// What the remote broker accepts in a PUBLISH.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) encoder: Encoder,
    pub(super) qos: QoS,
    pub(super) can_retain: bool,
}

/// Reads the password and the TLS files.
///
/// # Errors
///
/// The key of the first unusable file, and the cause.
pub fn check_mqtt_files(settings: &BridgeMqtt) -> Result<(), String> {
    read_files(settings).map(drop)
}

/// Connects and disconnects. The client ID gets a random suffix, so that the session of the bridge is not affected.
///
/// # Errors
///
/// Why the connection failed.
pub async fn check_mqtt_login(settings: &BridgeMqtt) -> Result<(), String> {
    let client_id = format!("{}-check-{:04x}", settings.client_id, random_u64() >> 48);
    let check = Box::pin(async {
        let login = Login::load(settings, 0).await?;
        // A broker can replace the client ID with the username. Only a session that this check has created is deleted.
        for connect in [login.persistent_connect(&client_id), login.clean_connect(&client_id)] {
            let mut accepted = handshake(login.open().await?, connect, false).await?;
            drop(timeout(CLOSE_TIMEOUT, accepted.socket.disconnect()).await);
            if accepted.connack.session_present {
                break;
            }
        }
        Ok(())
    });
    check
        .await
        .map_err(|failure: Failure| format!("{} with the client ID {client_id}: {failure}", settings.url))
}

impl<'a> Login<'a> {
    pub(super) async fn load(settings: &'a BridgeMqtt, packet_bytes_max: usize) -> Result<Self, Failure> {
        let copy = settings.clone();
        let (password, tls) = blocking::run(move || read_files(&copy)).await.map_err(Failure::Settings)?;
        Ok(Self { settings, password, tls, packet_bytes_max })
    }

    pub(super) fn version(&self) -> Version {
        match self.settings.version.unwrap_or_default() {
            MqttVersion::V311 => Version::V3_1_1,
            MqttVersion::V5 => Version::V5,
        }
    }

    pub(super) async fn open(&self) -> Result<Socket, Failure> {
        let invalid = || Failure::Settings("mqtt.url has an invalid host".to_owned());
        let address = self.settings.address().ok_or_else(invalid)?;
        let connect = TcpStream::connect((address.host, address.port));
        let stream = step("the TCP connection", connect).await?.map_err(Failure::Connect)?;
        stream.set_nodelay(true)?;
        tidemill_runtime::platform::limit_unsent_bytes(&stream, UNSENT_BYTES_MAX);
        let codec = ClientCodec::new(self.version(), self.packet_bytes_max);
        match &self.tls {
            None => Ok(Socket::new(stream, codec)),
            Some(Connector::Rustls(tls)) => {
                let name = ServerName::try_from(address.host.to_owned()).map_err(|_| invalid())?;
                let stream = step("the TLS handshake", Box::pin(tls.connect(name, stream))).await?;
                Ok(Socket::new(stream.map_err(Failure::Tls)?, codec))
            }
            Some(Connector::Openssl(tls)) => {
                let handshake = Box::pin(TlsStream::connect(tls, address.host, stream));
                let stream = step("the TLS handshake", handshake).await?;
                Ok(Socket::new(stream.map_err(Failure::Tls)?, codec))
            }
        }
    }

    /// Sets no Maximum Packet Size, because the remote broker would discard larger messages without notice.
    pub(super) async fn resume_session(
        &self,
        socket: Socket,
        has_bridge_bit: bool,
    ) -> Result<Accepted, Failure> {
        let topic = self.settings.state_topic.as_deref().map(TopicName::parse).transpose();
        let topic = topic.map_err(|cause| Failure::Settings(format!("mqtt.stateTopic: {cause}")))?;
        let will = topic.map(|topic| Will {
            topic,
            payload: Bytes::from_static(b"0"),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_secs: 0,
            properties: None,
            author: None,
        });
        let connect =
            Connect { will: will.map(Box::new), ..self.persistent_connect(&self.settings.client_id) };
        handshake(socket, connect, has_bridge_bit).await
    }

    fn persistent_connect(&self, client_id: &str) -> Connect {
        Connect { clean_start: false, session_expiry_secs: Some(u32::MAX), ..self.clean_connect(client_id) }
    }

    fn clean_connect(&self, client_id: &str) -> Connect {
        let keep_alive = self.settings.keep_alive.unwrap_or(BridgeMqtt::KEEP_ALIVE).duration();
        Connect {
            version: self.version(),
            client_id: client_id.into(),
            clean_start: true,
            keep_alive_secs: keep_alive.as_secs().try_into().unwrap_or(u16::MAX),
            user_name: self.settings.username.as_deref().map(Into::into),
            password: self.password.clone(),
            will: None,
            session_expiry_secs: None,
            receive_maximum: NonZeroU16::new(RECEIVE_MAXIMUM),
            maximum_packet_bytes: None,
            topic_alias_maximum: 0,
            request_response_information: false,
            request_problem_information: true,
            authentication_method: None,
            authentication_data: None,
            user_properties: Vec::new(),
        }
    }
}

async fn step<T>(awaited: &'static str, work: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(STEP_TIMEOUT, work).await.map_err(|_| Failure::Timeout(awaited))
}

async fn handshake(mut socket: Socket, connect: Connect, has_bridge_bit: bool) -> Result<Accepted, Failure> {
    let Connect { version, keep_alive_secs, .. } = connect;
    socket.output = ClientCodec::encode_connect(connect, has_bridge_bit)?;
    let connack = step("CONNACK", read_connack(&mut socket)).await??;
    let granted = &connack.properties;
    if connack.reason.is_failure() {
        return Err(Failure::Refused(Response(connack.reason, granted.reason_string.clone())));
    }
    let limits = Limits {
        encoder: Encoder::new(version, granted.maximum_packet_bytes.and_then(NonZeroU32::new)),
        qos: granted.maximum_qos.unwrap_or(QoS::AtLeastOnce).min(QoS::AtLeastOnce),
        can_retain: granted.retain_available != Some(false),
    };
    let secs =
        granted.server_keep_alive_secs.filter(|secs| *secs > 0).unwrap_or(u16::MAX).min(keep_alive_secs);
    Ok(Accepted { socket, connack, has_bridge_bit, keep_alive: Duration::from_secs(secs.into()), limits })
}

async fn read_connack(socket: &mut Socket) -> Result<Box<ConnAck>, Failure> {
    loop {
        match socket.transfer().await.and_then(|_| socket.packet()) {
            Ok(None) => {}
            Ok(Some(ServerPacket::ConnAck(connack))) => return Ok(connack),
            Ok(Some(_)) => return Err(DecodeError::Protocol("the first packet is not CONNACK").into()),
            Err(Failure::Closed) => return Err(Failure::NoConnAck),
            Err(failure) => return Err(failure),
        }
    }
}

fn read_files(settings: &BridgeMqtt) -> Result<(Option<Bytes>, Option<Connector>), String> {
    let password = settings.password_file.as_deref().map(read_password).transpose();
    let is_tls = settings.address().is_some_and(|address| address.is_tls);
    let tls = is_tls.then(|| connector(&settings.tls.clone().unwrap_or_default())).transpose()?;
    Ok((password.map_err(at("passwordFile"))?, tls))
}

fn read_password(path: &Path) -> Result<Bytes, String> {
    let password = read_secret(path, 1).map_err(|error| error.to_string())?;
    let fits = password.len() <= u16::MAX.into();
    fits.then(|| password.into()).ok_or_else(|| "the password exceeds 65535 bytes".to_owned())
}

fn connector(files: &MqttTls) -> Result<Connector, String> {
    let cas = files.ca_file.as_deref().map(pem::certificates).transpose().map_err(at("tls.caFile"))?;
    let identity = match (&files.certificate_file, &files.key_file) {
        (Some(chain), Some(key)) => Some((
            pem::certificates(chain).map_err(at("tls.certificateFile"))?,
            pem::key(key).map_err(at("tls.keyFile"))?,
        )),
        _ => None,
    };
    let tls = ClientTls { cas, identity, is_plaintext: false };
    if let Some(library) = files.library.filter(|_| files.uses_openssl()) {
        let connector = OpensslConnector::for_mqtt(tls, library, files.verify_hostname != Some(false));
        return connector.map(Connector::Openssl).map_err(at("tls"));
    }
    tls.build().map(|config| Connector::Rustls(Arc::new(config).into())).map_err(|error| match error {
        TlsError::EmptyTrustStore => "mqtt.tls.caFile: no valid CA certificate was found".to_owned(),
        TlsError::Identity(cause @ rustls::Error::InvalidCertificate(_)) => {
            at("tls.certificateFile")(cause) + USE_OPENSSL
        }
        TlsError::Identity(cause) => at("tls.certificateFile")(cause),
    })
}

/// Adds the config key to an error.
fn at<E: std::fmt::Display>(key: &'static str) -> impl Fn(E) -> String {
    move |cause| format!("mqtt.{key}: {}", readable(cause))
}
