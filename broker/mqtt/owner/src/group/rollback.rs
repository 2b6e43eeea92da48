//! Closes connections after the message log and the state were rolled back together.
//!
//! The remaining data is consistent, but new messages reuse offsets that hosts remember as delivered. A host forgets these
//! offsets only when the connection closes. An owner that detects the loss closes the connections before it stops. That
//! owner can fail first, so the next owner also compares the offsets of the hosts with the end of the message log.
//! If the log has already grown beyond them, each host detects that a known offset has another message.

use super::Group;
use super::job::Job;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use tidemill_core::attach::group::partition_of;
use tidemill_core::attach::{HostAttachments, ReceiverId};
use tidemill_core::member::Member;
use tidemill_core::partition::{Offset, Partition, Partitioning, QueueKind};
use tracing::error;

/// Completes when the hosts have closed the connections, or when the requests have timed out.
type Closing = BoxFuture<'static, ()>;

#[derive(Default)]
pub(super) struct Rollback {
    /// A commit failed because the store lost committed state.
    pub(super) has_lost_state: bool,
    /// The end offsets when the partition group was opened. `None` until it is served.
    pub(super) log_ends: Option<BTreeMap<Partition, Offset>>,
    /// The latest report of each host that re-attached while the state was loading.
    early: BTreeMap<Member, Vec<Position>>,
}

/// The highest offset that a connection has received from one queue.
struct Position {
    receiver: ReceiverId,
    partition: Partition,
    offset: Offset,
}

fn positions(attachments: &HostAttachments, partitioning: Partitioning) -> Vec<Position> {
    let sessions = attachments.attached.iter().filter_map(|session| {
        let offset = *session.done.iter().chain(&session.in_flight).max()?;
        let client_id = session.request.client_id.clone();
        let partition = partitioning.partition_of(QueueKind::Session, &client_id);
        Some(Position { receiver: ReceiverId { client_id, connection: session.first }, partition, offset })
    });
    let members = attachments.members.listed.iter().filter_map(|member| {
        let offset = *member.done.iter().chain(&member.in_flight).max()?;
        let partition = partition_of(&member.target, partitioning);
        Some(Position { receiver: member.receiver.clone(), partition, offset })
    });
    sessions.chain(members).collect()
}

impl Group {
    /// Returns false if the report has a lost offset. The caller must then reject the report.
    pub(super) fn check_reattach(&mut self, host: &Member, attachments: &HostAttachments) -> bool {
        if !self.parts.log.capabilities().reuses_offsets {
            return true;
        }
        let positions = positions(attachments, self.parts.partitioning);
        let Some(opened) = &self.rollback.log_ends else {
            self.rollback.early.insert(host.clone(), positions);
            return true;
        };
        let ends = opened.iter().filter_map(|(partition, end)| {
            Some((*partition, self.owner.served(*partition)?.queues.head().max(*end)))
        });
        let ends = ends.collect();
        let Some(closed) = self.close_if_ahead(&[(host.clone(), positions)].into(), &ends) else {
            return true;
        };
        self.jobs.push(closed.map(|()| Job::Nothing));
        false
    }

    /// Checks the reports that arrived while the state was loading. The queues must wait for the returned future.
    pub(super) fn check_early_reattaches(&mut self, ends: &BTreeMap<Partition, Offset>) -> Option<Closing> {
        let reports = std::mem::take(&mut self.rollback.early);
        self.close_if_ahead(&reports, ends)
    }

    /// One offset after the end closes all connections of `reports`, because lower offsets can be reused already.
    fn close_if_ahead(
        &self,
        reports: &BTreeMap<Member, Vec<Position>>,
        ends: &BTreeMap<Partition, Offset>,
    ) -> Option<Closing> {
        let is_ahead =
            |position: &&Position| ends.get(&position.partition).is_some_and(|end| position.offset >= *end);
        let ahead = reports.values().flatten().find(is_ahead)?;
        error!(
            partition = ahead.partition.0,
            offset = ahead.offset,
            "message log lost delivered records; closing connections"
        );
        self.parts.context.data_lost("the message log lost delivered records");
        Some(self.close(reports.iter().flat_map(|(host, positions)| {
            positions.iter().map(move |position| (host.clone(), position.receiver.clone()))
        })))
    }

    /// For an owner that stops: closes the connections that are affected by a loss which it might not have stored. Lost
    /// state affects all partitions, because a truncated message log can grow again before its reader detects that.
    pub(super) fn close_after_loss(&mut self) -> Closing {
        let has_lost_state = self.rollback.has_lost_state;
        if has_lost_state {
            self.parts.context.data_lost("the state topic lost committed records");
        }
        let affected = self.owner.partitions().filter(|owned| has_lost_state || owned.lost_from().is_some());
        let affected: Vec<_> = affected.map(|owned| owned.number()).collect();
        self.close(affected.iter().flat_map(|partition| self.owner.connections(*partition)))
    }

    pub(super) fn close(&self, connections: impl IntoIterator<Item = (Member, ReceiverId)>) -> Closing {
        let hosts = &self.parts.hosts;
        let closing =
            connections.into_iter().map(|(host, id)| hosts.take_over(&host, &id.client_id, id.connection));
        join_all(closing).map(drop).boxed()
    }
}
