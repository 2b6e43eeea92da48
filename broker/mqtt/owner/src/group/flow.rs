//! Paces the publishers of queues whose receivers are connected, and the reads for QoS 0 subscriptions.

use super::Group;
use super::job::Job;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;
use std::sync::Arc;
use tidemill_cluster_api::flow::{FlowControl, Pacer};
use tidemill_core::flow::Allowance;
use tidemill_core::member::Member;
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

/// No window limits QoS 0 deliveries, so their records stay in the log while a link is congested.
#[derive(Default)]
pub(super) struct Qos0Links {
    /// The hosts that the last records were sent to at QoS 0.
    pub(super) hosts: BTreeSet<Member>,
    pub(super) is_waiting: bool,
}

impl Group {
    /// Call it before the next records are offered to the queues.
    pub(super) fn must_wait_for_link(&mut self) -> bool {
        let Qos0Links { hosts, is_waiting } = &mut self.qos_0_links;
        if !*is_waiting {
            match hosts.iter().find_map(|host| self.parts.hosts.back_pressure(host)) {
                Some(pause) => {
                    *is_waiting = true;
                    self.jobs.push(pause.map(|()| Job::LinkChecked));
                }
                None => hosts.clear(),
            }
        }
        *is_waiting
    }

    pub(super) fn pace_publishers(&mut self) {
        for owned in self.owner.partitions() {
            self.pacers.update(owned, &self.parts.flow);
        }
    }
}
