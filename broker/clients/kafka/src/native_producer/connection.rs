//! An authenticated connection to one Kafka broker. It must be dropped after a failed request.

use super::messages::{Address, Failure, Request, check, decode};
use super::options::Options;
use super::sasl;
use crate::{ClientSettings, Security};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, StrBytes};
use openssl::error::ErrorStack;
use openssl::x509::X509VerifyResult;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tidemill_tls::connector::OpensslConnector;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_openssl::SslStream;

/// Enough for the metadata of a topic with 65,535 partitions.
const RESPONSE_BYTES_MAX: u32 = 8 << 20;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens connections.
pub(super) struct Connector {
    pub(super) options: Options,
    client_id: StrBytes,
    security: Security,
    tls: Option<OpensslConnector>,
    /// Each failure makes the next connection start with another address of its hostname.
    failures: AtomicUsize,
}

pub(super) struct Connection {
    pub(super) address: Address,
    /// The limit of each request.
    pub(super) timeout: Duration,
    pub(super) opened: Instant,
    stream: BufReader<Box<dyn Stream>>,
    client_id: StrBytes,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
    used: Instant,
    /// Of the SASL session.
    lifetime: Option<Duration>,
}

impl Connector {
    pub(super) fn new(settings: &ClientSettings, role: &str, options: Options) -> Result<Self, String> {
        let credentials = settings.security.credentials().map_err(|error| error.to_string())?;
        let tls = credentials.tls.map(|tls| tls.connector()).transpose();
        let tls = tls.map_err(|error| format!("cannot use the files of kafka.tls: {}", reasons(&error)))?;
        Ok(Self {
            options,
            client_id: settings.client_id(role).into(),
            security: settings.security.clone(),
            tls,
            failures: AtomicUsize::new(0),
        })
    }

    /// `limit` applies to each step.
    pub(super) async fn open(&self, address: &Address, limit: Duration) -> Result<Connection, Failure> {
        self.try_open(address, limit).await.inspect_err(|_| {
            self.failures.fetch_add(1, Relaxed);
        })
    }

    async fn try_open(&self, address: &Address, limit: Duration) -> Result<Connection, Failure> {
        let stream = self
            .connect(address, limit)
            .await
            .map_err(|error| address.failure(format_args!("cannot connect: {error}")))?;
        let mut connection = Connection {
            address: address.clone(),
            timeout: limit,
            opened: Instant::now(),
            stream: BufReader::new(stream),
            client_id: self.client_id.clone(),
            versions: vec![ApiVersion::default().with_api_key(ApiVersionsRequest::KEY)],
            correlation_id: 0,
            used: Instant::now(),
            lifetime: None,
        };
        let handshake = async {
            let response = connection.call(ApiVersionsRequest::default()).await?;
            check(response.error_code).map_err(|error| address.failure(error))?;
            connection.versions = response.api_keys;
            sasl::log_in(&mut connection, &self.security).await
        };
        connection.lifetime =
            handshake.await.map_err(|failure| Failure { is_response_late: false, ..failure })?;
        Ok(connection)
    }

    /// A new connection replaces one whose SASL session ends soon.
    pub(super) fn can_reuse(&self, connection: &Connection) -> bool {
        connection.used.elapsed() < self.options.idle_max
            && connection.lifetime.is_none_or(|lifetime| connection.opened.elapsed() < lifetime / 10 * 9)
    }

    async fn connect(&self, address: &Address, limit: Duration) -> io::Result<Box<dyn Stream>> {
        let mut socket = Err(io::Error::other("the hostname has no address"));
        let lookup = lookup_host((&*address.host, address.port));
        let mut targets: Vec<_> = timeout(self.options.connect_timeout, lookup).await??.collect();
        let first = self.failures.load(Relaxed) % targets.len().max(1);
        targets.rotate_left(first);
        for target in targets {
            socket = timeout(limit, TcpStream::connect(target)).await.unwrap_or_else(|late| Err(late.into()));
            if socket.is_ok() {
                break;
            }
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        let mut stream = SslStream::new(tls.start(address.host.trim_end_matches('.'))?, socket)?;
        if let Err(error) = timeout(limit, Pin::new(&mut stream).connect()).await? {
            let cause = match stream.ssl().verify_result() {
                X509VerifyResult::OK => error.ssl_error().map_or_else(|| error.to_string(), reasons),
                result => result.to_string(),
            };
            return Err(io::Error::other(format!("the TLS handshake failed: {cause}; check kafka.tls")));
        }
        Ok(Box::new(stream))
    }
}

fn reasons(errors: &ErrorStack) -> String {
    errors.errors().iter().filter_map(|error| error.reason()).collect::<Vec<_>>().join(", ")
}

impl Connection {
    /// The highest version that both sides support.
    pub(super) fn version<R: Request>(&self) -> Result<i16, Failure> {
        let api = self.versions.iter().find(|api| api.api_key == R::KEY);
        let version = api.and_then(|api| {
            R::VERSIONS.rev().find(|version| (api.min_version..=api.max_version).contains(version))
        });
        version.ok_or_else(|| {
            self.address.failure(format_args!(
                "no version of API {} is supported by both sides; set kafka.producer to librdkafka",
                R::KEY
            ))
        })
    }

    pub(super) async fn call<R: Request>(&mut self, request: R) -> Result<R::Response, Failure> {
        let version = self.version::<R>()?;
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::zeroed(4);
        let encoded = header.encode(&mut frame, 1).and_then(|()| {
            frame.reserve(request.compute_size(version)?);
            request.encode(&mut frame, version)
        });
        encoded.map_err(|error| self.address.failure(error))?;
        drop(request);
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());

        let Ok(response) = timeout(self.timeout, self.exchange(frame)).await else {
            let failure =
                self.address.failure(format_args!("no response within {} s", self.timeout.as_secs()));
            return Err(Failure { is_response_late: true, ..failure });
        };
        self.used = Instant::now();
        let response = response.map_err(|error| {
            if error.kind() == io::ErrorKind::UnexpectedEof {
                "Kafka closed the connection".to_owned()
            } else {
                error.to_string()
            }
        });
        response
            .and_then(|frame| decode(frame, self.correlation_id, version))
            .map_err(|cause| self.address.failure(cause))
    }

    async fn exchange(&mut self, request: BytesMut) -> io::Result<Bytes> {
        self.stream.write_all(&request).await?;
        drop(request);
        let length = self.stream.read_u32().await?;
        if length > RESPONSE_BYTES_MAX {
            return Err(io::Error::other(
                "the response is not a Kafka response; check whether this port requires TLS",
            ));
        }
        let mut response = vec![0; length as usize];
        self.stream.read_exact(&mut response).await?;
        Ok(response.into())
    }
}
