//! Joins the parts of a peer's snapshots and changes, and verifies their sequence and digest.

use super::own::Delta;
use crate::wire::routes::{
    PartitionChange, PartitionChangeKind, RouteDelta, RouteSnapshot, durable_digest, live_digest,
    speaker_digest,
};
use crate::wire::{WireError, required};
use std::collections::BTreeMap;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes::LiveRoute;

/// Routes in the parts of one change, and in the frames that wait for a receiver. More routes close the link.
pub(super) const PENDING_ROUTES_MAX: usize = 16_000_000;

/// The result of a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// More parts follow, or the frame was ignored.
    Nothing,
    /// These are all routes of the peer.
    Replaced(Delta),
    /// These changed.
    Changed(Delta),
    /// The routes do not match the digest or the sequence: ask for a snapshot.
    Diverged,
}

/// The digest of the routes that a peer has announced on one link. Each part updates it, so the last part takes no longer
/// than the others.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    /// Sequence of the last complete change; `None` until a snapshot is complete.
    sequence: Option<u64>,
    is_in_snapshot: bool,
    live_digest: u128,
    /// The owner epoch of each partition, and its part of the digest.
    partitions: BTreeMap<Partition, (OwnerEpoch, u128)>,
    /// Parts of one change that have arrived.
    pending: Delta,
    pending_routes: usize,
}

impl Mirror {
    pub(super) fn sequence(&self) -> Option<u64> {
        self.sequence
    }

    /// Handles a part of a snapshot.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub(super) fn handle_snapshot(&mut self, part: RouteSnapshot) -> Result<Outcome, WireError> {
        if !self.is_in_snapshot {
            *self = Self { is_in_snapshot: true, ..Self::default() };
        }
        self.collect(part.live, Vec::new(), part.partitions)?;
        if !part.last {
            return Ok(Outcome::Nothing);
        }
        let all = self.take_pending();
        self.is_in_snapshot = false;
        if self.digest() != required(part.digest, "digest")? {
            return Ok(Outcome::Diverged);
        }
        self.sequence = Some(part.sequence);
        Ok(Outcome::Replaced(all))
    }

    /// Handles a part of a delta. Before the first snapshot, and after a divergence, deltas are ignored.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub(super) fn handle_delta(&mut self, part: RouteDelta) -> Result<Outcome, WireError> {
        let Some(sequence) = self.sequence else { return Ok(Outcome::Nothing) };
        self.collect(part.live_added, part.live_removed, part.partitions)?;
        if !part.last {
            return Ok(Outcome::Nothing);
        }
        let delta = self.take_pending();
        let digest = required(part.digest, "digest")?;
        if part.sequence != sequence + 1 || self.digest() != digest {
            self.sequence = None;
            return Ok(Outcome::Diverged);
        }
        self.sequence = Some(part.sequence);
        Ok(Outcome::Changed(delta))
    }

    fn take_pending(&mut self) -> Delta {
        self.pending_routes = 0;
        std::mem::take(&mut self.pending)
    }

    fn collect(
        &mut self,
        added: Vec<LiveRoute>,
        removed: Vec<LiveRoute>,
        partitions: Vec<PartitionChange>,
    ) -> Result<(), WireError> {
        self.pending_routes += added.len() + removed.len();
        for route in added {
            self.live_digest = self.live_digest.wrapping_add(live_digest(&route));
            self.pending.live.added.push(route);
        }
        for route in removed {
            self.live_digest = self.live_digest.wrapping_sub(live_digest(&route));
            self.pending.live.removed.push(route);
        }
        for change in partitions {
            self.pending_routes += 1 + change.added.len() + change.removed.len();
            self.update_digest(&change);
            // A partition that was split is joined again, so that no route is removed before all are added.
            match self.pending.partitions.last_mut() {
                Some(before)
                    if before.partition == change.partition
                        && before.epoch == change.epoch
                        && change.kind == PartitionChangeKind::Amends =>
                {
                    before.added.extend(change.added);
                    before.removed.extend(change.removed);
                }
                Some(_) | None => self.pending.partitions.push(change),
            }
        }
        if self.pending_routes > PENDING_ROUTES_MAX {
            return Err(WireError::Value { field: "routes", value: self.pending_routes as u64 });
        }
        Ok(())
    }

    fn digest(&self) -> u128 {
        self.partitions.values().fold(self.live_digest, |sum, (_, digest)| sum.wrapping_add(*digest))
    }

    fn update_digest(&mut self, change: &PartitionChange) {
        let partition = change.partition;
        match change.kind {
            PartitionChangeKind::Replaces => {
                self.partitions.insert(partition, (change.epoch, speaker_digest(partition, change.epoch)));
            }
            PartitionChangeKind::Releases => drop(self.partitions.remove(&partition)),
            PartitionChangeKind::Amends => {}
        }
        // A change of a partition that the peer does not speak for shows as a wrong digest.
        let Some((epoch, digest)) = self.partitions.get_mut(&partition) else { return };
        for filter in &change.added {
            *digest = digest.wrapping_add(durable_digest(partition, *epoch, filter));
        }
        for filter in &change.removed {
            *digest = digest.wrapping_sub(durable_digest(partition, *epoch, filter));
        }
    }
}
