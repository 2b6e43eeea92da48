//! Whether the producer's connections have room for another request.
//!
//! With room, a record of a partition that waits for an answer makes the client spin, so it is kept back. Without, the client
//! sleeps, and whatever it gets meanwhile makes its next requests larger and fewer.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use tidemill_core::partition::Partition;

/// Requests in flight on one connection of an idempotent producer. Each is of one partition.
const REQUESTS_MAX: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Left,
    Full,
}

/// An estimate: a wrong one costs time and nothing else.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The partitions of which the client has records, as bits.
    busy: AtomicU64,
    connections: AtomicUsize,
}

impl Pipeline {
    pub(super) fn room(&self) -> Room {
        let requests_max = REQUESTS_MAX * self.connections.load(Relaxed).max(1);
        if self.busy.load(Relaxed).count_ones() as usize > requests_max { Room::Full } else { Room::Left }
    }

    /// To be called under the lock of the partition.
    pub(super) fn note_partition(&self, partition: Partition, is_busy: bool) {
        let bit = 1 << (partition.0 % 64);
        if (self.busy.load(Relaxed) & bit != 0) != is_busy {
            self.busy.fetch_xor(bit, Relaxed);
        }
    }

    /// So many connections were in use lately.
    pub(super) fn note_connections(&self, connections: usize) {
        self.connections.store(connections, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_connection_has_room_for_the_requests_of_five_partitions() {
        let pipeline = Pipeline::default();
        [0, 1, 2, 3, 4, 5, 5].into_iter().for_each(|number| pipeline.note_partition(Partition(number), true));
        assert_eq!(pipeline.room(), Room::Full);

        pipeline.note_partition(Partition(0), false);
        assert_eq!(pipeline.room(), Room::Left);

        pipeline.note_partition(Partition(0), true);
        pipeline.note_connections(2);
        assert_eq!(pipeline.room(), Room::Left);
    }
}
