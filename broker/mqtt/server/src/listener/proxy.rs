//! The PROXY protocol, versions 1 and 2: a proxy names its client before the client's first byte.

use std::io;
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const LINE_BYTES_MAX: usize = 107;

/// The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("the connection does not begin with a PROXY header")]
    Missing,
    #[error("the connection begins with a PROXY header; set proxyProtocol: true on this listener")]
    Unexpected,
    #[error("the PROXY header is malformed")]
    Malformed,
    #[error("the source address is not in trustedProxies")]
    Untrusted,
    #[error("the PROXY header is truncated")]
    CutOff(#[from] io::Error),
}

/// Waits for data and checks whether it starts with a header. The data stays in the socket.
pub(super) async fn is_next(socket: &TcpStream) -> bool {
    let mut start = [0; 6];
    socket.peek(&mut start).await.is_ok() && (&start == b"PROXY " || SIGNATURE.starts_with(&start))
}

/// Reads the header and not a byte more. `None` if the proxy names no client, as for its health checks. Not cancel-safe.
///
/// # Errors
///
/// [`ProxyError`].
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<IpAddr>, ProxyError> {
    // Both headers are longer, and so is a CONNECT.
    let mut start = [0; SIGNATURE.len()];
    stream.read_exact(&mut start).await?;
    if start == SIGNATURE {
        let [command, family, high, low] = stream.read_u32().await?.to_be_bytes();
        let (length, mut body) = (u16::from_be_bytes([high, low]), Vec::new());
        if stream.take(length.into()).read_to_end(&mut body).await? < length.into() {
            return Err(ProxyError::CutOff(io::ErrorKind::UnexpectedEof.into()));
        }
        return of_binary(command, family, &body);
    }
    if !start.starts_with(b"PROXY ") {
        return Err(ProxyError::Missing);
    }
    let mut line = start.to_vec();
    while !line.ends_with(b"\n") && line.len() < LINE_BYTES_MAX {
        line.push(stream.read_u8().await?);
    }
    of_line(
        str::from_utf8(&line).ok().and_then(|line| line.strip_suffix("\r\n")).ok_or(ProxyError::Malformed)?,
    )
}

fn of_binary(command: u8, family: u8, body: &[u8]) -> Result<Option<IpAddr>, ProxyError> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    match (command, family >> 4, body.len()) {
        // The transport protocol is unspecified, stream or datagram.
        (PROXY, _, _) if family & 0x0F > 2 => Err(ProxyError::Malformed),
        (PROXY, 1, 12..) => Ok(body.first_chunk::<4>().copied().map(IpAddr::from)),
        (PROXY, 2, 36..) => Ok(body.first_chunk::<16>().copied().map(IpAddr::from)),
        (LOCAL, _, _) | (PROXY, 0, _) | (PROXY, 3, 216..) => Ok(None),
        _ => Err(ProxyError::Malformed),
    }
}

fn of_line(line: &str) -> Result<Option<IpAddr>, ProxyError> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let source: IpAddr = source.parse().map_err(|_| ProxyError::Malformed)?;
            // nginx sends a destination of the other family when it is behind another proxy.
            let is_valid = source.is_ipv4() == (family == "TCP4")
                && destination.parse::<IpAddr>().is_ok()
                && is_port(source_port)
                && is_port(destination_port);
            if is_valid { Ok(Some(source)) } else { Err(ProxyError::Malformed) }
        }
        _ => Err(ProxyError::Malformed),
    }
}

/// A port has no sign and no leading zeros.
fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port.to_string() == text)
}
