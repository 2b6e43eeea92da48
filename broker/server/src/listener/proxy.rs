//! The PROXY protocol, versions 1 and 2: a proxy names its client before the client's first byte.

use std::io;
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncReadExt};

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const LINE_BYTES_MAX: usize = 107;

/// The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("the connection does not begin with a PROXY header")]
    Missing,
    #[error("the PROXY header is malformed")]
    Malformed,
    #[error("the source address is not in trustedProxies")]
    Untrusted,
    #[error("the PROXY header is truncated")]
    CutOff(#[from] io::Error),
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
        (PROXY, 1, 12..) => Ok(body.first_chunk::<4>().copied().map(IpAddr::from)),
        (PROXY, 2, 36..) => Ok(body.first_chunk::<16>().copied().map(IpAddr::from)),
        (LOCAL, _, _) | (PROXY, 0 | 3, _) => Ok(None),
        _ => Err(ProxyError::Malformed),
    }
}

fn of_line(line: &str) -> Result<Option<IpAddr>, ProxyError> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, "TCP4" | "TCP6", source, _, _, _] => source.parse().map(Some).map_err(|_| ProxyError::Malformed),
        _ => Err(ProxyError::Malformed),
    }
}
