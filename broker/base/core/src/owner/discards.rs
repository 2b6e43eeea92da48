//! Ensures that a session cannot be resumed after a clean connection has replaced it.

use super::Owner;
use crate::attach::AttachRequest;
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::hash::BuildHasher;

/// Bytes of client ids and user names that are remembered while the state is loading. Beyond that, a stored session is
/// discarded only if its clean connection is still open when the state arrives.
const REMEMBERED_BYTES_MAX: usize = 1 << 20;

/// The client id and the user of each clean connection that was granted while the state was loading.
#[derive(Debug, Default)]
pub(super) struct Discards {
    clients: BTreeSet<(ByteString, Option<ByteString>)>,
    bytes: usize,
}

impl Discards {
    pub(super) fn remember(&mut self, request: &AttachRequest) {
        let bytes = request.client_id.len() + request.user.as_ref().map_or(0, |user| user.len());
        // Copies, because the originals may keep the buffer of their CONNECT in memory.
        let copy = |text: &ByteString| ByteString::from(text.to_string());
        if self.bytes + bytes <= REMEMBERED_BYTES_MAX
            && self.clients.insert((copy(&request.client_id), request.user.as_ref().map(copy)))
        {
            self.bytes += bytes.max(size_of::<ByteString>());
        }
    }
}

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
        for (client_id, user) in std::mem::take(&mut self.discards).clients {
            let partition = self.partition_of(&client_id);
            let Some(queues) = self.queues.served(partition) else { continue };
            let stored = queues.sessions.get(&client_id).map(|stored| &stored.meta().user);
            if stored.is_some_and(|owner| owner.is_none() || *owner == user) {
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
