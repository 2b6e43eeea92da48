//! The greeting on a new connection: identifies the peer, and decides whether the connection may become a link.

use super::protocol::ProtocolSupport;
use crate::wire::link::Hello;
use crate::wire::{Body, FRAME_HEADROOM_BYTES, Frame, Lane, WireError, take_frame};
use bytes::BytesMut;
use tidemill_cluster_api::{ClusterView, MemberInfo};
use tidemill_cluster_api::{PROTOCOL_MAX, PROTOCOL_MIN};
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
    pub protocol: ProtocolSupport,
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
    /// The peer speaks none of this broker's protocol versions. A human must act.
    #[error(
        "{peer} runs an incompatible release: it uses peer protocol version {theirs}, and this broker supports \
         versions {PROTOCOL_MIN} to {PROTOCOL_MAX}; restart all brokers of the cluster together with the same release"
    )]
    Release {
        peer: MemberId,
        /// The highest version that it speaks.
        theirs: u32,
    },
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

/// The greeting itself has the format of this protocol version.
const GREETING_VERSION: u16 = 1;

/// The greeting of this broker to `peer`, which it dials. It offers [`GREETING_VERSION`] although this broker does not
/// speak all of it: a release that speaks nothing newer closes other connections without an answer, and nobody would
/// learn why there is no link.
#[must_use]
pub fn first_greeting(terms: &LinkTerms, view: &ClusterView, peer: &Member, which: Which) -> Hello {
    Hello { protocol_min: GREETING_VERSION.into(), ..greeting(terms, view, peer, which) }
}

/// The greeting of this broker to `peer`.
#[must_use]
pub fn greeting(terms: &LinkTerms, view: &ClusterView, peer: &Member, which: Which) -> Hello {
    Hello {
        cluster: terms.cluster.clone(),
        member: Some((&view.own).into()),
        member_epoch: view.own_epoch.0,
        protocol_min: terms.protocol.min.into(),
        protocol_max: terms.protocol.max.into(),
        partitions: terms.partitioning.partition_count().into(),
        groups: terms.partitioning.group_count().into(),
        link: which.link,
        lane: which.lane as u32,
        frame_bytes_max: terms.frame_bytes_max() as u64,
        peer: Some(peer.into()),
        capabilities: terms.protocol.capabilities.iter().copied().map(String::from).collect(),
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
    if !hello.speaks(terms.protocol.min, terms.protocol.max) {
        return Err(HandshakeError::Release { peer: hello.speaker()?.id, theirs: hello.protocol_max });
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::golden::{HELLO_OF_VERSION_1, bytes_of};
    use std::collections::BTreeMap;

    #[tokio::test]
    async fn a_broker_of_the_release_with_version_1_is_told_apart_in_plain_words() {
        let terms = LinkTerms {
            cluster: "t".into(),
            partitioning: Partitioning::new(32, 16).unwrap(),
            packet_bytes_max: 65_536,
            protocol: ProtocolSupport::CURRENT,
        };
        let hello = read_hello(&mut &bytes_of(HELLO_OF_VERSION_1)[..]).await.unwrap();
        let own = Member::from(hello.peer.as_ref().unwrap());
        let (members, owners) = (BTreeMap::new(), Vec::new());
        let view = ClusterView { own, own_epoch: MemberEpoch(1), members, owners };

        let error = check(&hello, &terms, &view).unwrap_err();

        assert_eq!(
            error.to_string(),
            "b-0 runs an incompatible release: it uses peer protocol version 1, and this broker supports \
             versions 3 to 4; restart all brokers of the cluster together with the same release"
        );
    }
}
