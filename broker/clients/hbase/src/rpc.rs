//! The framing of one connection. It carries one call at a time.

use crate::Error;
use crate::messages::{ConnectionHeader, RequestHeader, ResponseHeader, Text};
use bytes::Bytes;
use prost::Message;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// Protocol version 0 with simple authentication.
const PREAMBLE: &[u8] = b"HBas\x00\x50";
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A socket with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

pub type Stream = Box<dyn Socket>;

/// A connection to one service of one server. It must be dropped after a failed or cancelled call.
pub(crate) struct Channel {
    address: String,
    stream: BufReader<Stream>,
    /// The preamble and the connection header. They are sent with the first call.
    greeting: Vec<u8>,
    call_id: u32,
}

impl Channel {
    pub(crate) fn new(stream: Stream, address: &str, service: &str, user: &str) -> Self {
        // The header names no codec, so cells are sent inside the messages.
        let header = ConnectionHeader { user: Text { text: user.to_owned() }, service: service.to_owned() };
        let greeting =
            [PREAMBLE, &(header.encoded_len() as u32).to_be_bytes(), &header.encode_to_vec()].concat();
        Self { address: address.to_owned(), stream: BufReader::new(stream), greeting, call_id: 0 }
    }

    pub(crate) async fn call<R: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Error> {
        // The server reserves negative IDs.
        self.call_id = self.call_id % i32::MAX.cast_unsigned() + 1;
        let header = RequestHeader { call_id: self.call_id, method: method.to_owned(), has_request: true };
        let (header, body) =
            (header.encode_length_delimited_to_vec(), request.encode_length_delimited_to_vec());
        let length = ((header.len() + body.len()) as u32).to_be_bytes();
        let frame = [&std::mem::take(&mut self.greeting)[..], &length, &header, &body].concat();
        let mut response = self.exchange(&frame).await?;
        let invalid = |error| Error::protocol(&self.address, error);
        let header = ResponseHeader::decode_length_delimited(&mut response).map_err(invalid)?;
        // An exception that concerns the whole connection has another ID.
        Error::check(header.exception)?;
        if header.call_id != self.call_id {
            return Err(Error::protocol(&self.address, "wrong call ID"));
        }
        R::decode_length_delimited(response).map_err(invalid)
    }

    async fn exchange(&mut self, frame: &[u8]) -> Result<Bytes, Error> {
        let failed = |error: io::Error| Error::Io { address: self.address.clone(), error };
        self.stream.write_all(frame).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)?;
        let length = self.stream.read_u32().await.map_err(failed)? as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(Error::protocol(&self.address, "its length exceeds 256 MiB"));
        }
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response).await.map_err(failed)?;
        Ok(response.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result of a call and the bytes of its request.
    async fn call(response: &[u8]) -> (Result<Text, Error>, Vec<u8>) {
        let (client, mut server) = tokio::io::duplex(1_024);
        server.write_all(response).await.unwrap();
        server.shutdown().await.unwrap();
        let result = Channel::new(Box::new(client), "server:1", "S", "u").call("M", &()).await;
        let mut request = Vec::new();
        server.read_to_end(&mut request).await.unwrap();
        (result, request)
    }

    #[tokio::test]
    async fn the_first_call_follows_the_connection_header() {
        let (result, request) = call(b"\0\0\0\x08\x02\x08\x01\x04\x0a\x02ok").await;
        assert_eq!(result.unwrap().text, "ok");
        assert_eq!(
            request,
            b"HBas\0\x50\0\0\0\x08\x0a\x03\x0a\x01u\x12\x01S\0\0\0\x09\x07\x08\x01\x1a\x01M\x20\x01\0"
        );
    }

    #[tokio::test]
    async fn exceptions_and_invalid_responses_are_errors() {
        for (response, text) in [
            (&b"HTTP/1.1 400 Bad Request"[..], "exceeds 256 MiB"),
            (b"\0\0\0\x04\x02\x08\x02\0", "wrong call ID"),
            (b"\0\0\0\x01\x7f", "invalid HBase response"),
            (b"\0\0\0\x09\x02", "connection to server:1 failed"),
            (b"\0\0\0\x14\x13\x12\x11\x0a\x03a.E\x12\x0aa.E: no\nat", "HBase returned E: no"),
        ] {
            let error = call(response).await.0.unwrap_err().to_string();
            assert!(error.contains(text) && !error.contains('\n'), "{error}");
        }
    }
}
