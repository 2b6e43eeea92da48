//! The requests on one link that wait for their responses.

use crate::wire::request::Response;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use tokio::sync::oneshot;

/// Receives the body of a response whose caller has stopped waiting. It runs on the link's reader and must not block.
pub(crate) type LateHandler = Box<dyn FnOnce(Bytes) + Send>;

/// The connections and sessions that send requests limit the size of this table.
#[derive(Default)]
pub(crate) struct PendingRequests(Mutex<Table>);

#[derive(Default)]
struct Table {
    last_id: u64,
    entries: HashMap<u64, Entry>,
}

struct Entry {
    /// The chunks that have arrived.
    received: Vec<u8>,
    caller: oneshot::Sender<Response>,
    on_late_response: Option<LateHandler>,
}

/// Cancels its request when it is dropped. A request with a [`LateHandler`] stays until its response arrives or the
/// link is dropped.
pub(crate) struct PendingRequest<'a> {
    pub(crate) id: u64,
    table: &'a PendingRequests,
}

impl PendingRequests {
    /// Assigns the id of a new request.
    pub(crate) fn insert(
        &self,
        on_late_response: Option<LateHandler>,
    ) -> (PendingRequest<'_>, oneshot::Receiver<Response>) {
        let (caller, response) = oneshot::channel();
        let mut table = self.0.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.entries.insert(id, Entry { received: Vec::new(), caller, on_late_response });
        (PendingRequest { id, table: self }, response)
    }

    /// Collects the chunks of a response and passes it to the caller. Ignores the response to a canceled request.
    pub(crate) fn handle_response(&self, mut response: Response) {
        let mut table = self.0.lock();
        if response.more {
            if let Some(entry) = table.entries.get_mut(&response.id) {
                entry.received.extend_from_slice(&response.body);
            }
            return;
        }
        let entry = table.entries.remove(&response.id);
        drop(table);
        let Some(Entry { mut received, caller, on_late_response }) = entry else { return };
        if response.data_lane || !received.is_empty() {
            received.extend_from_slice(&response.body);
            response.body = received.into();
        }
        if let Err(late) = caller.send(response)
            && let Some(handler) = on_late_response
            && let Ok(body) = late.into_result()
        {
            handler(body);
        }
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let mut table = self.table.0.lock();
        if table.entries.get(&self.id).is_some_and(|entry| entry.on_late_response.is_none()) {
            table.entries.remove(&self.id);
        }
    }
}

impl fmt::Debug for PendingRequests {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PendingRequests")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(id: u64, body: &'static str, more: bool) -> Response {
        Response { more, ..Response::new(id, Ok(body.into())) }
    }

    #[test]
    fn interleaved_chunks_reach_their_own_callers() {
        let pending = PendingRequests::default();
        let (first, mut first_response) = pending.insert(None);
        let (second, mut second_response) = pending.insert(None);

        pending.handle_response(chunk(first.id, "a", true));
        pending.handle_response(chunk(second.id, "x", true));
        pending.handle_response(chunk(second.id, "y", false));
        pending.handle_response(chunk(first.id, "b", false));

        assert_eq!(first_response.try_recv().unwrap().body, "ab");
        assert_eq!(second_response.try_recv().unwrap().body, "xy");
    }

    #[test]
    fn a_canceled_request_leaves_no_entry() {
        let pending = PendingRequests::default();
        let (request, _response) = pending.insert(None);
        let id = request.id;

        drop(request);
        pending.handle_response(chunk(id, "late", true));

        assert!(pending.0.lock().entries.is_empty());
    }
}
