//! The HTTP request that opens a WebSocket (RFC 6455 section 4.2).

use crate::transport::frames::FrameReader;
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use httparse::{Request, Status};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::net::{IpAddr, Ipv4Addr};
use tidemill_contract::network::{Network, host_of, names_this_machine};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Browsers send all cookies of the host.
const REQUEST_BYTES_MAX: usize = 32 * 1024;
const HEADERS_MAX: usize = 100;
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The first is that of the standard; clients for 3.1 and for EMQX ask for the others.
const SUBPROTOCOLS: [&str; 6] = ["mqtt", "mqttv3.1", "mqttv3.1.1", "mqtt-v3", "mqtt-v3.1.1", "mqtt-v5"];

/// What a listener asks of the request.
#[derive(Debug)]
pub struct Upgrade {
    pub path: Option<String>,
    pub pages: Pages,
    /// Whose `X-Forwarded-For` counts.
    pub proxies: Vec<Network>,
}

/// The web pages that may connect. Other clients name none, or the broker itself.
#[derive(Debug)]
pub enum Pages {
    OfThisMachine,
    OfSameHost,
    Named(Vec<String>),
}

/// The client has been told, and the connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    /// It has left, or it has not asked for a WebSocket: health checks do both.
    #[error("this port serves MQTT over WebSocket")]
    Silent,
    #[error("{0}")]
    BadRequest(&'static str),
    #[error("the request path does not match the path of the listener")]
    Path,
    #[error(
        "origin {0:?} is not allowed; see allowedOrigins (a local file or a sandboxed page has the origin null)"
    )]
    Page(String),
}

impl Upgrade {
    /// Reads the request and answers it. `address` becomes that of the client if it was a proxy's. Not cancel-safe.
    ///
    /// # Errors
    ///
    /// [`UpgradeError`].
    pub async fn accept(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        address: &mut IpAddr,
    ) -> Result<FrameReader, UpgradeError> {
        let mut bytes = Vec::with_capacity(1_024);
        let outcome = loop {
            let before = bytes.len();
            if !matches!(stream.read_buf(&mut bytes).await, Ok(1..)) {
                return Err(UpgradeError::Silent);
            }
            if bytes.len() > REQUEST_BYTES_MAX {
                break Err(UpgradeError::BadRequest("the request exceeds 32 KiB"));
            }
            // It is not parsed again for each byte of a slow client.
            if (before == 0 || bytes[before..].contains(&b'\n'))
                && let Some(outcome) = self.answer(&bytes, address)
            {
                break outcome;
            }
        };
        let answer = outcome.clone().unwrap_or_else(|error| error.answer());
        let written = stream.write_all(answer.as_bytes()).await.and(stream.flush().await);
        outcome.and(written.map(|()| FrameReader::default()).map_err(|_| UpgradeError::Silent))
    }

    /// `None` while the request is not complete.
    fn answer(&self, bytes: &[u8], address: &mut IpAddr) -> Option<Result<String, UpgradeError>> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = Request::new(&mut headers);
        Some(match request.parse(bytes) {
            Ok(Status::Partial) => return None,
            Ok(Status::Complete(count)) if count < bytes.len() => {
                Err(UpgradeError::BadRequest("the client sent data before the upgrade response"))
            }
            Ok(Status::Complete(_)) => {
                *address = self.client_behind(*address, values(&request, "x-forwarded-for"));
                self.validate(&request)
            }
            Err(httparse::Error::TooManyHeaders) => Err(UpgradeError::BadRequest(
                "the request has more than 100 headers; remove headers at the client or the proxy",
            )),
            Err(_) => Err(UpgradeError::BadRequest(
                "the request is not valid HTTP/1.1; check the URL scheme that the client uses",
            )),
        })
    }

    fn validate(&self, request: &Request<'_, '_>) -> Result<String, UpgradeError> {
        if request.method != Some("GET")
            || !values(request, "upgrade").any(|to| to.eq_ignore_ascii_case("websocket"))
        {
            return Err(UpgradeError::Silent);
        }
        let path = request.path.and_then(|path| path.split('?').next()).unwrap_or_default();
        if self.path.as_ref().is_some_and(|own| own.trim_end_matches('/') != path.trim_end_matches('/')) {
            return Err(UpgradeError::Path);
        }
        let host = values(request, "host").next().unwrap_or_default();
        if let Some(page) = values(request, "origin").find(|page| !self.pages.include(page, host)) {
            return Err(UpgradeError::Page(page.to_owned()));
        }
        let key = validated_key(request).map_err(UpgradeError::BadRequest)?;
        let proof =
            STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{KEY_SUFFIX}").as_bytes()));
        let offered: Vec<_> = values(request, "sec-websocket-protocol").collect();
        let chosen = match SUBPROTOCOLS.iter().find(|name| offered.contains(name)) {
            Some(name) => format!("Sec-WebSocket-Protocol: {name}\r\n"),
            None if offered.is_empty() => String::new(),
            None => return Err(UpgradeError::BadRequest("the WebSocket subprotocol must be mqtt")),
        };
        Ok(format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {proof}\r\n{chosen}\r\n"
        ))
    }

    /// Each proxy appends its own client to `X-Forwarded-For`, so the list can be believed from its end up to the first stranger.
    /// An entry that is not an address results in 0.0.0.0, so that the client does not get the permissions of the proxy.
    pub fn client_behind<'a>(
        &self,
        mut address: IpAddr,
        forwarded: impl DoubleEndedIterator<Item = &'a str>,
    ) -> IpAddr {
        let mut named = forwarded.rev();
        while self.proxies.iter().any(|proxy| proxy.contains(address))
            && let Some(client) = named.next()
        {
            let Ok(client) = client.parse::<IpAddr>().or_else(|_| host_of(client).parse()) else {
                return Ipv4Addr::UNSPECIFIED.into();
            };
            address = client.to_canonical();
        }
        address
    }
}

impl Pages {
    pub fn include(&self, page: &str, host: &str) -> bool {
        match self {
            Self::OfThisMachine => names_this_machine(page),
            Self::OfSameHost => host_of(page).eq_ignore_ascii_case(host_of(host)),
            Self::Named(pages) => pages.iter().any(|named| {
                named == "*" || without_default_port(named).eq_ignore_ascii_case(without_default_port(page))
            }),
        }
    }
}

impl UpgradeError {
    fn answer(&self) -> String {
        let status = match self {
            Self::Silent => "426 Upgrade Required",
            Self::BadRequest(_) => "400 Bad Request",
            Self::Path => "404 Not Found",
            Self::Page(_) => "403 Forbidden",
        };
        let connection = if *self == Self::Silent { "Upgrade, close\r\nUpgrade: websocket" } else { "close" };
        let body = format!("{self}\n");
        format!(
            "HTTP/1.1 {status}\r\nConnection: {connection}\r\nSec-WebSocket-Version: 13\r\nContent-Type: text/plain\r\n\
             X-Content-Type-Options: nosniff\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }
}

/// Checks the requirements of RFC 6455 section 4.2.1, and returns `Sec-WebSocket-Key`.
fn validated_key<'a>(request: &'a Request<'_, '_>) -> Result<&'a str, &'static str> {
    let only = |name| {
        let mut all = values(request, name);
        all.next().filter(|first| !first.is_empty() && all.next().is_none())
    };
    if request.version != Some(1) {
        return Err("a WebSocket upgrade requires HTTP/1.1; in nginx, set proxy_http_version 1.1");
    }
    only("host").ok_or("a WebSocket upgrade requires exactly one Host header")?;
    if !values(request, "connection").any(|option| option.eq_ignore_ascii_case("upgrade")) {
        return Err("a WebSocket upgrade requires the header Connection: Upgrade; a proxy must also send it");
    }
    if only("sec-websocket-version") != Some("13") {
        return Err("a WebSocket upgrade requires the header Sec-WebSocket-Version: 13");
    }
    only("sec-websocket-key").filter(|key| is_key(key)).ok_or("Sec-WebSocket-Key must be 16 bytes in base64")
}

/// The RFC requires 16 bytes, but deployed clients send 8, 15, 24 or 32.
fn is_key(text: &str) -> bool {
    const BASE64: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    BASE64.decode(text).is_ok_and(|key| key.len() >= 8)
}

/// Browsers omit the default port from `Origin`. Some client libraries include it.
fn without_default_port(origin: &str) -> &str {
    let port = match origin.split_once("://") {
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("http") => ":80",
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => ":443",
        _ => return origin,
    };
    origin.strip_suffix(port).unwrap_or(origin)
}

/// The entries of all headers of this name; one that is no text is empty.
fn values<'a>(request: &'a Request<'_, '_>, name: &'a str) -> impl DoubleEndedIterator<Item = &'a str> {
    let headers = request.headers.iter().filter(|header| header.name.eq_ignore_ascii_case(name));
    let entries = headers.flat_map(|header| header.value.split(|byte| *byte == b','));
    entries.map(|entry| str::from_utf8(entry).unwrap_or_default().trim())
}
