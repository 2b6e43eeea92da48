//! Attach, detach, re-attach and takeover on the wire.

pub mod convert;

pub use super::generated::{
    Attachment, CleanStart, Client, Connection, Detach, Ends, Grant, Reattach, ReattachOutcome, Reattached,
    TakeOverRequest,
};

use tidemill_core::attach::ConnectionEpoch;
use tidemill_core::member::OwnerEpoch;

impl From<ConnectionEpoch> for Connection {
    fn from(epoch: ConnectionEpoch) -> Self {
        Self { owner_epoch: epoch.owner.0, counter: epoch.counter }
    }
}

impl From<Connection> for ConnectionEpoch {
    fn from(connection: Connection) -> Self {
        Self { owner: OwnerEpoch(connection.owner_epoch), counter: connection.counter }
    }
}
