//! The parts of the Kafka protocol that are needed to recognize a request and to deliver it late.

use anyhow::{Context, Result, bail};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The type of a Kafka request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiKey {
    Produce = 0,
    ListOffsets = 2,
    DeleteRecords = 21,
    InitProducerId = 22,
    EndTxn = 26,
    DescribeConfigs = 32,
    IncrementalAlterConfigs = 44,
}

/// The request at which a gate closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CutPoint {
    /// Kafka does not get the request while the gate is closed.
    Before(ApiKey),
    /// Kafka gets the request at once. The client gets the response when the gate opens again.
    After(ApiKey),
}

impl CutPoint {
    pub(super) fn find(self, bytes: &[u8]) -> Option<Request> {
        let (Self::Before(key) | Self::After(key)) = self;
        requests(key, bytes).next().map(|bytes| Request { key, bytes: bytes.to_vec() })
    }
}

/// The complete requests at the start of `bytes` that have this type.
pub(super) fn requests(key: ApiKey, mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let (size, rest) = bytes.split_first_chunk()?;
        let (request, next) = rest.split_at_checked(u32::from_be_bytes(*size) as usize)?;
        bytes = next;
        Some(request)
    });
    all.filter(move |request| request.starts_with(&[0, key as u8]))
}

/// A copy of the request at which a gate closed.
#[derive(Debug)]
pub struct Request {
    key: ApiKey,
    /// The header and the body, without the size.
    bytes: Vec<u8>,
}

impl Request {
    /// Sends the request on a new connection. Returns the error code of the response.
    pub(super) async fn send(&self, address: SocketAddr) -> Result<i16> {
        // The code follows the correlation ID, the tags of a flexible version, and the throttle time.
        let offset = match (self.key, int16(&self.bytes, 2)) {
            (ApiKey::EndTxn, Some(..=2)) => 8,
            (ApiKey::EndTxn, Some(3..)) | (ApiKey::InitProducerId, Some(2..)) => 9,
            (key, version) => bail!("cannot read the response to {key:?} version {version:?}"),
        };
        let mut kafka = TcpStream::connect(address).await?;
        kafka.write_u32(self.bytes.len().try_into()?).await?;
        kafka.write_all(&self.bytes).await?;
        let mut response = vec![0; kafka.read_u32().await?.try_into()?];
        kafka.read_exact(&mut response).await?;
        int16(&response, offset).context("the response is too short")
    }
}

fn int16(bytes: &[u8], offset: usize) -> Option<i16> {
    bytes.get(offset..)?.first_chunk().copied().map(i16::from_be_bytes)
}
