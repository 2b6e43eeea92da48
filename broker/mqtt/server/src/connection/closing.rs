//! The last bytes of a connection.

use super::Services;
use super::input::Input;
use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use bytestring::ByteString;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::packet::{Answer, Disconnect, Packet, reason_string};
use tokio::net::tcp::OwnedWriteHalf;

/// How long a closing connection may take to write what is queued.
const DISCONNECT_WAIT: Duration = Duration::from_secs(2);
/// After the last byte the client has this long to close its side.
const LINGER_WAIT: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: usize = 1 << 20;

/// The DISCONNECT that a 5.0 client gets at the end. `reason_text` replace the usual reason string.
pub(super) fn disconnect_for(reason: CloseReason, reason_text: Option<ByteString>) -> Option<Disconnect> {
    match reason {
        CloseReason::ConnectionLost | CloseReason::ClientDisconnect(_) => None,
        CloseReason::Broker(reason) => Some(Disconnect {
            reason_string: reason_text.or_else(|| reason_string(Answer::Disconnect, reason)),
            ..Disconnect::new(reason)
        }),
    }
}

/// Tells a 5.0 client why, writes what is queued, then closes.
pub(super) async fn close(
    services: &Services,
    mailbox: &Arc<Mailbox>,
    writer: Arc<OwnedWriteHalf>,
    mut input: Input,
    disconnect: Option<Disconnect>,
) {
    if let Some(disconnect) = disconnect {
        let mut batch = WriteBatch::begin(&services.metrics);
        mailbox.send_disconnect(&Packet::Disconnect(disconnect), &mut batch);
        batch.finish();
    }
    let _ = tokio::time::timeout(DISCONNECT_WAIT, mailbox.write_rest(&writer)).await;
    mailbox.end();
    input.close_layers();
    // Dropping the last handle of the writing half tells the client that nothing more comes.
    drop(writer);
    let _ = tokio::time::timeout(LINGER_WAIT, input.discard(LINGER_BYTES_MAX)).await;
}
