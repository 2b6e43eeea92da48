//! Paces the publishers of queues whose receivers are connected.

use super::Group;
use tidemill_cluster_api::flow::Pacer;
use tidemill_core::flow::Allowance;

impl Group {
    pub(super) fn pace_publishers(&mut self) {
        for owned in self.owner.partitions() {
            while let Some((slot, level)) = owned.queues.poll_level() {
                let (key, queues) = ((owned.number(), slot), &mut owned.queues);
                let queue = level.zip(queues.id(slot)).zip(queues.subscriptions(slot));
                let is_observed = queue.is_some_and(|((level, id), subscriptions)| {
                    let new = || Pacer::new(&self.parts.flow, &id.name, Allowance::above(level));
                    let durable = subscriptions.iter().filter(|(_, subscription)| subscription.has_route());
                    self.pacers
                        .entry(key)
                        .or_insert_with(new)
                        .observe(level, durable.map(|(filter, _)| filter))
                });
                queues.set_observed(slot, is_observed);
                if !is_observed {
                    self.pacers.remove(&key);
                }
            }
        }
    }
}
