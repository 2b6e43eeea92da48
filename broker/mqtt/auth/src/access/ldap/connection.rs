//! A connection to an LDAP server that has one request in progress at a time.

use super::response::{Entry, Response, SEQUENCE, extra_length_bytes, length};
use bytes::BytesMut;
use ldap3::Scope;
use ldap3::asn1::{ASNTag, Boolean, Enumerated, Integer, Null, OctetString, Sequence, Tag, TagClass, write};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// For all responses to one request.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const VERSION: i64 = 3;
/// A second entry shows that the username is ambiguous.
const SIZE_LIMIT: i64 = 2;
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
const UNBIND: u64 = 2;

#[derive(Clone, Copy)]
struct Operation {
    number: u64,
    result_tag: u8,
}

const BIND: Operation = Operation { number: 0, result_tag: 0x61 };
const SEARCH: Operation = Operation { number: 3, result_tag: 0x65 };
const EXTENDED: Operation = Operation { number: 23, result_tag: 0x78 };

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// It does not buffer, so no clear text can be read as a response after the TLS handshake.
pub(super) struct Connection {
    pub(super) socket: Box<dyn Socket>,
    id: u32,
}

impl Connection {
    pub(super) fn new(socket: impl Socket + 'static) -> Self {
        Self { socket: Box::new(socket), id: 0 }
    }

    /// Returns the result code. The caller performs the handshake.
    pub(super) async fn start_tls(&mut self) -> io::Result<u32> {
        Ok(self.request(EXTENDED, vec![context_text(START_TLS)]).await?.0)
    }

    /// Returns the result code.
    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> io::Result<u32> {
        Ok(self.request(BIND, vec![integer(VERSION), text(dn), context_text(password)]).await?.0)
    }

    /// Returns the result code and the entries.
    pub(super) async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: Tag,
        attribute: &str,
    ) -> io::Result<(u32, Vec<Entry>)> {
        let choice = |inner| Tag::Enumerated(Enumerated { inner, ..Enumerated::default() });
        let (deref_aliases, time_limit) = (choice(0), integer(0));
        let types_only = Tag::Boolean(Boolean { inner: false, ..Boolean::default() });
        let fields = vec![
            text(base),
            choice(scope as i64),
            deref_aliases,
            integer(SIZE_LIMIT),
            time_limit,
            types_only,
            filter,
            sequence(vec![text(attribute)]),
        ];
        self.request(SEARCH, fields).await
    }

    pub(super) async fn unbind(&mut self) -> io::Result<()> {
        self.send(Tag::Null(Null { id: UNBIND, class: TagClass::Application, inner: () })).await?;
        self.socket.shutdown().await
    }

    async fn request(&mut self, operation: Operation, inner: Vec<Tag>) -> io::Result<(u32, Vec<Entry>)> {
        self.send(Tag::Sequence(Sequence { id: operation.number, class: TagClass::Application, inner }))
            .await?;
        let (mut entries, mut remaining) = (Vec::new(), RESPONSE_BYTES_MAX);
        loop {
            let message = self.receive(remaining).await?;
            remaining -= message.len();
            match Response::decode(&message, self.id, operation.result_tag).ok_or_else(invalid)? {
                Response::Entry(entry) => entries.push(entry),
                Response::Reference => {}
                Response::Disconnected(code) => {
                    return Err(io::Error::other(format!(
                        "the server closed the session with result code {code}"
                    )));
                }
                Response::Done(code) => return Ok((code, entries)),
            }
        }
    }

    async fn send(&mut self, request: Tag) -> io::Result<()> {
        self.id += 1;
        let mut bytes = BytesMut::new();
        write::encode_into(&mut bytes, sequence(vec![integer(self.id.into()), request]).into_structure())?;
        self.socket.write_all(&bytes).await?;
        self.socket.flush().await
    }

    async fn receive(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let [SEQUENCE, first] = self.read(2).await?[..] else { return Err(invalid()) };
        let length = length(first, &self.read(extra_length_bytes(first)).await?).ok_or_else(invalid)?;
        if length > bytes_max {
            return Err(io::Error::other("the response is larger than 1 MiB"));
        }
        self.read(length).await
    }

    async fn read(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        match self.socket.read_exact(&mut bytes).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(io::Error::other("the server closed the connection"))
            }
            result => result.map(|_| bytes),
        }
    }
}

fn invalid() -> io::Error {
    io::Error::other(
        "the server sent an invalid or unexpected LDAP response; check the scheme and the port of the URL",
    )
}

fn integer(inner: i64) -> Tag {
    Tag::Integer(Integer { inner, ..Integer::default() })
}

fn text(text: &str) -> Tag {
    Tag::OctetString(OctetString { inner: text.into(), ..OctetString::default() })
}

/// A string with the tag `[0]`.
fn context_text(text: &str) -> Tag {
    Tag::OctetString(OctetString { id: 0, class: TagClass::Context, inner: text.into() })
}

fn sequence(inner: Vec<Tag>) -> Tag {
    Tag::Sequence(Sequence { inner, ..Sequence::default() })
}
