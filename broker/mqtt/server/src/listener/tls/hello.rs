//! Reads the fields of a ClientHello that rustls does not expose. The TLS library validates the message afterwards.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The content type of a handshake record.
pub(crate) const HANDSHAKE: u8 = 22;
pub(super) const TLS_1_0: u16 = 0x0301;
pub(super) const TLS_1_2: u16 = 0x0303;
pub(super) const TLS_1_3: u16 = 0x0304;
const RECORD_BYTES_MAX: usize = 16 * 1024;
/// The rest of a longer ClientHello is left to the TLS library.
const HELLO_BYTES_MAX: usize = 16 * 1024;

const SERVER_NAME: u16 = 0;
const MAX_FRAGMENT_LENGTH: u16 = 1;
const RECORD_SIZE_LIMIT: u16 = 28;
const SUPPORTED_VERSIONS: u16 = 43;
const PSK_KEY_EXCHANGE_MODES: u16 = 45;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Hello {
    /// The highest version offered.
    pub(super) version: u16,
    /// Two bytes for each cipher suite.
    pub(super) suites: Vec<u8>,
    pub(super) server_name: Option<String>,
    /// The most application data that the client accepts in a record.
    pub(super) record_bytes: usize,
    /// `psk_ke` is the first key exchange mode. This identifies wolfSSL, which rejects the 32-byte ticket nonce of rustls.
    pub(super) prefers_plain_psk: bool,
}

impl Hello {
    /// Also returns the bytes that it read. A malformed message yields the fields before the error.
    pub(super) async fn read(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<(Self, Vec<u8>)> {
        let (mut records, mut message) = (Vec::new(), Vec::new());
        while records.len() < HELLO_BYTES_MAX && body(&message).is_none() {
            let mut header = [0; 5];
            socket.read_exact(&mut header).await?;
            records.extend(header);
            let [HANDSHAKE, 3, _, high, low] = header else { break };
            let (start, length) = (records.len(), usize::from(u16::from_be_bytes([high, low])));
            if length > RECORD_BYTES_MAX {
                break;
            }
            records.resize(start + length, 0);
            socket.read_exact(&mut records[start..]).await?;
            message.extend_from_slice(&records[start..]);
        }
        let mut hello = Self { record_bytes: RECORD_BYTES_MAX, ..Self::default() };
        let _ = hello.parse(&message);
        Ok((hello, records))
    }

    fn parse(&mut self, message: &[u8]) -> Option<()> {
        let input = &mut body(message)?;
        self.version = number(input)?.min(TLS_1_2);
        let _random = input.split_off(..32)?;
        let _session_id = vector(input, 1)?;
        self.suites = vector(input, 2)?.to_vec();
        let _compression = vector(input, 1)?;
        let extensions = &mut vector(input, 2)?;
        while let Some(kind) = number(extensions) {
            match (kind, vector(extensions, 2)?) {
                (SERVER_NAME, [_, _, 0, _, _, name @ ..]) => {
                    self.server_name = Some(String::from_utf8_lossy(name).into_owned());
                }
                (MAX_FRAGMENT_LENGTH, [code @ 1..=4]) => {
                    self.record_bytes = self.record_bytes.min(256 << code)
                }
                (RECORD_SIZE_LIMIT, mut limit) => {
                    // RFC 8449: the limit is at least 64, and in TLS 1.3 it includes the content type.
                    self.record_bytes = self.record_bytes.min(usize::from(number(&mut limit)?.max(64)) - 1);
                }
                (SUPPORTED_VERSIONS, [_, versions @ ..])
                    if versions.chunks(2).any(|one| one == TLS_1_3.to_be_bytes()) =>
                {
                    self.version = TLS_1_3;
                }
                (PSK_KEY_EXCHANGE_MODES, [_, 0, ..]) => self.prefers_plain_psk = true,
                _ => {}
            }
        }
        Some(())
    }
}

/// `None` while the handshake message is incomplete.
fn body(message: &[u8]) -> Option<&[u8]> {
    vector(&mut message.get(1..)?, 3)
}

fn number(input: &mut &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(input.split_off(..2)?.try_into().ok()?))
}

fn vector<'a>(input: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = input.split_off(..length_bytes)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    input.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn record_limits_are_read_from_a_hello_in_records_of_any_size() {
        for (extension, expected) in [
            (&[0, 1, 0, 1, 2][..], 1_024),
            (&[0, 1, 0, 1, 99], 16_384),
            (&[0, 28, 0, 2, 2, 1], 512),
            (&[0, 28, 0, 2, 0, 0], 63),
            (&[0, 28, 0, 9, 0], 16_384),
        ] {
            let body = [&[3; 34][..], &[0, 0, 2, 0, 47, 1, 0, 0, extension.len() as u8], extension].concat();
            let message = [vec![1, 0, 0, body.len() as u8], body].concat();
            for size in 1..=message.len() {
                let record = |part: &[u8]| [&[HANDSHAKE, 3, 1, 0, part.len() as u8], part].concat();
                let sent: Vec<u8> = message.chunks(size).flat_map(record).collect();

                let (hello, read) = Hello::read(&mut &sent[..]).await.unwrap();

                assert_eq!((hello.record_bytes, hello.suites, read), (expected, vec![0, 47], sent));
            }
        }
    }
}
