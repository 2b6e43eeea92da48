//! Scans of the registry for the admin API. They lock one shard at a time, and belong on a blocking thread.

#[cfg(test)]
mod tests;

use super::{Registered, Registry, connections_in};
use std::sync::Arc;

/// A page of the connections of one broker.
#[derive(Debug)]
pub struct Listing {
    /// Sorted by client ID.
    pub clients: Vec<Arc<Registered>>,
    /// The number of all connections.
    pub total: u64,
}

impl Registered {
    /// Whether the client ID, the user or the IP address contains `text`.
    #[must_use]
    pub fn contains_text(&self, text: &str) -> bool {
        // Formatting an address costs more than both other comparisons.
        let can_be_address =
            || text.bytes().all(|byte| byte.is_ascii_hexdigit() || matches!(byte, b'.' | b':'));
        self.request.client_id.contains(text)
            || self.request.user.as_ref().is_some_and(|user| user.contains(text))
            || can_be_address() && self.origin.address.to_string().contains(text)
    }
}

impl Registry {
    /// The first `limit` matching connections whose client ID starts with `prefix` and sorts after `after`.
    /// `matches` runs without a lock.
    pub fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        matches: impl Fn(&Registered) -> bool,
    ) -> Listing {
        let by_id = |a: &Arc<Registered>, b: &Arc<Registered>| a.request.client_id.cmp(&b.request.client_id);
        let (mut clients, mut total) = (Vec::<Arc<Registered>>::new(), 0);
        let mut candidates = Vec::new();
        for shard in &self.shards {
            let last = clients.last().filter(|_| clients.len() == limit).map(|last| &*last.request.client_id);
            for client in shard.lock().connections() {
                total += 1;
                let client_id: &str = &client.request.client_id;
                if limit > 0
                    && last.is_none_or(|last| client_id < last)
                    && client_id > after
                    && client_id.starts_with(prefix)
                {
                    candidates.push(Arc::clone(client));
                }
            }
            clients.extend(candidates.drain(..).filter(|client| matches(client)));
            if clients.len() > limit {
                clients.select_nth_unstable_by(limit, by_id);
                clients.truncate(limit);
            }
            clients.sort_unstable_by(by_id);
        }
        Listing { clients, total }
    }

    /// Every connection. No lock is held between calls of `next`.
    pub fn scan(&self) -> impl Iterator<Item = Arc<Registered>> {
        self.shards.chunks(1).flat_map(connections_in)
    }

    /// The Unix time at which this broker started.
    #[must_use]
    pub fn started_ms(&self) -> u64 {
        self.started_ms
    }
}
