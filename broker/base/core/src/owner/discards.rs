//! Ensures that a session cannot be resumed after a clean connection has replaced it.

use super::{Owner, Queues};
use crate::attach::{CleanStart, ConnectionEpoch};
use crate::member::OwnerEpoch;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// Bytes of clean starts that are remembered. Beyond that, a stored session is discarded only if its clean connection is
/// still open when the state arrives.
const REMEMBERED_BYTES_MAX: usize = 1 << 20;

/// The latest clean start of each client ID and user that was granted while the state was loading. The owner and the host
/// both keep them.
#[derive(Debug, Default)]
pub struct Discards {
    clients: BTreeMap<(ByteString, Option<ByteString>), ConnectionEpoch>,
    bytes: usize,
}

impl Discards {
    pub fn remember(&mut self, client_id: &str, user: Option<&str>, connection: ConnectionEpoch) {
        let bytes = client_id.len() + user.map_or(0, str::len);
        // Copies, because the originals may keep the buffer of their CONNECT in memory.
        let key = (ByteString::from(client_id), user.map(ByteString::from));
        if let Some(known) = self.clients.get_mut(&key) {
            *known = connection.max(*known);
        } else if self.bytes + bytes <= REMEMBERED_BYTES_MAX {
            self.clients.insert(key, connection);
            self.bytes += bytes.max(size_of::<ByteString>());
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = CleanStart> + '_ {
        self.clients.iter().map(|((client_id, user), connection)| CleanStart {
            client_id: client_id.clone(),
            user: user.clone(),
            connection: *connection,
        })
    }
}

/// The owner's own clean starts end every stored session, even if the store has a higher epoch than the Lease.
pub(super) const AFTER_ALL_STORED: ConnectionEpoch =
    ConnectionEpoch { owner: OwnerEpoch(u32::MAX), counter: u32::MAX };

impl<S: BuildHasher + Clone> Owner<S> {
    /// A clean connection has ended the stored session, also if it was let in before the state was there, or by an owner
    /// that did not live to store that end.
    pub(super) fn discard_replaced_sessions(&mut self) {
        for client_id in self.clients.select(|_, attached| !attached.is_persistent) {
            let partition = self.partition_of(&client_id);
            let number = self.clients.attached(&client_id).map(|attached| attached.session);
            let Some(queues) = self.queues.served(partition) else { continue };
            let stored = queues.sessions.get(&client_id).map(|stored| stored.id.number);
            if stored.is_some() && stored != number {
                queues.delete_session(&client_id, &mut self.outbox);
            }
        }
    }

    /// Discards the stored sessions of clients that started clean while the state was loading, and may have left since.
    pub(super) fn discard_remembered_sessions(&mut self) {
        let discards = std::mem::take(&mut self.discards);
        self.handle_clean_starts(discards.iter());
    }

    /// Discards the sessions that these clean starts have ended, or remembers them until the state is loaded.
    pub(super) fn handle_clean_starts(&mut self, starts: impl IntoIterator<Item = CleanStart>) {
        for CleanStart { client_id, user, connection } in starts {
            if matches!(self.queues, Queues::Loading) {
                self.discards.remember(&client_id, user.as_deref(), connection);
            }
            let partition = self.partition_of(&client_id);
            let Some(queues) = self.queues.served(partition) else { continue };
            let stored = queues.sessions.get(&client_id).map(|stored| stored.meta());
            if stored.is_some_and(|meta| {
                meta.connection < connection && (meta.user.is_none() || meta.user == user)
            }) {
                queues.delete_session(&client_id, &mut self.outbox);
            }
        }
    }

    pub(super) fn handle_end_stored(&mut self, client_id: &ByteString) {
        let partition = self.partition_of(client_id);
        if let Some(queues) = self.queues.stored(partition) {
            queues.sessions.note_end_stored(client_id);
        }
    }
}
