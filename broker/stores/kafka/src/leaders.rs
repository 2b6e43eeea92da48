//! The Kafka leaders of the message log, and the time of their last ListOffsets response.
//!
//! Partitions with the same leader share a request. librdkafka still routes each request, so an outdated entry cannot
//! cause a wrong offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_kafka::PartitionsByLeader;
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Leaders(watch::Sender<BTreeMap<i32, Leader>>);

struct Leader {
    partitions: BTreeSet<u16>,
    responded_at: Option<Instant>,
}

impl Leaders {
    pub(super) fn update(&self, found: PartitionsByLeader) {
        self.0.send_modify(|leaders| {
            let previous = std::mem::take(leaders);
            for (id, partitions) in found {
                let responded_at = previous.get(&id).and_then(|leader| leader.responded_at);
                leaders.insert(id, Leader { partitions, responded_at });
            }
        });
    }

    pub(super) fn leader_of(&self, partition: Partition) -> Option<i32> {
        self.0.borrow().iter().find(|(_, leader)| leader.partitions.contains(&partition.0)).map(|(id, _)| *id)
    }

    pub(super) fn partitions_of(&self, id: i32) -> BTreeSet<u16> {
        self.0.borrow().get(&id).map(|leader| leader.partitions.clone()).unwrap_or_default()
    }

    pub(super) fn record_response(&self, id: i32) {
        self.0.send_modify(|leaders| {
            if let Some(leader) = leaders.get_mut(&id) {
                leader.responded_at = Some(Instant::now());
            }
        });
    }

    /// The leaders that have not responded since `since`. Waits up to `limit` for their responses.
    pub(super) async fn without_response(&self, since: Instant, limit: Duration) -> PartitionsByLeader {
        let has_responded = |leader: &Leader| leader.responded_at >= Some(since);
        let mut changes = self.0.subscribe();
        drop(tokio::time::timeout(limit, changes.wait_for(|all| all.values().all(has_responded))).await);
        let leaders = changes.borrow();
        let missing = leaders.iter().filter(|(_, leader)| !has_responded(leader));
        missing.map(|(id, leader)| (*id, leader.partitions.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_replaces_only_the_current_probe_of_its_leader() {
        let (leaders, since) = (Leaders::default(), Instant::now());
        let all = PartitionsByLeader::from([(1, [0, 2].into()), (2, [1].into())]);
        leaders.update(all.clone());
        leaders.record_response(1);
        leaders.update(all.clone());

        assert_eq!(leaders.without_response(since, Duration::ZERO).await, [(2, [1].into())].into());
        let next = Instant::now() + Duration::from_secs(1);
        assert_eq!(leaders.without_response(next, Duration::ZERO).await, all);
    }
}
