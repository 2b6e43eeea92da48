//! Rejects a partition whose log or state is invalid, and resumes it after an administrator has accepted the loss.
//!
//! After the truncation of a shared log, new records reuse offsets that the state refers to. The owner therefore resets
//! all state for these offsets, and offers the new records to the queues.

use super::effect::Effect;
use super::{Owner, Queues};
use crate::attach::ReceiverId;
use crate::member::Member;
use crate::partition::{Offset, Partition, QueueKind};
use crate::state::key::StateKey;
use crate::time::Now;
use bytestring::ByteString;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> Owner<S> {
    /// Rejects a partition whose log was truncated at `from`. Later owners also reject it, until an administrator
    /// accepts the loss. False if it was already rejected.
    pub fn mark_truncated(&mut self, partition: Partition, from: Offset) -> bool {
        let epoch = self.numbering.epoch;
        let Some(queues) = self.queues.served(partition) else { return false };
        queues.mark_truncated(from);
        queues.stored.epoch = epoch;
        let value = Some(queues.stored.encode());
        self.outbox.write(partition, StateKey::Owner { partition }, value);
        self.outbox.push(Effect::StoreSoon);
        queues.refuse()
    }

    /// The connections whose sessions or groups belong to a partition, each with its host.
    #[must_use]
    pub fn connections(&self, partition: Partition) -> Vec<(Member, ReceiverId)> {
        let connected = self.connected(partition).into_iter();
        let named = connected.filter_map(|client_id| {
            let attached = self.clients.attached(&client_id)?;
            Some((attached.host.clone(), attached.receiver(&client_id)))
        });
        let members = self
            .groups
            .members()
            .filter(|(group, _)| group.partition == partition && group.lifetime.is_some());
        named.chain(members.map(|(_, member)| (member.host.clone(), member.receiver.clone()))).collect()
    }

    fn connected(&self, partition: Partition) -> Vec<ByteString> {
        self.clients.select(|client_id, attached| {
            attached.is_persistent
                && self.partitioning.partition_of(QueueKind::Session, client_id) == partition
        })
    }

    /// Rewinds a rejected partition to the truncation point. The next commits store the changes, and the caller
    /// readmits the partition after the last one. Close its connections first, because their later acknowledgments
    /// would apply to other messages. False if there is no truncation.
    pub fn rewind(&mut self, partition: Partition) -> bool {
        let Queues::Loaded(partitions) = &mut self.queues else { return false };
        let is_rewound = partitions.get_mut(&partition).is_some_and(super::OwnedPartition::rewind);
        if is_rewound {
            self.outbox.push(Effect::StoreSoon);
        }
        is_rewound
    }

    /// Serves a refused partition again. What its queues name is in its log, or lost. False if it was not refused.
    ///
    /// What hosts have reported of its sessions meanwhile was not heard. So connections that still exist are closed, and
    /// their clients come back to their sessions.
    pub fn readmit(&mut self, partition: Partition, now: Now) -> bool {
        let Queues::Loaded(partitions) = &mut self.queues else { return false };
        if !partitions.get_mut(&partition).is_some_and(super::OwnedPartition::readmit) {
            return false;
        }
        for (host, ReceiverId { client_id, connection }) in self.connections(partition) {
            self.outbox.push(Effect::TakeOver { host, client_id, connection, attach: None });
        }
        self.restore_publishes();
        self.start_groups(now);
        self.discard_replaced_sessions();
        self.end_lost_connections(now);
        self.outbox.push(Effect::StoreSoon);
        true
    }
}
