//! Why a connection is closed.

use tidemill_core::packet::ReasonCode;

/// Why a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed its socket or the socket failed.
    ConnectionLost,
    /// The client sent DISCONNECT. With 0x04 its will is published.
    ClientDisconnect(ReasonCode),
    /// The broker closes it, in 5.0 with this reason code.
    Broker(ReasonCode),
}

impl CloseReason {
    /// Whether the broker closes the connection for a reason of its own: the client did nothing wrong, and there was no
    /// takeover by another connection.
    #[must_use]
    pub fn is_brokers_own(self) -> bool {
        match self {
            Self::ConnectionLost | Self::ClientDisconnect(_) => false,
            Self::Broker(reason) => matches!(
                reason,
                ReasonCode::SERVER_SHUTTING_DOWN
                    | ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR
                    | ReasonCode::UNSPECIFIED_ERROR
                    | ReasonCode::USE_ANOTHER_SERVER
                    | ReasonCode::SERVER_MOVED
            ),
        }
    }
}
