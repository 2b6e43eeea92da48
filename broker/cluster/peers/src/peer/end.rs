//! Why a link ended, and what that means for what was under way on it.

use crate::wire::WireError;

/// Why a link ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkEnd {
    /// The connection ended without a `Break` frame: the peer is gone, or the network cut it.
    #[error("connection closed: {0}")]
    Connection(String),
    /// The peer gave up the link.
    #[error("the peer closed the link: {reason}")]
    ByPeer {
        reason: String,
        /// Whether the peer counts forwards that this broker did not take as delivered.
        gives_up_forwards: bool,
    },
    /// The peer did not answer pings or take forwards for 2 s.
    #[error("the peer is not responding")]
    NoAnswer,
    /// The peer does not read what it is sent.
    #[error("the send queue for the peer is full")]
    Overflow,
    #[error("protocol error: {0}")]
    Protocol(#[from] WireError),
    /// The peer dialed again.
    #[error("replaced by a newer link")]
    Replaced,
    /// The peer is no longer a member, or another incarnation is.
    #[error("the peer is no longer a cluster member")]
    NotMember,
    #[error("this broker is stopping")]
    Stopping,
}

impl LinkEnd {
    /// Whether this end of the link acknowledges publishers although the other end may be running and may not have
    /// received their messages.
    #[must_use]
    pub fn gives_up_forwards(&self) -> bool {
        match self {
            Self::NoAnswer | Self::Overflow | Self::Protocol(_) => true,
            Self::ByPeer { .. } | Self::Connection(_) | Self::Replaced | Self::NotMember | Self::Stopping => {
                false
            }
        }
    }
}
