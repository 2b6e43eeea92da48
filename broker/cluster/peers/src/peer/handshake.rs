//! The greeting on a new connection: identifies the peer, and decides whether the connection may become a link.

use crate::wire::link::Hello;
use crate::wire::{Body, FRAME_HEADROOM_BYTES, Frame, Lane, WireError, take_frame};
use bytes::BytesMut;
use tidemill_cluster_api::{ClusterView, MemberInfo, PROTOCOL};
use tidemill_contract::tls_error::readable;
use tidemill_core::member::{Member, MemberEpoch, MemberId};
use tidemill_core::partition::Partitioning;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Largest greeting; small, because it is read before the peer is known.
const HELLO_BYTES_MAX: usize = 64 * 1024;

/// What a broker announces to its peers and requires of them.
#[derive(Debug, Clone)]
pub struct LinkTerms {
    pub cluster: String,
    pub partitioning: Partitioning,
    /// Largest MQTT packet; a frame may have [`FRAME_HEADROOM_BYTES`] more.
    pub packet_bytes_max: usize,
}

impl LinkTerms {
    /// Largest frame, without its length.
    #[must_use]
    pub fn frame_bytes_max(&self) -> usize {
        self.packet_bytes_max + FRAME_HEADROOM_BYTES
    }
}

/// Why a connection does not become a link.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("connection failed: {}", readable(.0))]
    Io(#[from] std::io::Error),
    #[error("malformed handshake message: {0}")]
    Wire(#[from] WireError),
    #[error("peer belongs to cluster {0:?}")]
    Cluster(String),
    /// The log of the peer has other partitions or groups.
    #[error("peer has {partitions} partitions in {groups} groups")]
    Partitioning { partitions: u32, groups: u32 },
    #[error("peer uses protocol version {0} instead of {PROTOCOL}")]
    Protocol(u32),
    /// The certificate does not name the member that the greeting names.
    #[error("the certificate is not valid for member {0}")]
    Certificate(MemberId),
    /// In this broker's view there is no such member, or it has another incarnation or epoch. Resolves itself if the
    /// view is only late.
    #[error("{member:?} with epoch {epoch:?} is not the current incarnation of that member")]
    NotMember { member: Member, epoch: MemberEpoch },
    /// The peer expects another incarnation of this broker.
    #[error("peer expects a different incarnation of this broker")]
    WrongPeer,
    #[error("this broker has not joined the cluster yet")]
    NotJoined,
    #[error("handshake timed out")]
    Timeout,
}

/// One connection of one link.
#[derive(Debug, Clone, Copy)]
pub struct Which {
    /// Pairs the two connections.
    pub link: u64,
    pub lane: Lane,
}

/// The greeting of this broker to `peer`.
#[must_use]
pub fn greeting(terms: &LinkTerms, view: &ClusterView, peer: &Member, which: Which) -> Hello {
    Hello {
        cluster: terms.cluster.clone(),
        member: Some((&view.own).into()),
        member_epoch: view.own_epoch.0,
        protocol: PROTOCOL.into(),
        partitions: terms.partitioning.partition_count().into(),
        groups: terms.partitioning.group_count().into(),
        link: which.link,
        lane: which.lane as u32,
        frame_bytes_max: terms.frame_bytes_max() as u64,
        peer: Some(peer.into()),
    }
}

/// Checks a greeting against the terms and the membership; returns the peer.
///
/// # Errors
///
/// [`HandshakeError`]; the connection must be closed.
pub fn check<'a>(
    hello: &Hello,
    terms: &LinkTerms,
    view: &'a ClusterView,
) -> Result<&'a MemberInfo, HandshakeError> {
    if hello.cluster != terms.cluster {
        return Err(HandshakeError::Cluster(hello.cluster.clone()));
    }
    let (partitions, groups) = (hello.partitions, hello.groups);
    if partitions != u32::from(terms.partitioning.partition_count())
        || groups != u32::from(terms.partitioning.group_count())
    {
        return Err(HandshakeError::Partitioning { partitions, groups });
    }
    if hello.protocol != u32::from(PROTOCOL) {
        return Err(HandshakeError::Protocol(hello.protocol));
    }
    if view.own_epoch == MemberEpoch(0) {
        return Err(HandshakeError::NotJoined);
    }
    if hello.peer.as_ref().map(Member::from).as_ref() != Some(&view.own) {
        return Err(HandshakeError::WrongPeer);
    }
    let member = hello.speaker()?;
    let epoch = MemberEpoch(hello.member_epoch);
    match view.members.get(&member.id) {
        Some(info) if info.member == member && info.epoch == epoch && member.id != view.own.id => Ok(info),
        _ => Err(HandshakeError::NotMember { member, epoch }),
    }
}

/// Writes a greeting.
///
/// # Errors
///
/// [`HandshakeError::Io`].
pub async fn write_hello<S: AsyncWrite + Unpin>(stream: &mut S, hello: Hello) -> Result<(), HandshakeError> {
    let frame = Frame { sender_epoch: hello.member_epoch, data_sequence: 0, body: Some(Body::Hello(hello)) };
    stream.write_all(&frame.to_wire()).await?;
    stream.flush().await?;
    Ok(())
}

/// Reads a greeting. Nothing follows it before it is answered, so no byte beyond it is read.
///
/// # Errors
///
/// [`HandshakeError::Io`], [`HandshakeError::Wire`].
pub async fn read_hello<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Hello, HandshakeError> {
    let mut input = BytesMut::new();
    loop {
        if let Some((frame, _)) = take_frame(&mut input, HELLO_BYTES_MAX)? {
            let Some(Body::Hello(hello)) = frame.body else {
                return Err(WireError::Missing { field: "hello" }.into());
            };
            return Ok(hello);
        }
        // Byte by byte: what follows belongs to the link, which starts with a buffer of its own.
        let byte = stream.read_u8().await?;
        input.extend_from_slice(&[byte]);
    }
}
