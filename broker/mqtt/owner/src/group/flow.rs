//! Paces the publishers of queues whose receivers are connected.

use super::Group;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::Arc;
use tidemill_cluster_api::flow::{FlowControl, Pacer};
use tidemill_core::flow::Allowance;
use tidemill_core::owner::partition::OwnedPartition;
use tidemill_core::partition::Partition;
use tidemill_core::queue::partition::QueueSlot;

/// The pacers of the observed queues of one group.
#[derive(Default)]
pub(super) struct Pacers(BTreeMap<(Partition, QueueSlot), Pacer>);

impl Pacers {
    /// Starts, extends or ends the pauses of the queues whose backlogs have changed.
    pub(super) fn update(&mut self, owned: &mut OwnedPartition<RandomState>, flow: &Arc<FlowControl>) {
        while let Some((slot, level)) = owned.queues.poll_level() {
            let (key, queues) = ((owned.number(), slot), &mut owned.queues);
            let queue = level.zip(queues.id(slot)).zip(queues.subscriptions(slot));
            let is_observed = queue.is_some_and(|((level, id), subscriptions)| {
                let new = || Pacer::new(flow, &id.name, Allowance::above(level));
                self.0.entry(key).or_insert_with(new).observe(level, subscriptions.filters(true))
            });
            queues.set_observed(slot, is_observed);
            if !is_observed {
                self.0.remove(&key);
            }
        }
    }
}

/// The group has ended on this broker, and its receivers continue with the next owner.
impl Drop for Pacers {
    fn drop(&mut self) {
        std::mem::take(&mut self.0).into_values().for_each(Pacer::hand_over);
    }
}

impl Group {
    pub(super) fn pace_publishers(&mut self) {
        for owned in self.owner.partitions() {
            self.pacers.update(owned, &self.parts.flow);
        }
    }
}
